//! The rows of a partition that have changed since its segment was packed.
//!
//! Small rows are copied into one buffer. Keeping each as a shared [`Change`] costs three
//! allocations that are read and freed in random order, and so about ten cache misses per write.

use core::hint::black_box;
use std::sync::OnceLock;

use hashbrown::HashTable;

use crate::change::{Change, Space};
use crate::table::record::{self, CACHE_LINE_BYTES, record_bytes};
use crate::table::row::{Row, Source};

/// The buffer is compacted when more than this, and more than half of it, is garbage.
const GARBAGE_BYTES_MIN: usize = 4 << 10;

/// Keeps offsets within 32 bits in a table that is never packed. Further rows stay shared.
const RECORDS_BYTES_MAX: usize = 1 << 30;

/// The ordinal of a row that supersedes no record.
const ADDED: u16 = u16::MAX;

#[derive(Clone, Debug)]
pub(super) struct Delta {
    space: Space,
    slots: HashTable<Slot>,
    records: Vec<u8>,
    /// The bytes of `records` that no slot refers to.
    garbage: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) hash: u64,
    pub(super) mark: u64,
    ordinal: u16,
    /// The row's record. With a length of 0 it has none, and `change` is set.
    offset: u32,
    length: u16,
    /// The row as a change, if it is large or has been unpacked.
    pub(super) change: OnceLock<Change>,
}

impl Delta {
    pub(super) const fn new(space: Space) -> Self {
        Self {
            space,
            slots: HashTable::new(),
            records: Vec::new(),
            garbage: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// All slots, in no particular order, after bringing their records into the cache.
    pub(super) fn slots(&self) -> impl Iterator<Item = &Slot> {
        let lines = self.records.iter().step_by(CACHE_LINE_BYTES);
        black_box(lines.fold(0, |all, byte| all ^ byte));
        self.slots.iter()
    }

    #[inline]
    pub(super) fn find(&self, hash: u64, name: &[u8]) -> Option<&Slot> {
        (self.slots).find(hash, |slot| slot.has(&self.records, hash, name))
    }

    /// The slot that has a position in the feed, unless its row has changed since.
    pub(super) fn marked(&self, mark: u64, hash: u64) -> Option<&Slot> {
        self.slots.find(hash, |slot| slot.mark == mark)
    }

    /// The row that probably has this hash, without reading it.
    #[inline]
    pub(super) fn probe(&self, hash: u64) -> Option<Source<'_>> {
        let slot = self.slots.find(hash, |slot| slot.hash == hash)?;
        Some(Source::Delta(self, slot))
    }

    #[inline]
    pub(super) fn row<'a>(&'a self, slot: &'a Slot) -> Row<'a> {
        match self.record(slot) {
            Some(bytes) => record::read(self.space, bytes, Source::Delta(self, slot))
                .expect("a delta has no placeholders"),
            None => slot.shared().into(),
        }
    }

    /// A slot's record, unless its row is shared.
    #[inline]
    pub(super) fn record(&self, slot: &Slot) -> Option<&[u8]> {
        (slot.length > 0).then(|| &self.records[slot.extent()])
    }

    /// Brings a slot's record into the cache.
    #[inline]
    pub(super) fn touch(&self, slot: &Slot) -> u64 {
        record::touch(&self.records, slot.offset)
    }

    /// Adds a row whose name has no slot. `ordinal` is that of the record that it supersedes.
    #[inline]
    pub(super) fn insert(&mut self, hash: u64, row: &Row<'_>, ordinal: Option<u16>, mark: u64) {
        let mut slot = Slot {
            hash,
            mark,
            ordinal: ordinal.unwrap_or(ADDED),
            offset: 0,
            length: 0,
            change: OnceLock::new(),
        };
        slot.append(&mut self.records, row);
        self.slots.insert_unique(hash, slot, |slot| slot.hash);
    }

    /// Replaces the row of a name that has a slot.
    #[inline]
    pub(super) fn replace(&mut self, hash: u64, row: &Row<'_>, mark: u64) {
        let is_wanted = |slot: &Slot| slot.has(&self.records, hash, row.name);
        let slot = self.slots.find_mut(hash, is_wanted).expect("it has a slot");
        (slot.mark, slot.change) = (mark, OnceLock::new());
        if record::is_inline(row) && usize::from(slot.length) == record_bytes(row) {
            return record::overwrite(&mut self.records[slot.extent()], row);
        }
        let garbage = slot.length;
        slot.append(&mut self.records, row);
        self.discard(garbage);
    }

    pub(super) fn remove(&mut self, hash: u64, name: &[u8]) {
        let is_wanted = |slot: &Slot| slot.has(&self.records, hash, name);
        if let Ok(entry) = self.slots.find_entry(hash, is_wanted) {
            let (slot, _) = entry.remove();
            self.discard(slot.length);
        }
    }

    fn discard(&mut self, length: u16) {
        self.garbage += usize::from(length);
        if self.garbage <= GARBAGE_BYTES_MIN.max(self.records.len() / 2) {
            return;
        }
        let mut records = Vec::with_capacity(self.records.len() - self.garbage);
        for slot in &mut self.slots {
            let offset = u32::try_from(records.len()).expect("the buffer shrinks");
            records.extend_from_slice(&self.records[slot.extent()]);
            slot.offset = offset;
        }
        (self.records, self.garbage) = (records, 0);
    }
}

impl Slot {
    /// The ordinal of the record that its row supersedes.
    pub(super) fn ordinal(&self) -> Option<u16> {
        Some(self.ordinal).filter(|ordinal| *ordinal != ADDED)
    }

    #[inline]
    fn extent(&self) -> core::ops::Range<usize> {
        self.offset as usize..self.offset as usize + usize::from(self.length)
    }

    fn shared(&self) -> &Change {
        self.change.get().expect("a slot has a record or a change")
    }

    #[inline]
    fn has(&self, records: &[u8], hash: u64, name: &[u8]) -> bool {
        match self.length {
            _ if self.hash != hash => false,
            0 => self.shared().key.name == name,
            _ => record::name(&records[self.extent()]) == name,
        }
    }

    #[inline]
    fn append(&mut self, records: &mut Vec<u8>, row: &Row<'_>) {
        if record::is_inline(row) && records.len() < RECORDS_BYTES_MAX {
            self.offset = u32::try_from(records.len()).expect("it is below the limit");
            self.length = u16::try_from(record_bytes(row)).expect("the row is small");
            record::append(records, row);
        } else {
            (self.offset, self.length) = (0, 0);
            self.change = row.to_change().into();
        }
    }
}
