//! An overlay as the table of one command.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::encode::is_editable;
use super::index::ENTRIES_KEPT;
use super::{
    Entry, FRAMING_BYTES, Interrupt, OptimisticCommand, Overlay, Source, patches, value_bytes,
};
use crate::collections::is_reserved;
use crate::command::Command;
use crate::effects::Effect;
use crate::listing::{ListPage, ListQuery};
use crate::reply::{Reply, Seen};
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::table::{Patch, Record, Table};
use crate::time::ClusterTime;
use crate::transaction::{Compare, Transaction};
use crate::value::{Kind, Meta};

/// The pages that stay cached after a command has scanned a string. All of them would be a second
/// copy of its reply.
const SCANNED_PAGES_KEPT: usize = 64;

pub(super) struct OverlayTable<'o> {
    overlay: &'o mut Overlay,
    source: &'o mut dyn Source,
    /// The position of the first user's key that the command has used. Most use no other, and
    /// need neither a second search for it nor an allocation.
    first: Option<usize>,
    /// The positions of the others, by slot.
    others: BTreeSet<(u16, usize)>,
    /// The clock that the command runs by. Each group counts its own time.
    time: ClusterTime,
    has_duration: bool,
    salt: u64,
    pub(super) has_written: bool,
    /// The entries from this position on are new, and no page or event refers to them.
    pub(super) pinned: usize,
    /// Once the overlay has this many entries, a page that is read replaces `uncached` instead.
    cached_max: usize,
    uncached: Option<(Meta, Bytes)>,
}

impl<'o> OverlayTable<'o> {
    pub(super) fn new(overlay: &'o mut Overlay, source: &'o mut dyn Source) -> Self {
        Self {
            time: ClusterTime::new(overlay.date_ms, 0),
            salt: overlay.prng.next_u64(),
            pinned: overlay.entries.len(),
            overlay,
            source,
            first: None,
            others: BTreeSet::new(),
            has_duration: false,
            has_written: false,
            cached_max: usize::MAX,
            uncached: None,
        }
    }

    /// Prepares a command, and returns its time: that of its first key's group.
    pub(super) fn begin(
        &mut self,
        first_key: Option<&[u8]>,
        has_duration: bool,
    ) -> Result<ClusterTime, Interrupt> {
        self.has_duration = has_duration;
        if let Some(key) = first_key.filter(|key| is_user_key(key)) {
            let at = self.open(key)?;
            self.time = self.overlay.entries[at].clock;
        }
        Ok(self.time)
    }

    /// Prepares a command that reads each page once.
    pub(super) const fn begin_scan(&mut self) {
        self.cached_max = self.overlay.entries.len() + SCANNED_PAGES_KEPT;
    }

    /// Reads a page that the overlay lacks, and leaves no entry. The commit compares its owner.
    fn read_uncached(&mut self, page: &[u8]) -> Result<Option<Record<'_>>, Interrupt> {
        let at = self.open_page(page, true)?;
        let record = self.overlay.entries[at].record.take();
        self.overlay.held_bytes -= page.len() + value_bytes(record.as_ref()) + size_of::<Entry>();
        self.uncached = record.map(|(meta, value)| (self.convert(at, meta, 1), value));
        self.overlay.unlink(at);
        self.overlay.entries.truncate(at);
        Ok(self.uncached.as_ref().map(|(meta, value)| Record { meta: *meta, value }))
    }

    /// Fetches a user's key unless it is here, and adds it to the running unit.
    pub(super) fn open(&mut self, key: &[u8]) -> Result<usize, Interrupt> {
        if let Some(at) = self.first.filter(|at| self.overlay.entries[*at].key == key) {
            return Ok(at);
        }
        let at = if let Some(at) = self.overlay.position(key) {
            at
        } else {
            let reply = self.read(&Overlay::fetch(key))?;
            self.overlay.insert(key, None, seen(reply)?)
        };
        if *self.first.get_or_insert(at) != at {
            self.others.insert((self.overlay.entries[at].slot, at));
        }
        let overlay = &mut *self.overlay;
        let unit = overlay.units.saturating_sub(1);
        match overlay.entries[at].unit {
            None => {
                overlay.change(at).unit = Some(unit);
                // A compare, and perhaps a release.
                overlay.size.bytes += 2 * key.len() + FRAMING_BYTES;
                overlay.size.steps += 1;
            }
            Some(first) if first != unit && overlay.links.last() != Some(&(first, unit)) => {
                overlay.links.push((first, unit));
            }
            Some(_) => {}
        }
        Ok(at)
    }

    fn open_page(&mut self, page: &[u8], wants_record: bool) -> Result<usize, Interrupt> {
        let slot = hash_slot(page);
        let first = self.first.filter(|at| self.overlay.entries[*at].slot == slot);
        let others = self.others.range((slot, 0)..=(slot, usize::MAX));
        let owners = first.into_iter().chain(others.map(|(_, at)| *at));
        // The lowest position. The others ascend.
        let anchor = owners.clone().take(2).min().ok_or(Interrupt::Unsupported)?;
        self.pinned = self.pinned.max(anchor + 1);
        if let Some(at) = self.overlay.position(page) {
            // The unit that fetched it may have been rolled back.
            if !self.overlay.entries[at].is_dirty {
                self.overlay.entries[at].anchor = Some(anchor);
            }
            return Ok(at);
        }
        let (time, record) = (self.time, None);
        let mut found = Seen { time, record };
        if wants_record {
            let entries = owners.map(|at| &self.overlay.entries[at]);
            let owners: Vec<_> = entries.map(|it| (it.key.clone(), it.read_version)).collect();
            let (key, compares) = (&owners[0].0, owners.iter());
            let read = Command::Transaction(Box::new(Transaction {
                compares: compares.map(|it| Compare::version(&it.0, it.1)).collect(),
                then: vec![Command::Optimistic(OptimisticCommand::Fetch { key, page })],
                otherwise: Vec::new(),
            }));
            let Reply::Transaction(mut done) = self.read(&read)? else {
                return Err(Interrupt::Unavailable);
            };
            found = seen(done.replies.pop().ok_or(Interrupt::Conflict)?)?;
        }
        Ok(self.overlay.insert(page, Some(anchor), found))
    }

    fn read(&mut self, command: &Command<'_>) -> Result<Reply, Interrupt> {
        if self.overlay.held_bytes > self.overlay.held_bytes_max {
            return Err(Interrupt::TooLarge);
        }
        self.source.read(command).ok_or(Interrupt::Unavailable)
    }

    /// Converts a deadline from the clock of a key's group to the command's (1) or back (-1).
    fn convert(&self, at: usize, mut meta: Meta, direction: i64) -> Meta {
        if meta.expires_ms != 0 {
            let ahead_ms = self.overlay.entries[at].clock.calendar_ahead_ms();
            let shift_ms = ahead_ms.saturating_sub(self.time.calendar_ahead_ms());
            let shift_ms = shift_ms.saturating_mul(direction);
            meta.expires_ms = meta.expires_ms.saturating_add_signed(shift_ms).max(1);
        }
        meta
    }

    fn write(&mut self, at: usize, record: Option<(Meta, Bytes)>) {
        patches::end(self.overlay, at);
        let overlay = &mut *self.overlay;
        let (entry, bytes) = (&overlay.entries[at], value_bytes(record.as_ref()));
        if entry.is_dirty {
            overlay.size.bytes -= value_bytes(entry.record.as_ref());
        } else {
            let anchor = entry.anchor.map_or(0, |at| overlay.entries[at].key.len());
            overlay.size.bytes += anchor + entry.key.len() + FRAMING_BYTES;
            overlay.size.steps += 1;
            if at >= overlay.savepoint.first_unsaved() {
                overlay.held_bytes -= value_bytes(entry.record.as_ref());
            }
        }
        overlay.size.bytes += bytes;
        self.note_write(at, record.as_ref().map_or(0, |it| it.0.expires_ms));
        // A large overlay does not keep the old values of its later entries.
        let may_edit = at < ENTRIES_KEPT;
        let entry = self.overlay.change(at);
        let old = core::mem::replace(&mut entry.record, record);
        if may_edit && !entry.is_dirty {
            entry.base = old.filter(is_editable).map(|it| it.1).unwrap_or_default();
        }
        entry.is_dirty = true;
    }

    /// Notes that a record is about to be written with this deadline.
    fn note_write(&mut self, at: usize, expires_ms: u64) {
        self.has_written = true;
        self.overlay.supersede(at);
        let entry = self.overlay.change(at);
        if self.has_duration || entry.record.as_ref().map_or(0, |it| it.0.expires_ms) != expires_ms
        {
            entry.is_relative = self.has_duration && expires_ms != 0 && entry.anchor.is_none();
        }
    }
}

/// Returns true for a key that a client can have written.
pub(super) fn is_user_key(key: &[u8]) -> bool {
    key.len() <= crate::limits::KEY_BYTES_MAX && !is_reserved(key)
}

fn seen(reply: Reply) -> Result<Seen, Interrupt> {
    match reply {
        Reply::Seen(seen) => Ok(*seen),
        _ => Err(Interrupt::Unavailable),
    }
}

impl Table for OverlayTable<'_> {
    type Key<'k> = &'k [u8];
    type Error = Interrupt;

    fn key<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        key
    }

    fn slot(key: &[u8]) -> u16 {
        hash_slot(key)
    }

    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8] {
        key
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Record<'_>>, Interrupt> {
        if key.len() > crate::limits::KEY_BYTES_MAX {
            return Ok(None);
        }
        let at = match is_reserved(key) {
            true if self.overlay.entries.len() >= self.cached_max
                && self.overlay.position(key).is_none() =>
            {
                return self.read_uncached(key);
            }
            true => self.open_page(key, true)?,
            false => self.open(key)?,
        };
        let record = self.overlay.entries[at].record.as_ref();
        Ok(record.map(|(meta, value)| Record { meta: self.convert(at, *meta, 1), value }))
    }

    fn put(&mut self, key: &[u8], meta: Meta, value: &[u8]) -> Result<(), Interrupt> {
        let at = match is_reserved(key) {
            true => self.open_page(key, false)?,
            false => self.open(key)?,
        };
        let entry = &self.overlay.entries[at];
        if meta.kind == Kind::String
            && patches::is_long(entry)
            && entry.record.as_ref().is_some_and(|it| it.1 == value)
        {
            // Only the deadline changes.
            return self.patch(key, meta, Patch { length: value.len(), parts: &[] });
        }
        let meta = self.convert(at, meta, -1);
        self.write(at, Some((meta, Bytes::copy_from_slice(value))));
        Ok(())
    }

    fn patch(&mut self, key: &[u8], meta: Meta, patch: Patch<'_>) -> Result<(), Interrupt> {
        let at = self.open(key)?;
        let meta = self.convert(at, meta, -1);
        self.note_write(at, meta.expires_ms);
        if patches::apply(self.overlay, at, meta, patch) {
            return Ok(());
        }
        patches::end(self.overlay, at);
        let entry = self.overlay.change(at);
        let old = entry.record.as_mut().map(|it| core::mem::take(&mut it.1));
        // It is copied only while the savepoint shares it.
        let mut value = BytesMut::from(old.unwrap_or_default());
        if entry.is_dirty {
            self.overlay.size.bytes -= value.len();
        }
        value.resize(patch.length, 0);
        patch.write(&mut value);
        self.write(at, Some((meta, value.freeze())));
        Ok(())
    }

    fn overwrite(
        &mut self,
        key: &[u8],
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, Interrupt> {
        let version = self.get(key)?.map_or_else(first, |it| it.meta.version + 1);
        let meta = Meta { kind: Kind::String, version, expires_ms: 0 };
        self.put(key, meta, value).map(|()| version)
    }

    fn remove(&mut self, key: &[u8]) -> Result<Option<u64>, Interrupt> {
        if is_reserved(key) {
            let at = self.open_page(key, false)?;
            self.write(at, None);
            return Ok(Some(0));
        }
        let version = self.get(key)?.map(|it| it.meta.version);
        if version.is_some() {
            let at = self.open(key)?;
            self.write(at, None);
        }
        Ok(version)
    }

    fn emit(&mut self, effect: Effect<'_>) {
        let overlay = &mut *self.overlay;
        if let Effect::Keyspace { class, name, key } = effect
            && overlay.filter.passes(class)
            && let Some(at) = overlay.position(key)
        {
            self.pinned = self.pinned.max(at + 1);
            overlay.events.push((at, class, name.into()));
            overlay.size.bytes += key.len() + FRAMING_BYTES;
            overlay.size.steps += 1;
        }
    }

    /// The reply stays on this node. There is room for the framing of the longest string.
    fn output_bytes_max(&self) -> usize {
        crate::limits::STRING_BYTES_MAX + FRAMING_BYTES
    }

    fn id_salt(&self) -> u64 {
        self.salt
    }

    // Only commands that `Overlay::execute` refuses, and the log itself, use the rest.

    fn version_max(&self) -> Result<u64, Interrupt> {
        Err(Interrupt::Unsupported)
    }

    fn list(&mut self, _: &ListQuery<'_>) -> Result<ListPage, Interrupt> {
        Err(Interrupt::Unsupported)
    }

    fn count(&self) -> u64 {
        0
    }

    fn answers(&self) -> (u64, u64) {
        (0, 0)
    }

    fn remove_slots(&mut self, _: &SlotSet, _: usize) -> Result<usize, Interrupt> {
        Err(Interrupt::Unsupported)
    }

    fn clear(&mut self) -> Result<(), Interrupt> {
        Err(Interrupt::Unsupported)
    }

    fn expire(
        &mut self,
        _: u64,
        _: usize,
        _: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, Interrupt> {
        Err(Interrupt::Unsupported)
    }
}
