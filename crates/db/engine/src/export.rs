//! Export of records, saved replies included, for slot migration.
//!
//! Each slot yields first the records that only memory may have, in `SCAN` order, then those on
//! disk, in key order. A record leaves memory only when the disk has it, so none is missed; some
//! come twice.

use std::borrow::Cow;

use kv_core::{Meta, SlotSet, hash_slot, layout};

use crate::cursor::{Position, hash_key, order_of};
use crate::entry::Entry;
use crate::error::EngineError;
use crate::found::Found;
use crate::slots::Located;
use crate::store::{Checkpoint, Store};

/// The cost of examining a record that is not sent, in equivalent bytes sent.
const LOOK_BYTES: usize = 16;

/// Buffers for chunks up to this size are preallocated, plus an eighth for the last record.
const RESERVED_MAX: usize = 1 << 20;

/// The position of an export; by default its start.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Bookmark {
    pub(crate) position: Position,
    /// The next key on disk, once the slot's records in memory are exported.
    on_disk: Option<Box<[u8]>>,
    /// The store was incomplete when the slot was started, so the disk must be read too.
    needs_disk: bool,
}

impl From<Position> for Bookmark {
    fn from(position: Position) -> Self {
        Self { position, ..Self::default() }
    }
}

/// One chunk of an export.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Exported {
    /// Records for [`kv_core::layout::take_record`].
    pub records: Vec<u8>,
    /// The total size of their keys and values.
    pub data_bytes: u64,
    /// The position of the rest; `None` at the end.
    pub next: Option<Bookmark>,
}

impl Exported {
    /// Adds a record.
    pub(crate) fn add(&mut self, key: &[u8], meta: Meta, value: &[u8]) {
        layout::put_record(&mut self.records, key, meta, value);
        self.data_bytes += (key.len() + value.len()) as u64;
    }

    /// Adds the records of a slot's keys in order, up to a byte limit. Returns the order at which
    /// to resume. Never stops between two keys of equal order.
    pub(crate) fn fill<'a>(
        &mut self,
        mut keys: Vec<(u64, Cow<'_, [u8]>)>,
        bytes_max: usize,
        find: impl Fn(&[u8]) -> Result<Option<Found<'a>>, EngineError>,
    ) -> Result<Option<u64>, EngineError> {
        keys.sort_unstable_by_key(|(order, _)| *order);
        let mut last = None;
        for (order, key) in keys {
            if self.records.len() >= bytes_max && last.is_some_and(|last| last < order) {
                return Ok(Some(order));
            }
            last = Some(order);
            if let Some(Found { meta, value }) = find(&key)? {
                self.add(&key, meta, &value);
            }
        }
        Ok(None)
    }
}

/// The export of one chunk.
struct Export<'s> {
    store: &'s Store,
    exported: Exported,
    /// The byte limit, reduced for each skipped record.
    bytes_max: usize,
}

impl Store {
    /// See [`crate::ReadView::export`].
    pub(crate) fn export(
        &self,
        slots: &SlotSet,
        from: &Bookmark,
        bytes_max: usize,
    ) -> Result<Exported, EngineError> {
        let mut exported = Exported::default();
        exported.records.reserve(bytes_max.min(RESERVED_MAX) / 8 * 9);
        if *from == Bookmark::default() {
            // Replies saved later count as changes since the start, which the exporter tracks
            // anyway.
            let recent_replies = self.recent_replies.iter();
            for (key, meta, value) in
                recent_replies.filter(|(key, ..)| slots.contains(hash_slot(key)))
            {
                exported.add(key, meta, value);
            }
        }
        let mut export = Export {
            store: self,
            // The replies don't count against the limit, so that the export makes progress.
            bytes_max: bytes_max.saturating_add(exported.records.len()),
            exported,
        };
        let mut next = Some(from.clone());
        if from.needs_disk && self.complete {
            // The warm-up has ended, or a clear or a snapshot has replaced everything.
            let slot = from.position.slot;
            next = Some(Position { slot, order: 0 }.into());
        }
        while let Some(Bookmark { position, on_disk, .. }) = next.take_if(|_| !export.is_full()) {
            next = match on_disk {
                _ if !slots.contains(position.slot) => position.next_slot().map(Bookmark::from),
                None => export.add_from_memory(position)?,
                Some(key) => export.add_from_disk(position, &key)?,
            };
        }
        Ok(Exported { next, ..export.exported })
    }
}

impl Export<'_> {
    fn is_full(&self) -> bool {
        self.exported.records.len() >= self.bytes_max
    }

    fn looked_at(&mut self, records: usize) {
        self.bytes_max = self.bytes_max.saturating_sub(records * LOOK_BYTES);
    }

    /// Adds the records of one part of a slot that may exist only in memory.
    fn add_from_memory(&mut self, position: Position) -> Result<Option<Bookmark>, EngineError> {
        let store = self.store;
        let slot = store.slots.slot(position.slot);
        slot.warm();
        let (table, end) = slot.range(position.order);
        // Entries in a running checkpoint are no longer dirty, but not yet on disk.
        let takes_all = store.complete || store.checkpoint != Checkpoint::Idle;
        let is_due = |entry: &&Entry| !entry.is_tombstone() && (takes_all || entry.is_dirty());
        let due = || table.iter().filter(is_due);
        let room = self.bytes_max - self.exported.records.len();
        let (rest, count) = if position.order == 0 && due().map(Entry::len).sum::<usize>() <= room {
            // All of them fit, so they need no bookmark and no sorting.
            for (key, (meta, value)) in due().filter_map(|it| Some((it.key(), it.value()?))) {
                self.exported.add(key, meta, value);
            }
            (None, due().count())
        } else {
            let keys = due().map(|it| (order_of(hash_key(it.key())), Cow::Borrowed(it.key())));
            let keys: Vec<_> = keys.filter(|(order, _)| *order >= position.order).collect();
            let (count, find) = (keys.len(), |key: &[u8]| store.find(Located::new(key)));
            (self.exported.fill(keys, self.bytes_max, find)?, count)
        };
        self.looked_at(table.len() - count);
        Ok(match rest.or(end) {
            Some(order) => Some(Bookmark {
                position: Position { order, ..position },
                on_disk: None,
                needs_disk: !store.complete,
            }),
            None if store.complete => position.next_slot().map(Bookmark::from),
            None => Some(Bookmark { position, on_disk: Some(Box::default()), needs_disk: true }),
        })
    }

    /// Adds the current versions of a slot's records on disk, from a key on.
    fn add_from_disk(
        &mut self,
        position: Position,
        from: &[u8],
    ) -> Result<Option<Bookmark>, EngineError> {
        for record in self.store.disk.records_from(position.slot, from)? {
            let (key, stored) = record?;
            if self.is_full() {
                let on_disk = Some(Box::from(&*key));
                return Ok(Some(Bookmark { position, on_disk, needs_disk: true }));
            }
            let in_memory = self.store.slots.find(Located::new(&key));
            match in_memory.map_or_else(|| layout::split_value(&stored), Entry::value) {
                Some((meta, value)) => self.exported.add(&key, meta, value),
                None => self.looked_at(1),
            }
        }
        Ok(position.next_slot().map(Bookmark::from))
    }
}
