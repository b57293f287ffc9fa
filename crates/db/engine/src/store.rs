//! The records of one group: in memory, backed by the disk.
//!
//! Memory is authoritative for a key that it has, as a record or a tombstone. Any other key is as
//! the last checkpoint left it on disk. While `complete` holds (all is loaded, nothing evicted),
//! such a key does not exist, and the disk is not read.
//!
//! **Epochs.** A checkpoint writes the records as they are at its *cut*, while entries continue to
//! be applied. At the cut the epoch's parity changes. An entry carries the parity of the epoch that
//! changed it; one of the old parity is *pending*: the first write to it saves the old image in
//! `images`, where the checkpoint finds it. When the checkpoint ends, no entry of the old parity is
//! left.

mod accounting;
mod answers;
mod changed;
mod in_place;
mod invariants;
mod saved_replies;

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_core::collections::is_reserved;
use kv_core::database::Counts;
use kv_core::layout::split_value;
use kv_core::pinned::ReplyPins;
use kv_core::table::{KeyRange, Uncached};
use kv_core::{
    Kind, ListPage, ListQuery, Meta, Patch, Record, SlotSet, Splice, StateMachine, Table,
};
use parking_lot::Mutex;

pub(crate) use self::answers::Answers;
pub(crate) use self::changed::{Changed, ChangedList};
use crate::admissions::Admissions;
use crate::cursor::Position;
use crate::deadlines::Deadlines;
use crate::disk::{Disk, Saved};
use crate::entry::{DIRTY_EVEN, DIRTY_ODD, Entry, ON_DISK, TOMBSTONE};
use crate::error::EngineError;
use crate::key_counts::KeyCounts;
use crate::key_index::KeyIndex;
use crate::pin::Pins;
use crate::pool::discard;
use crate::prefetch::Prefetches;
use crate::recent_replies::RecentReplies;
use crate::slot_bytes::SlotBytes;
use crate::slot_removal::SlotRemoval;
use crate::slots::{Located, Slots};
use crate::snapshot_images::SnapshotImages;
use crate::summary::Summary;
use crate::unclaimed::UnclaimedReplies;

/// The status of a checkpoint.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Checkpoint {
    /// None is being written.
    Idle,
    /// Between its cut and its end.
    Running,
    /// Running, but a `Clear` has made it obsolete.
    Overtaken,
}

/// The records of one group.
#[derive(Debug)]
#[cfg_attr(feature = "planted", expect(clippy::struct_excessive_bools, reason = "one is a bug"))]
pub(crate) struct Store {
    pub(crate) slots: Slots,
    pub(crate) disk: Arc<Disk>,
    pub(crate) deadlines: Deadlines,
    /// Whether a key that isn't in memory doesn't exist.
    pub(crate) complete: bool,
    /// The stored key at which the warm-up continues. An eviction ends the warm-up.
    pub(crate) unloaded_from: Option<Vec<u8>>,
    /// Whether the disk's contents are obsolete: everything was cleared since, or must be
    /// rewritten. All entries are then dirty, and the store is complete.
    pub(crate) replaces_disk: bool,
    /// The number of records, in memory or not, including saved replies.
    pub(crate) keys: u64,
    /// Bytes of their keys and values.
    pub(crate) data_bytes: u64,
    pub(crate) slot_bytes: SlotBytes,
    /// The hidden records among them.
    pub(crate) answers: Answers,
    /// Further saved replies, which the other fields do not include.
    pub(crate) recent_replies: RecentReplies,
    /// The number and size of the entries in memory.
    pub(crate) resident_keys: u64,
    pub(crate) resident_bytes: u64,
    /// The memory of a staged transaction's locks after the last entry.
    pub(crate) lock_bytes: u64,
    /// The dirty bit of the current epoch.
    epoch: u8,
    /// The changes of the current epoch: at least every entry that carries its bit.
    changed: ChangedList,
    pub(crate) dirty_bytes: u64,
    /// Old images of pending entries that were changed after the cut, by slot.
    images: BTreeMap<u16, Vec<Entry>>,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) checkpoints_ended: u64,
    /// Old images for an open snapshot.
    pub(crate) snapshot_images: Option<Box<SnapshotImages>>,
    pub(crate) pins: Pins,
    /// `None` unless the engine's owner redeems the handles of pinned replies.
    pub(crate) unclaimed: Option<Arc<UnclaimedReplies>>,
    pub(crate) slot_removal: SlotRemoval,
    pub(crate) counts: KeyCounts,
    pub(crate) index: KeyIndex,
    /// Whether a listing in the current entry had to scan because there was no index.
    pub(crate) lacks_index: bool,
    pub(crate) prefetches: Prefetches,
    pub(crate) admissions: Mutex<Admissions>,
    /// The bytes that were admitted since memory was last within its budget.
    pub(crate) excess_bytes: u64,
    /// The table at which eviction resumes.
    pub(crate) clock_hand: Position,
    #[cfg(feature = "planted")]
    leaks_tombstones: bool,
}

impl Store {
    /// A store over `disk`, with all or some of its records in `slots`.
    pub(crate) fn new(
        disk: Arc<Disk>,
        slots: Slots,
        saved: &Saved,
        summary: Summary,
        complete: bool,
    ) -> Self {
        let (mut resident_keys, mut resident_bytes) = (0, 0);
        for entry in slots.iter().flat_map(crate::slots::Slot::iter) {
            resident_keys += 1;
            resident_bytes += entry.memory_bytes();
        }
        Self {
            slots,
            pins: Pins::new(disk.path.parent().unwrap_or(&disk.path)),
            unclaimed: None,
            disk,
            deadlines: summary.deadlines,
            complete,
            unloaded_from: None,
            replaces_disk: false,
            keys: saved.keys,
            data_bytes: saved.data_bytes,
            slot_bytes: summary.slot_bytes,
            answers: summary.answers,
            recent_replies: RecentReplies::default(),
            resident_keys,
            resident_bytes,
            lock_bytes: 0,
            epoch: DIRTY_EVEN,
            changed: Vec::new(),
            dirty_bytes: 0,
            images: BTreeMap::new(),
            checkpoint: Checkpoint::Idle,
            checkpoints_ended: 0,
            snapshot_images: None,
            slot_removal: SlotRemoval::default(),
            counts: summary.counts,
            index: KeyIndex::default(),
            lacks_index: false,
            prefetches: Prefetches::default(),
            admissions: Mutex::default(),
            excess_bytes: 0,
            clock_hand: Position::default(),
            #[cfg(feature = "planted")]
            leaks_tombstones: false,
        }
    }

    /// The memory that counts against the budget. Only that of the records can be evicted.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.resident_bytes
            + self.lock_bytes
            + self.deadlines.memory_bytes()
            + self.index.memory_bytes()
            + self.disk.memory_bytes()
    }

    /// Must be called before a record changes.
    #[inline]
    fn keep_for_snapshot(&mut self, key: Located<'_>) {
        self.pins.before_write(key, &self.slots);
        if let Some(snapshot_images) = &mut self.snapshot_images {
            snapshot_images.keep_record(key, &self.slots);
        }
    }

    /// Moves all slots into the open snapshot's images, before the store is discarded.
    pub(crate) fn last_snapshot_images(&mut self) -> Option<Box<SnapshotImages>> {
        let mut snapshot_images = self.snapshot_images.take()?;
        snapshot_images.keep_all(std::mem::take(&mut self.slots));
        Some(snapshot_images)
    }

    /// Begins a checkpoint: all changes so far become pending.
    pub(crate) fn cut(&mut self) -> ChangedList {
        assert_eq!(self.checkpoint, Checkpoint::Idle);
        assert!(self.images.is_empty());
        self.checkpoint = Checkpoint::Running;
        self.epoch ^= DIRTY_EVEN | DIRTY_ODD;
        self.dirty_bytes = 0;
        std::mem::take(&mut self.changed)
    }

    /// The bit of the epoch before the cut.
    fn pending(&self) -> u8 {
        self.epoch ^ (DIRTY_EVEN | DIRTY_ODD)
    }

    fn warm(&self, changed: &[Changed]) {
        self.slots.warm(changed.iter().map(|at| (at.slot(), at.hash())));
    }

    /// Passes the pending entries among `changed` to a checkpoint, which writes them before they
    /// can be evicted. Those for which `take` returns false stay pending.
    pub(crate) fn take_pending(
        &mut self,
        changed: &[Changed],
        mut take: impl FnMut(Changed, &Entry) -> bool,
    ) {
        let pending = self.pending();
        self.warm(changed);
        for at in changed {
            let table = self.slots.slot_mut(at.slot()).table_mut(at.hash());
            for entry in table.iter_hash_mut(at.hash()) {
                if entry.flags() & pending != 0 && take(*at, entry) {
                    entry.set_flags(entry.flags() & !pending | ON_DISK);
                }
            }
        }
    }

    /// Takes the old images that a slot has so far.
    pub(crate) fn take_images(&mut self, slot: u16) -> Vec<Entry> {
        self.images.remove(&slot).unwrap_or_default()
    }

    /// Ends a checkpoint.
    pub(crate) fn end_checkpoint(&mut self) {
        assert_ne!(self.checkpoint, Checkpoint::Idle);
        assert!(self.images.is_empty());
        self.checkpoint = Checkpoint::Idle;
        self.checkpoints_ended += 1;
        self.prefetches.invalidate();
        self.admissions = Mutex::default();
    }

    /// Marks the entries among `changed` as dirty in the current epoch, after their checkpoint
    /// failed. An entry wrongly marked `ON_DISK` costs only a redundant tombstone.
    pub(crate) fn take_back(&mut self, changed: &[Changed]) {
        if self.checkpoint == Checkpoint::Overtaken {
            return;
        }
        let (epoch, pending) = (self.epoch, self.pending());
        for at in changed {
            let mut noted = 0;
            let table = self.slots.slot_mut(at.slot()).table_mut(at.hash());
            for entry in table.iter_hash_mut(at.hash()) {
                let is_meant = crate::cursor::hash_key(entry.key()) == at.hash();
                if is_meant && entry.flags() & epoch == 0 {
                    entry.set_flags(entry.flags() & !pending | epoch);
                    self.dirty_bytes += entry.memory_bytes();
                    noted += 1;
                }
            }
            if noted > 0 {
                self.note_changed(*at);
            }
        }
    }

    /// Ends a checkpoint that wrote nothing, after all its entries were taken back.
    pub(crate) fn abandon_checkpoint(&mut self) {
        // The next checkpoint writes newer versions of these entries.
        self.images.clear();
        self.end_checkpoint();
    }

    /// Drops the tombstones among `changed` that a checkpoint has written.
    pub(crate) fn drop_tombstones(&mut self, changed: &[Changed]) {
        self.warm(changed);
        for at in changed {
            let table = self.slots.slot_mut(at.slot()).table_mut(at.hash());
            let found =
                table.find_entry(at.hash(), |entry| entry.is_tombstone() && !entry.is_dirty());
            if let Ok(occupied) = found {
                let (entry, _) = occupied.remove();
                #[cfg(feature = "planted")]
                if self.leaks_tombstones {
                    continue;
                }
                self.resident_keys -= 1;
                self.resident_bytes -= entry.memory_bytes();
            }
        }
    }

    /// Evicts the clean entries of a table that `keep` rejects. Returns their number.
    pub(crate) fn evict(&mut self, table: Position, keep: impl Fn(u64) -> bool) -> usize {
        assert_eq!(
            self.checkpoint,
            Checkpoint::Idle,
            "an entry handed over may not be on disk yet"
        );
        if let Some(snapshot_images) = &mut self.snapshot_images {
            snapshot_images.keep(table.slot, &self.slots);
        }
        let (mut keys, mut bytes, mut records) = (0, 0, 0);
        let slot = self.slots.slot_mut(table.slot);
        slot.range_mut(table.order).retain(|entry| {
            let stays = entry.is_dirty() || keep(crate::cursor::hash_key(entry.key()));
            if !stays {
                keys += 1;
                records += usize::from(!entry.is_tombstone());
                bytes += entry.memory_bytes();
            }
            stays
        });
        self.resident_keys -= keys;
        self.resident_bytes -= bytes;
        if records > 0 {
            (self.complete, self.unloaded_from) = (false, None);
        }
        records
    }

    /// Loads a record that is only on disk.
    #[inline]
    fn load(&mut self, key: Located<'_>) -> Result<(), EngineError> {
        match self.complete {
            true => Ok(()),
            false => self.load_if_absent(key),
        }
    }

    #[inline(never)]
    fn load_if_absent(&mut self, key: Located<'_>) -> Result<(), EngineError> {
        if self.slots.find(key).is_some() {
            return Ok(());
        }
        let Some(stored) = self.disk.get(key.slot, key.bytes)? else {
            return Ok(());
        };
        split_value(&stored).ok_or_else(|| self.disk.corrupt("a record's header"))?;
        self.insert(key.place(), Entry::stored(ON_DISK, key.bytes, &stored));
        Ok(())
    }

    pub(crate) fn insert(&mut self, (slot, hash): (u16, u64), entry: Entry) {
        self.resident_keys += 1;
        self.resident_bytes += entry.memory_bytes();
        self.slots.slot_mut(slot).insert(hash, entry);
    }

    /// Writes a record whose old version, if any, is in memory.
    #[inline]
    fn write(
        &mut self,
        key: Located<'_>,
        value: &[u8],
        next: impl FnOnce(Option<Meta>) -> Meta,
    ) -> Meta {
        self.keep_for_snapshot(key);
        let (epoch, pending) = (self.epoch, self.pending());
        let Some(entry) = self.slots.find_mut(key) else {
            let meta = next(None);
            let entry = Entry::record(epoch, key.bytes, meta, value);
            self.dirty_bytes += entry.memory_bytes();
            self.insert(key.place(), entry);
            self.note_changed(Changed::new(key.slot, key.hash));
            self.account_new(key, meta, value);
            return meta;
        };
        let (flags, old_bytes) = (entry.flags(), entry.memory_bytes());
        let old = entry.value().map(|(meta, value)| (meta, value.len()));
        let meta = next(old.map(|(meta, _)| meta));
        let is_record = flags & TOMBSTONE == 0;
        let flags_new = epoch | flags & ON_DISK;
        let in_place =
            is_record && flags & pending == 0 && entry.replace_in_place(flags_new, meta, value);
        if !in_place {
            let on_disk = if flags & pending == 0 { flags_new } else { epoch | ON_DISK };
            let image = std::mem::replace(entry, Entry::record(on_disk, key.bytes, meta, value));
            if flags & pending != 0 {
                self.images.entry(key.slot).or_default().push(image);
            }
        }
        self.resident_bytes = self.resident_bytes + entry.memory_bytes() - old_bytes;
        if flags & epoch == 0 {
            self.dirty_bytes += (key.bytes.len() + value.len()) as u64;
            self.note_changed(Changed::new(key.slot, key.hash));
        }
        match old {
            Some((old, old_len)) => {
                self.account_bytes(key.slot, value.len(), old_len);
                self.answers.remove(old, key.bytes.len() + old_len);
                self.answers.add(meta, key.bytes.len() + value.len());
                if old.kind.is_hidden() != meta.kind.is_hidden() {
                    self.record_key(key, (!meta.kind.is_hidden()).then_some(meta.expires_ms));
                }
                self.account_deadline(key, old, meta);
            }
            None => self.account_new(key, meta, value),
        }
        meta
    }
}

impl Table for Store {
    type Key<'k> = Located<'k>;
    type Error = EngineError;

    #[inline]
    fn key<'k>(&self, key: &'k [u8]) -> Located<'k> {
        Located::new(key)
    }

    fn get(&mut self, key: Located<'_>) -> Result<Option<Record<'_>>, EngineError> {
        self.load(key)?;
        let found = match is_reserved(key.bytes) {
            true => self.slots.find_page(key).and_then(Entry::value),
            false => self.recent_replies.find(key.bytes).or_else(|| self.slots.find(key)?.value()),
        };
        Ok(found.map(|(meta, value)| Record { meta, value }))
    }

    fn get_uncached(&mut self, key: Located<'_>) -> Result<Uncached<'_>, EngineError> {
        if self.complete || !is_reserved(key.bytes) || self.slots.find(key).is_some() {
            return Ok(self.get(key)?.map(|it| (it.meta, it.value.into())));
        }
        let Some(stored) = self.disk.get(key.slot, key.bytes)? else { return Ok(None) };
        let found = split_value(&stored).ok_or_else(|| self.disk.corrupt("a record's header"))?;
        Ok(Some((found.0, found.1.to_vec().into())))
    }

    fn peek_pages(&self, keys: &[Located<'_>], visit: impl FnMut(Option<&[u8]>)) {
        self.slots.find_pages(keys, visit);
    }

    fn slot(key: Located<'_>) -> u16 {
        key.slot
    }

    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8] {
        key.bytes
    }

    fn version_max(&self) -> Result<u64, EngineError> {
        self.highest_version()
    }

    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
        self.lacks_index |= self.needs_index(query.slot()) && !self.index.is_built();
        self.page(query, None)
    }

    fn list_unexpired(
        &mut self,
        query: &ListQuery<'_>,
        now_ms: u64,
    ) -> Result<ListPage, Self::Error> {
        self.lacks_index |= self.needs_index(query.slot()) && !self.index.is_built();
        let clock = StateMachine::new(now_ms);
        ListPage::filtered(query, |it| !it.meta.is_due(now_ms), |it| self.page(it, Some(&clock)))
    }

    fn count(&self) -> u64 {
        self.keys - self.answers.count - self.answers.pages
    }

    fn records(&self) -> u64 {
        self.keys + self.recent_replies.count()
    }

    fn answers(&self) -> (u64, u64) {
        (
            self.answers.count + self.recent_replies.count(),
            self.answers.bytes + self.recent_replies.bytes(),
        )
    }

    fn count_slots(&mut self, slots: &SlotSet) -> Result<u64, EngineError> {
        Ok(slots.iter().map(|slot| self.counts.of_slot(slot)).sum())
    }

    fn first_keys(
        &mut self,
        range: &KeyRange<'_>,
        count_max: usize,
    ) -> Result<Vec<Box<[u8]>>, EngineError> {
        self.keys_in(range, count_max)
    }

    fn count_databases(&mut self, excluded: &SlotSet) -> Result<Counts, EngineError> {
        Ok(self.counts.of_databases(self.count(), excluded))
    }

    fn answer_keys(&mut self) -> Result<Vec<Box<[u8]>>, EngineError> {
        self.saved_reply_keys()
    }

    fn put(&mut self, key: Located<'_>, meta: Meta, value: &[u8]) -> Result<(), EngineError> {
        self.load(key)?;
        self.recent_replies.remove(key.bytes);
        if RecentReplies::takes(key.bytes, meta, value) && self.slots.find(key).is_none() {
            if self.recent_replies.is_full() {
                self.settle_answers();
            }
            if self.recent_replies.insert(key.bytes, meta, value) {
                return Ok(());
            }
        }
        self.write(key, value, |_| meta);
        Ok(())
    }

    fn patch(&mut self, key: Located<'_>, meta: Meta, patch: Patch<'_>) -> Result<(), EngineError> {
        self.patch_string(key, meta, patch)
    }

    fn retime(&mut self, key: Located<'_>, meta: Meta) -> Result<(), EngineError> {
        self.retime_record(key, meta)
    }

    #[inline]
    fn edit_page(
        &mut self,
        key: Located<'_>,
        edit: impl FnOnce(&mut [u8]),
    ) -> Result<(), EngineError> {
        self.edit_in_place(key, edit)
    }

    fn splice(&mut self, key: Located<'_>, splice: &Splice<'_>) -> Result<(), EngineError> {
        self.splice_page(key, splice)
    }

    #[inline]
    fn overwrite(
        &mut self,
        key: Located<'_>,
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, EngineError> {
        self.load(key)?;
        if self.recent_replies.find(key.bytes).is_some() {
            self.settle_answers();
        }
        let written = self.write(key, value, |old| Meta {
            kind: Kind::String,
            version: old.map_or_else(first, |meta| meta.version + 1),
            expires_ms: 0,
        });
        Ok(written.version)
    }

    fn remove(&mut self, key: Located<'_>) -> Result<Option<u64>, EngineError> {
        if self.recent_replies.remove(key.bytes) {
            return Ok(Some(0));
        }
        self.load(key)?;
        self.keep_for_snapshot(key);
        let (epoch, pending) = (self.epoch, self.pending());
        let Some(entry) = self.slots.find_mut(key) else {
            return Ok(None);
        };
        let Some((meta, value)) = entry.value() else {
            return Ok(None);
        };
        let (flags, value_len) = (entry.flags(), value.len());
        if flags & (ON_DISK | pending) == 0 {
            let removed = self.slots.slot_mut(key.slot).remove(key.hash, key.bytes);
            let removed = removed.expect("it was just found");
            self.resident_keys -= 1;
            self.resident_bytes -= removed.memory_bytes();
            // Created and deleted within this epoch: only its item in the change list remains.
            let noted = size_of::<Changed>() as u64;
            let gone = removed.memory_bytes().saturating_sub(noted);
            self.dirty_bytes = self.dirty_bytes.saturating_sub(gone);
        } else {
            let tombstone = Entry::tombstone(epoch | ON_DISK, key.bytes);
            let new_bytes = tombstone.memory_bytes();
            let removed = std::mem::replace(entry, tombstone);
            self.resident_bytes = self.resident_bytes + new_bytes - removed.memory_bytes();
            if flags & epoch == 0 {
                self.dirty_bytes += new_bytes;
                self.note_changed(Changed::new(key.slot, key.hash));
            }
            if flags & pending != 0 {
                self.images.entry(key.slot).or_default().push(removed);
            }
        }
        if !meta.kind.is_hidden() {
            self.record_key(key, None);
        }
        self.keys -= 1;
        self.account_bytes(key.slot, 0, key.bytes.len() + value_len);
        self.answers.remove(meta, key.bytes.len() + value_len);
        self.counts.expiring.record(key.bytes, meta, false);
        self.move_deadline(key.bytes, meta.expires_ms, 0);
        Ok(Some(meta.version))
    }

    fn prefetch(&self, keys: &[Located<'_>]) {
        self.slots.warm(keys.iter().map(Located::place));
    }

    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, EngineError> {
        self.empty(slots, count_max)
    }

    fn clear(&mut self) -> Result<(), EngineError> {
        self.detach_pins();
        self.snapshot_images = self.last_snapshot_images();
        discard(std::mem::take(&mut self.slots), self.resident_keys);
        self.deadlines.clear();
        (self.complete, self.unloaded_from) = (true, None);
        self.replaces_disk = true;
        self.admissions = Mutex::default();
        (self.keys, self.data_bytes) = (0, 0);
        self.answers = Answers::default();
        self.recent_replies = RecentReplies::default();
        self.slot_removal = SlotRemoval::default();
        (self.counts, self.slot_bytes, self.index) = Default::default();
        (self.resident_keys, self.resident_bytes) = (0, 0);
        self.changed = Vec::new();
        self.dirty_bytes = 0;
        self.images = BTreeMap::new();
        if self.checkpoint == Checkpoint::Running {
            self.checkpoint = Checkpoint::Overtaken;
        }
        Ok(())
    }

    #[inline]
    fn has_pages(&self) -> bool {
        self.answers.pages > 0
    }

    #[inline]
    fn reply_pins(&self) -> Option<&dyn ReplyPins> {
        self.unclaimed.is_some().then_some(self)
    }

    fn first_due(&mut self, now_ms: u64) -> Result<Option<Box<[u8]>>, EngineError> {
        self.settle_due_answers(now_ms);
        let first = self.deadlines.first_due(now_ms, &self.disk)?;
        Ok(first.map(|(_, key)| key.clone()))
    }

    fn due_keys(&mut self, now_ms: u64, count_max: usize) -> Result<Vec<Box<[u8]>>, Self::Error> {
        self.settle_due_answers(now_ms);
        let mut keys = Vec::new();
        self.deadlines.for_each(&self.disk, now_ms, |key| {
            keys.push(key.into());
            Ok(keys.len() < count_max)
        })?;
        keys.truncate(count_max);
        Ok(keys)
    }

    fn expire_key(&mut self, key: Located<'_>) -> Result<Option<u64>, EngineError> {
        let version = self.remove(key)?;
        let version = version.ok_or_else(|| self.disk.corrupt("a deadline has no record"))?;
        Ok(Some(version))
    }

    fn report_divergence(&self, key: &[u8], date_ms: u64) {
        self.disk.damage.report_divergence(key, date_ms);
    }

    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, EngineError> {
        for count in 0..count_max {
            let Some(key) = self.first_due(now_ms)? else {
                return Ok(count);
            };
            let key = Located::new(&key);
            if let Some(version) = self.expire_key(key)? {
                removed(key.bytes, key.slot, version);
            }
        }
        Ok(count_max)
    }
}
