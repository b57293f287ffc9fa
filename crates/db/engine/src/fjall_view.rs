//! Reading from a [`FjallEngine`].

use std::borrow::Cow;

use bytes::Bytes;
use kv_core::collections::is_reserved;
use kv_core::database::Counts;
use kv_core::layout::split_key;
use kv_core::value::may_be_hidden;
use kv_core::{Command, ListPage, ListQuery, SLOT_COUNT, SlotSet, StateMachine};
use parking_lot::RwLockReadGuard;
use stdx::LogIndex;

use crate::cursor::{Position, hash_key, order_of, take_step};
use crate::disk::Disk;
use crate::entry::Entry;
use crate::error::EngineError;
use crate::export::{Bookmark, Exported};
use crate::fjall_engine::FjallEngine;
use crate::found::{Found, ScanPage};
use crate::key_index::KeySnapshot;
use crate::preparation::Preparation;
use crate::slots::{KeyHash, Located};
use crate::state::State;
use crate::store::Store;

/// Keys per step of an iteration that reads the disk, where each step reads a whole slot's keys.
const DISK_STEP_COUNT: usize = 1_024;
/// A large slot is returned in about this many steps, as far as [`DISK_STEP_BYTES`] of keys allow.
const DISK_STEPS_PER_SLOT: u64 = 16;
const DISK_STEP_BYTES: usize = 8 << 20;

/// A view of a [`FjallEngine`].
#[derive(Debug)]
pub(crate) struct FjallView<'a> {
    state: RwLockReadGuard<'a, State>,
    engine: &'a FjallEngine,
}

impl<'a> FjallView<'a> {
    pub(crate) fn new(engine: &'a FjallEngine) -> Self {
        Self { state: engine.read_state(), engine }
    }

    fn store(&self) -> &Store {
        &self.state.store
    }

    pub(crate) fn is_restoring(&self) -> bool {
        self.state.machine.is_restoring()
    }

    pub(crate) fn applied(&self) -> LogIndex {
        self.state.applied
    }

    pub(crate) fn is_applying(&self) -> bool {
        self.state.is_applying
    }

    pub(crate) fn machine(&self) -> &StateMachine {
        &self.state.machine
    }

    pub(crate) fn len(&self) -> u64 {
        kv_core::Table::count(self.store())
    }

    pub(crate) fn warm(&self, keys: impl Iterator<Item = KeyHash>) {
        self.store().slots.warm(keys.map(|key| key.0));
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        let key = Located::new(key);
        let found = self.store().find(key)?;
        self.note_read(key, found.as_ref());
        Ok(found.filter(|it| it.is_visible(key.bytes, self.machine())))
    }

    #[inline]
    fn note_read(&self, key: Located<'_>, found: Option<&Found<'_>>) {
        if let Some(found) = found.filter(|_| self.store().has_evicted()) {
            self.engine.note_read(self.store(), key, found);
        }
    }

    /// A lower bound on the deadlines of all keys.
    pub(crate) fn earliest_deadline(&self) -> Option<u64> {
        self.store().deadlines.earliest_ms()
    }

    pub(crate) fn scan(
        &self,
        cursor: u64,
        count: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> Result<ScanPage, EngineError> {
        let store = self.store();
        let mut page = ScanPage::default();
        let Some(start) = Position::from_cursor(cursor) else {
            return Ok(page);
        };
        let (mut disk, mut left) = if store.complete {
            (None, count.max(1))
        } else {
            let disk = DiskKeys::from_slot(&store.disk, start.slot)?;
            (Some(disk), count.max(DISK_STEP_COUNT))
        };
        let mut at = Some(start);
        while let Some(position) = at {
            let (keys, end) = match &mut disk {
                None => self.keys_in_memory(position),
                Some(disk) => {
                    let keys = self.keys_anywhere(position, disk)?;
                    left = left.max(self.least_disk_step(position.slot, &keys));
                    (keys, None)
                }
            };
            let (step, next) = take_step(keys, left);
            left = left.saturating_sub(step.len());
            let passing = step.into_iter().filter(|key| filter(key));
            page.keys.extend(passing.map(|key| Bytes::copy_from_slice(&key)));
            at = position.next_table(next.or(end));
            if left == 0 {
                break;
            }
        }
        page.cursor = at.map_or(0, Position::cursor);
        Ok(page)
    }

    /// The keys that a step should take, so that reading a slot once per step is not quadratic.
    fn least_disk_step(&self, slot: u16, keys: &OrderedKeys<'_>) -> usize {
        let bytes: usize = keys.iter().map(|(_, key)| key.len()).sum();
        let fitting = DISK_STEP_BYTES / (1 + bytes / keys.len().max(1));
        let share = self.count_in_slot(slot) / DISK_STEPS_PER_SLOT;
        usize::try_from(share).map_or(fitting, |share| share.min(fitting))
    }

    /// Some keys of a slot from a position on, and the order at which to resume.
    fn keys_in_memory(&self, position: Position) -> (OrderedKeys<'_>, Option<u64>) {
        let (table, next) = self.store().slots.slot(position.slot).range(position.order);
        let keys = table.iter().filter(|entry| is_users(entry));
        (from_order(keys.map(|entry| Cow::Borrowed(entry.key())), position.order), next)
    }

    /// All keys of a slot from a position on, in memory or not.
    fn keys_anywhere(
        &self,
        position: Position,
        disk: &mut DiskKeys<'_>,
    ) -> Result<OrderedKeys<'_>, EngineError> {
        let slots = &self.store().slots;
        let entries = slots.slot(position.slot).iter().filter(|entry| is_users(entry));
        let mut keys = from_order(entries.map(|entry| Cow::Borrowed(entry.key())), position.order);
        while let Some(key) = disk.next_in(position.slot)? {
            let located = Located::new(&key);
            let order = order_of(located.hash);
            // The check that reads the disk comes last.
            if order >= position.order
                && slots.find(located).is_none()
                && !(may_be_hidden(&key) && disk.disk.has_answer(position.slot, &key)?)
            {
                keys.push((order, Cow::Owned(key)));
            }
        }
        Ok(keys)
    }

    /// Some records of some slots, from a cursor on.
    pub(crate) fn export(
        &self,
        slots: &SlotSet,
        from: &Bookmark,
        bytes_max: usize,
    ) -> Result<Exported, EngineError> {
        self.store().export(slots, from, bytes_max)
    }

    /// The record of a key, even if it is hidden.
    pub(crate) fn find_any(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        let key = Located::new(key);
        if let Some((meta, value)) = self.store().recent_replies.find(key.bytes) {
            let value = value.into();
            return Ok(Some(Found { meta, value }));
        }
        let found = self.store().find(key)?;
        self.note_read(key, found.as_ref());
        Ok(found)
    }

    pub(crate) fn keys(
        &self,
        count_max: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Bytes>, EngineError> {
        let mut keys = Vec::new();
        if count_max > 0 {
            self.store().for_each(0..SLOT_COUNT, &mut |key| {
                if filter(key) {
                    keys.push(Bytes::copy_from_slice(key));
                }
                keys.len() < count_max
            })?;
        }
        Ok(keys)
    }

    /// Adds what a `List` or `Keys` command needs to a preparation.
    pub(crate) fn prepare(&self, read: &Command<'_>, preparation: &mut Option<Preparation>) {
        if Preparation::is_needed(self.store(), read) {
            let preparation = preparation.get_or_insert_with(|| self.engine.preparation());
            if let Command::List(query) = read {
                preparation.add_page(query);
            }
        }
    }

    /// `None` if there is no index, or a scan is cheap.
    pub(crate) fn key_snapshot(&self) -> Option<KeySnapshot> {
        let store = self.store();
        store.needs_index(None).then(|| store.index.snapshot())?
    }

    pub(crate) fn key_set_stamp(&self) -> [u64; 2] {
        let [instance, changes] = self.store().counts.stamp();
        // A restore hides all keys.
        [instance, changes << 1 | u64::from(self.is_restoring())]
    }

    pub(crate) fn list(&self, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
        self.store().page(query)
    }

    pub(crate) fn keys_in_slot(
        &self,
        slot: u16,
        count_max: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Bytes>, EngineError> {
        let mut keys = Vec::new();
        if slot < SLOT_COUNT {
            self.store().for_each(slot..slot + 1, &mut |key| {
                if keys.len() < count_max && filter(key) {
                    keys.push(Bytes::copy_from_slice(key));
                }
                keys.len() < count_max
            })?;
        }
        Ok(keys)
    }

    pub(crate) fn count_databases(&self, excluded: &SlotSet) -> Counts {
        self.store().counts.of_databases(self.len(), excluded)
    }

    pub(crate) fn count_expiring(&self) -> Counts {
        self.store().counts.expiring.0
    }

    pub(crate) fn count_in_slot(&self, slot: u16) -> u64 {
        self.store().counts.of_slot(slot)
    }
}

/// Whether an entry is a user-visible record.
fn is_users(entry: &Entry) -> bool {
    let found = entry.value();
    found.is_some_and(|(meta, _)| !meta.kind.is_hidden())
}

/// Keys with their order in the iteration.
type OrderedKeys<'a> = Vec<(u64, Cow<'a, [u8]>)>;

fn from_order<'a>(keys: impl IntoIterator<Item = Cow<'a, [u8]>>, from: u64) -> OrderedKeys<'a> {
    let ordered = keys.into_iter().map(|key| (order_of(hash_key(&key)), key));
    ordered.filter(|&(order, _)| order >= from).collect()
}

/// The keys on disk, slot by slot.
struct DiskKeys<'a> {
    disk: &'a Disk,
    keys: fjall::Iter,
    /// The next key, if it has been peeked.
    next: Option<(u16, Vec<u8>)>,
}

impl<'a> DiskKeys<'a> {
    fn from_slot(disk: &'a Disk, slot: u16) -> Result<Self, EngineError> {
        let (from, to) = (disk.slot_prefix(slot), disk.slot_prefix(SLOT_COUNT));
        Ok(Self { disk, keys: disk.keyspace()?.range(from..to), next: None })
    }

    /// Continues after a slot's pages, given the key of the first. They share a prefix.
    fn skip_pages(&mut self, slot: u16, first: &[u8]) -> Result<(), EngineError> {
        let mut prefixes = (1..=first.len()).map(|length| &first[..length]);
        let prefix = prefixes.find(|it| is_reserved(it)).unwrap_or(first);
        let mut from = self.disk.record_key(slot, prefix);
        // The prefix ends with the byte 0.
        from.pop();
        from.push(1);
        self.keys = (self.disk.keyspace()?).range(from..self.disk.slot_prefix(SLOT_COUNT).to_vec());
        Ok(())
    }

    /// The next key that is not a page, if it is in this slot. Callers must drain the slots in
    /// ascending order.
    fn next_in(&mut self, slot: u16) -> Result<Option<Vec<u8>>, EngineError> {
        while self.next.is_none()
            && let Some(guard) = self.keys.next()
        {
            let stored = guard.key().map_err(self.disk.failed("read a slot"))?;
            let key = split_key(&stored).ok_or_else(|| self.disk.corrupt("a key"))?;
            match is_reserved(key.3) {
                true => self.skip_pages(key.1, key.3)?,
                false => self.next = Some((key.1, key.3.to_vec())),
            }
        }
        Ok(match self.next.take() {
            Some((next, key)) if next == slot => Some(key),
            later => {
                self.next = later;
                None
            }
        })
    }
}
