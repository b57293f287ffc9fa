//! Reading from a [`FjallEngine`].

use bytes::Bytes;
use kv_core::database::Counts;
use kv_core::{Command, ListPage, ListQuery, SLOT_COUNT, SlotSet, StateMachine};
use parking_lot::RwLockReadGuard;
use stdx::LogIndex;

use crate::cold_scan::ColdScan;
use crate::cursor::{Position, hash_key, order_of, take_step};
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

/// A view of a [`FjallEngine`].
#[derive(Debug)]
pub(crate) struct FjallView<'a> {
    state: RwLockReadGuard<'a, State>,
    engine: &'a FjallEngine,
}

impl<'a> FjallView<'a> {
    pub(crate) fn new(engine: &'a FjallEngine) -> Self {
        Self::of(engine, engine.read_state())
    }

    pub(crate) const fn of(engine: &'a FjallEngine, state: RwLockReadGuard<'a, State>) -> Self {
        Self { state, engine }
    }

    pub(crate) fn store(&self) -> &Store {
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

    pub(crate) fn user_bytes(&self, excluded: &SlotSet) -> u64 {
        let store = self.store();
        store.data_bytes.saturating_sub(store.answers.bytes + store.slot_bytes.of_slots(excluded))
    }

    pub(crate) fn warm(&self, keys: impl Iterator<Item = KeyHash>) {
        self.store().slots.warm(keys.map(|key| key.0));
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        if self.store().disk.damage.is_diverged(key) {
            return Err(EngineError::Diverged);
        }
        let key = Located::new(key);
        let found = self.store().find(key)?;
        self.note_read(key, found.as_ref());
        Ok(found.filter(|it| it.is_visible(key.bytes, self.machine())))
    }

    pub(crate) fn is_in_memory(&self, key: &[u8]) -> bool {
        let is_whole =
            |(meta, value): (kv_core::Meta, _)| kv_core::collections::is_whole(meta.kind, value);
        let entry = self.store().slots.find(Located::new(key));
        self.store().complete || entry.is_some_and(|it| it.value().is_none_or(is_whole))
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

    /// See [`State::hiding_machine`].
    pub(crate) fn hiding_machine(&self) -> Option<Box<StateMachine>> {
        self.state.hiding_machine()
    }

    /// Begins a step of `SCAN`, unless [`Self::scan`] can do it.
    pub(crate) fn cold_scan(
        &self,
        cursor: u64,
        count: usize,
    ) -> Result<Option<ColdScan>, EngineError> {
        let start = Position::from_cursor(cursor).filter(|_| !self.store().complete);
        start.map(|start| ColdScan::begin(self.store(), start, count)).transpose()
    }

    /// A step of `SCAN` if all records are in memory.
    pub(crate) fn scan(
        &self,
        cursor: u64,
        count: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> ScanPage {
        let (mut at, mut left) = (Position::from_cursor(cursor), count.max(1));
        let mut page = ScanPage::default();
        while let Some(position) = at.filter(|_| left > 0) {
            let (table, end) = self.store().slots.slot(position.slot).range(position.order);
            let keys = table.iter().filter(|entry| is_users(entry)).map(Entry::key);
            let keys = keys.map(|key| (order_of(hash_key(key)), key));
            let (step, next) = take_step(keys.filter(|it| it.0 >= position.order).collect(), left);
            left = left.saturating_sub(step.len());
            let passing = step.into_iter().filter(|key| filter(key));
            page.keys.extend(passing.map(Bytes::copy_from_slice));
            at = position.next_table(next.or(end));
        }
        page.cursor = at.map_or(0, Position::cursor);
        page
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
        self.store().page(query, Some(self.machine()))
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
