//! The reference model for tests of the production engine: ordered maps under a lock, no disk.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use bytes::Bytes;
use kv_core::{
    Effects, Kind, ListPage, ListQuery, Meta, Record, Recorded, Recording, Reply, SlotSet,
    StateMachine, Table, Touched, hash_slot,
};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use stdx::{LogIndex, Term};

use crate::cursor::{Position, hash_key, order_of, take_step};
use crate::engine::{Engine, EngineStats};
use crate::error::EngineError;
use crate::export::{Bookmark, Exported};
use crate::found::{Found, ScanPage};
use crate::history::History;
use crate::marker::markers;
use crate::options::Options;
use crate::rendezvous::{Rendezvous, Waiting};
use crate::snapshot::{self, Header, SnapshotSource, Writer};
use crate::view::{ReadView, Source};

/// A storage engine without a disk.
#[derive(Debug)]
pub struct MemoryEngine {
    state: RwLock<State>,
    changes: Mutex<Recording>,
    history: History,
    /// The thread that waits for a write barrier, one at a time.
    barriers: Rendezvous<snapshot::Buffered>,
    barrier: Mutex<()>,
}

#[derive(Clone, Debug, Default)]
struct State {
    applied: LogIndex,
    applied_term: Term,
    machine: StateMachine,
    records: Records,
}

/// A record without its key.
type Value = (Meta, Box<[u8]>);

#[derive(Clone, Debug, Default)]
struct Records {
    by_key: BTreeMap<(u16, Box<[u8]>), Value>,
    deadlines: BTreeSet<(u64, Box<[u8]>)>,
    data_bytes: u64,
}

impl MemoryEngine {
    /// An engine without keys, before the first entry.
    #[must_use]
    pub fn new() -> Self {
        Self {
            state: RwLock::default(),
            changes: Mutex::default(),
            history: History::new(Options::default().history_bytes_max, LogIndex::ZERO),
            barriers: Rendezvous::default(),
            barrier: Mutex::default(),
        }
    }
}

impl State {
    fn snapshot(&self) -> snapshot::Buffered {
        let header =
            Header { index: self.applied, term: self.applied_term, machine: self.machine.clone() };
        let mut writer = Writer::new(&header);
        for ((_, key), (meta, value)) in &self.records.by_key {
            writer.record(key, *meta, value);
        }
        snapshot::Buffered::new(header, writer.finish())
    }
}

impl Default for MemoryEngine {
    fn default() -> Self {
        Self::new()
    }
}

impl Engine for MemoryEngine {
    fn applied(&self) -> LogIndex {
        self.state.read().applied
    }

    fn applied_term(&self) -> Term {
        self.state.read().applied_term
    }

    fn apply(
        &self,
        index: LogIndex,
        term: Term,
        payload: &[u8],
        replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), EngineError> {
        let mut changes = self.changes.lock();
        let changes = &mut *changes;
        changes.select_events(self.history.event_filter());
        let mut guard = self.state.write();
        let state = &mut *guard;
        if index <= state.applied {
            return Ok(());
        }
        if index != state.applied.next() {
            let (index, applied) = (index.get(), state.applied.get());
            return Err(EngineError::Gap { index, applied });
        }
        let was_restoring = state.machine.is_restoring();
        let mut records = Recorded { table: &mut state.records, changes };
        state.machine.apply_entry(&mut records, payload, replies)?;
        (state.applied, state.applied_term) = (index, term);
        let hides = (was_restoring, state.machine.is_restoring());
        if self.barriers.is_open() {
            for name in markers(payload).into_iter().chain(state.machine.halt()) {
                self.barriers.arrive(name, || state.snapshot());
            }
        }
        drop(guard);
        self.history.publish(&changes.finish(index, hides));
        Ok(())
    }

    fn view(&self) -> ReadView<'_> {
        ReadView(Source::Memory(MemoryView { state: self.state.read() }))
    }

    fn checkpoint(&self) -> Result<LogIndex, EngineError> {
        Ok(self.applied())
    }

    fn persist(&self) -> Result<LogIndex, EngineError> {
        Ok(self.applied())
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, EngineError> {
        Ok(Box::new(self.state.read().snapshot()))
    }

    fn snapshot_of_halt(
        &self,
        barrier: &[u8],
        wait: &mut dyn FnMut(Waiting) -> bool,
    ) -> Result<Option<Box<dyn SnapshotSource>>, EngineError> {
        let _one_at_a_time = self.barrier.lock();
        let found = self.barriers.wait_for(barrier, wait);
        Ok(found.map(|snapshot| Box::new(snapshot) as Box<dyn SnapshotSource>))
    }

    fn install(&self, source: &mut dyn Read) -> Result<(LogIndex, Term), EngineError> {
        let mut records = Records::default();
        let header = snapshot::read(source, |key, meta, value| {
            let key = records.key(key);
            records.put(key, meta, value)
        })?;
        let machine = &header.machine;
        let is_quiet = machine.shifts().is_empty();
        self.changes.lock().begin(machine.slots(), is_quiet);
        let mut state = self.state.write();
        *state = State {
            applied: header.index,
            applied_term: header.term,
            machine: header.machine,
            records,
        };
        drop(state);
        self.history.publish(&Effects::reset(header.index));
        Ok((header.index, header.term))
    }

    fn history(&self) -> &History {
        &self.history
    }

    fn track(&self, slots: SlotSet) {
        self.changes.lock().track(slots);
    }

    fn take_touched(&self) -> Touched {
        self.changes.lock().take_touched()
    }

    fn unreported_expiries<'k>(&self, keys: &[&'k [u8]]) -> Vec<(&'k [u8], u64)> {
        let changes = self.changes.lock();
        let with_version = |key: &&'k [u8]| Some((*key, changes.unreported_expiry(key)?));
        keys.iter().filter_map(with_version).collect()
    }

    fn next_deadline(&self) -> Option<u64> {
        let state = self.state.read();
        let deadlines = &state.records.deadlines;
        let key = deadlines.first().map(|(deadline, _)| *deadline);
        let others = [
            state.machine.next_lock_end(),
            state.machine.restores_until(),
            state.machine.remap().map(|_| state.machine.now_ms()),
        ];
        key.into_iter().chain(others.into_iter().flatten()).min()
    }

    fn stats(&self) -> EngineStats {
        let state = self.state.read();
        let keys = state.records.by_key.len() as u64;
        EngineStats {
            keys: state.records.count(),
            expiring_keys: state.records.deadlines.len() as u64,
            data_bytes: state.records.data_bytes,
            resident_keys: keys,
            resident_bytes: state.records.data_bytes,
            checkpoint_index: state.applied.get(),
            ..EngineStats::default()
        }
    }
}

impl Records {
    fn page(&self, query: &ListQuery<'_>) -> ListPage {
        let records = self.by_key.iter();
        let mut wanted: Vec<_> = records
            .map(|((_, key), (meta, value))| (&**key, *meta, &**value))
            .filter(|(key, meta, _)| !meta.kind.is_hidden() && query.wants(key))
            .collect();
        wanted.sort_unstable_by_key(|&(key, ..)| key);
        ListPage::new(query, wanted)
    }

    fn forget(&mut self, key: &[u8], meta: Meta, value_len: usize) {
        self.data_bytes -= (key.len() + value_len) as u64;
        if meta.expires_ms != 0 {
            self.deadlines.remove(&(meta.expires_ms, Box::from(key)));
        }
    }
}

impl Table for Records {
    type Key<'k> = (u16, &'k [u8]);
    type Error = EngineError;

    fn key<'k>(&self, key: &'k [u8]) -> Self::Key<'k> {
        (hash_slot(key), key)
    }

    fn get(&mut self, (slot, key): Self::Key<'_>) -> Result<Option<Record<'_>>, EngineError> {
        Ok(self
            .by_key
            .get(&(slot, Box::from(key)))
            .map(|(meta, value)| Record { meta: *meta, value }))
    }

    fn slot((slot, _): Self::Key<'_>) -> u16 {
        slot
    }

    fn bytes<'k>((_, key): Self::Key<'k>) -> &'k [u8] {
        key
    }

    fn version_max(&self) -> Result<u64, EngineError> {
        let versions = self.by_key.values().map(|(meta, _)| meta.version);
        Ok(versions.max().unwrap_or(0))
    }

    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
        Ok(self.page(query))
    }

    fn count(&self) -> u64 {
        self.by_key.values().filter(|it| !it.0.kind.is_hidden()).count() as u64
    }

    fn records(&self) -> u64 {
        self.by_key.len() as u64
    }

    fn answers(&self) -> (u64, u64) {
        let records = self.by_key.iter();
        let answers = records.filter(|(_, (meta, _))| meta.kind == Kind::Answer);
        answers.fold((0, 0), |(count, bytes), ((_, key), (_, value))| {
            (count + 1, bytes + (key.len() + value.len()) as u64)
        })
    }

    fn answer_keys(&mut self) -> Result<Vec<Box<[u8]>>, EngineError> {
        let answers = self.by_key.iter().filter(|it| it.1.0.kind == Kind::Answer);
        Ok(answers.map(|((_, key), _)| key.clone()).collect())
    }

    fn put(
        &mut self,
        (slot, key): Self::Key<'_>,
        meta: Meta,
        value: &[u8],
    ) -> Result<(), EngineError> {
        let old = self.by_key.insert((slot, Box::from(key)), (meta, Box::from(value)));
        if let Some((meta, value)) = old {
            self.forget(key, meta, value.len());
        }
        self.data_bytes += (key.len() + value.len()) as u64;
        if meta.expires_ms != 0 {
            self.deadlines.insert((meta.expires_ms, Box::from(key)));
        }
        Ok(())
    }

    fn overwrite(
        &mut self,
        key: Self::Key<'_>,
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, EngineError> {
        let version = match self.get(key)? {
            Some(record) => record.meta.version + 1,
            None => first(),
        };
        let meta = Meta { kind: Kind::String, version, expires_ms: 0 };
        self.put(key, meta, value)?;
        Ok(version)
    }

    fn remove(&mut self, (slot, key): Self::Key<'_>) -> Result<Option<u64>, EngineError> {
        let old = self.by_key.remove(&(slot, Box::from(key)));
        if let Some((meta, value)) = &old {
            self.forget(key, *meta, value.len());
        }
        Ok(old.map(|(meta, _)| meta.version))
    }

    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, EngineError> {
        let keys = self.by_key.keys().filter(|(slot, _)| slots.contains(*slot));
        let keys: Vec<_> = keys.take(count_max).cloned().collect();
        for (slot, key) in &keys {
            self.remove((*slot, key))?;
        }
        Ok(keys.len())
    }

    fn clear(&mut self) -> Result<(), EngineError> {
        *self = Self::default();
        Ok(())
    }

    fn first_due(&mut self, now_ms: u64) -> Result<Option<Box<[u8]>>, EngineError> {
        let due = self.deadlines.first().filter(|it| it.0 <= now_ms);
        Ok(due.map(|(_, key)| key.clone()))
    }

    fn due_keys(&mut self, now_ms: u64, count_max: usize) -> Result<Vec<Box<[u8]>>, Self::Error> {
        let due = self.deadlines.iter().take_while(|it| it.0 <= now_ms);
        Ok(due.take(count_max).map(|(_, key)| key.clone()).collect())
    }

    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, EngineError> {
        for count in 0..count_max {
            match self.deadlines.first() {
                Some((deadline, _)) if *deadline <= now_ms => {}
                _ => return Ok(count),
            }
            let (_, key) = self.deadlines.pop_first().expect("the first was just seen");
            let key = self.key(&key);
            if let Some(version) = self.remove(key)? {
                removed(key.1, key.0, version);
            }
        }
        Ok(count_max)
    }
}

/// A view of a [`MemoryEngine`].
#[derive(Debug)]
pub(crate) struct MemoryView<'a> {
    state: RwLockReadGuard<'a, State>,
}

impl MemoryView<'_> {
    pub(crate) fn is_restoring(&self) -> bool {
        self.state.machine.is_restoring()
    }

    pub(crate) fn user_bytes(&self, excluded: &SlotSet) -> u64 {
        let records = self.state.records.by_key.iter().filter(|it| it.1.0.kind != Kind::Answer);
        let records = records.filter(|((slot, _), _)| !excluded.contains(*slot));
        records.map(|((_, key), (_, value))| (key.len() + value.len()) as u64).sum()
    }

    pub(crate) fn count_expiring(&self) -> kv_core::database::Counts {
        let records = self.state.records.by_key.iter();
        let expiring = records.filter(|(_, (it, _))| it.expires_ms != 0 && !it.kind.is_hidden());
        kv_core::database::count(expiring.map(|((_, key), _)| &**key))
    }

    pub(crate) fn applied(&self) -> LogIndex {
        self.state.applied
    }

    pub(crate) fn machine(&self) -> &StateMachine {
        &self.state.machine
    }

    pub(crate) fn len(&self) -> u64 {
        self.state.records.count()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        Ok(self.find_any(key)?.filter(|it| it.is_visible(key, self.machine())))
    }

    pub(crate) fn earliest_deadline(&self) -> Option<u64> {
        self.state.records.deadlines.first().map(|it| it.0)
    }

    pub(crate) fn scan(
        &self,
        cursor: u64,
        count: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> ScanPage {
        let mut page = ScanPage::default();
        let mut at = Position::from_cursor(cursor);
        let mut left = count.max(1);
        while let Some(position) = at {
            let keys = self
                .slot(position.slot)
                .map(|key| (order_of(hash_key(key)), key))
                .filter(|&(order, _)| order >= position.order)
                .collect();
            let (step, next) = take_step(keys, left);
            left = left.saturating_sub(step.len());
            let passing = step.into_iter().filter(|key| filter(key));
            page.keys.extend(passing.map(Bytes::copy_from_slice));
            at = match next {
                Some(order) => Some(Position { order, ..position }),
                None => position.next_slot(),
            };
            if left == 0 {
                break;
            }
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
        let mut exported = Exported::default();
        let mut at = Some(from.position);
        while let Some(position) = at.filter(|_| exported.records.len() < bytes_max) {
            if !slots.contains(position.slot) {
                at = position.next_slot();
                continue;
            }
            let from = (position.slot, Box::from(&[][..]));
            let records = self.state.records.by_key.range(from..);
            let keys = records.take_while(|((slot, _), _)| *slot == position.slot);
            let keys = keys.map(|((_, key), _)| (order_of(hash_key(key)), Cow::Borrowed(&**key)));
            let keys = keys.filter(|(order, _)| *order >= position.order).collect();
            let rest = exported.fill(keys, bytes_max, |key| self.find_any(key))?;
            at = match rest {
                Some(order) => Some(Position { order, ..position }),
                None => position.next_slot(),
            };
        }
        exported.next = at.map(Bookmark::from);
        Ok(exported)
    }

    /// The record of a key, even if it is hidden.
    #[expect(clippy::unnecessary_wraps, reason = "the same signature as the other engine's")]
    pub(crate) fn find_any(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        let key = (hash_slot(key), Box::from(key));
        let found = self.state.records.by_key.get(&key);
        Ok(found.map(|(meta, value)| Found { meta: *meta, value: Cow::Borrowed(&**value) }))
    }

    #[expect(clippy::unnecessary_wraps, reason = "the same signature as the other engine's")]
    pub(crate) fn keys(
        &self,
        count_max: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Bytes>, EngineError> {
        let records = self.state.records.by_key.iter();
        let users = records.filter(|(_, (meta, _))| !meta.kind.is_hidden());
        let keys = users.map(|((_, key), _)| key);
        let passing = keys.filter(|key| filter(key)).take(count_max);
        Ok(passing.map(|key| Bytes::copy_from_slice(key)).collect())
    }

    #[expect(clippy::unnecessary_wraps, reason = "the same signature as the other engine's")]
    pub(crate) fn list(&self, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
        Ok(self.state.records.page(query))
    }

    #[expect(clippy::unnecessary_wraps, reason = "the same signature as the other engine's")]
    pub(crate) fn keys_in_slot(
        &self,
        slot: u16,
        count_max: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Bytes>, EngineError> {
        Ok(self
            .slot(slot)
            .filter(|key| filter(key))
            .take(count_max)
            .map(Bytes::copy_from_slice)
            .collect())
    }

    pub(crate) fn count_in_slot(&self, slot: u16) -> u64 {
        self.slot(slot).count() as u64
    }

    fn slot(&self, slot: u16) -> impl Iterator<Item = &[u8]> {
        let from = (slot, Box::from(&[][..]));
        self.state
            .records
            .by_key
            .range(from..)
            .take_while(move |((at, _), _)| *at == slot)
            .filter(|(_, (meta, _))| !meta.kind.is_hidden())
            .map(|((_, key), _)| &**key)
    }
}
