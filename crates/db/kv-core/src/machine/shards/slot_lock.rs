//! Slot locks: how a cross-shard transaction reads or clears the whole keyspace.
//!
//! A prepared part may lock a set of slots instead of single keys. While it does, commands on
//! those slots are refused and the slots cannot be frozen for migration. The lock is registered
//! at once and granted when the key locks in its slots have drained, so a stream of small
//! transactions cannot starve it.

use bytes::BytesMut;

use super::{CLEAR_CHUNK, Shards};
use crate::command::{Command, ShardRead};
use crate::database::Counts;
use crate::effects::Effect;
use crate::limits::{PART_NAME_BYTES_MAX, REQUEST_NAME_BYTES_MAX};
use crate::listing::{ListPage, ListQuery};
use crate::machine::StateMachine;
use crate::once::name_in;
use crate::reply::{Reply, ReplyError};
use crate::reply_pins::ReplyPins;
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::table::{KeyRange, Patch, Record, Table, Uncached};
use crate::transaction::Transaction;
use crate::value::{Kind, Meta};
use crate::wire::{DecodeError, put_number, put_string, take_number, take_string};

/// The slots that a prepared part has locked.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct SlotLock {
    /// Never empty.
    pub(super) slots: SlotSet,
    /// The transaction's idempotency key, whose saved reply survives a `Clear`; may be empty.
    pub(super) request: Box<[u8]>,
}

impl Shards {
    pub(in crate::machine) fn has_slot_locks(&self) -> bool {
        !self.slot_locks.is_empty()
    }

    pub(super) fn has_locks(&self) -> bool {
        !self.keys.is_empty() || self.has_slot_locks() || self.stage.is_some()
    }

    pub(in crate::machine) fn has_prepared_matching(&self) -> bool {
        self.slot_locks.keys().filter_map(|id| self.prepared(id)).any(|it| it.matches_keys())
    }

    pub(super) fn is_locked(&self, slot: u16) -> bool {
        self.slot_locks.values().any(|it| it.slots.contains(slot))
    }

    /// Whether a key's only lock is a slot lock that was taken at or after a time.
    pub(in crate::machine) fn was_locked_after(&self, key: &[u8], time_ms: u64) -> bool {
        let slot = hash_slot(key);
        let lock = self.slot_locks.iter().find(|it| it.1.slots.contains(slot));
        let part = lock.and_then(|(id, _)| self.parts.get(id));
        !self.keys.contains(key)
            && !self.is_staged_key(key)
            && part.is_some_and(|it| it.since_ms >= time_ms)
    }

    pub(super) fn is_any_locked(&self, slots: &SlotSet) -> bool {
        let mut locks = self.slot_locks.values();
        locks.any(|it| !it.slots.is_disjoint(slots))
    }

    /// Whether a key in `slots` that starts with `prefix` has a key lock.
    pub(super) fn has_key_lock(&self, slots: &SlotSet, prefix: &[u8]) -> bool {
        let keys = self.keys.range(Box::from(prefix)..);
        let mut keys = keys.take_while(|key| key.starts_with(prefix));
        keys.any(|key| slots.contains(hash_slot(key)))
    }

    pub(in crate::machine) fn encode_slot_locks(&self, buf: &mut BytesMut) {
        put_number(buf, self.slot_locks.len() as u64);
        for (id, lock) in &self.slot_locks {
            put_string(buf, id);
            lock.slots.encode(buf);
            put_string(buf, &lock.request);
        }
    }

    pub(in crate::machine) fn decode_slot_locks(
        &mut self,
        input: &mut &[u8],
    ) -> Result<(), DecodeError> {
        for _ in 0..take_number(input, "slot locks")? {
            let id = take_string(input, "a transaction id", PART_NAME_BYTES_MAX)?;
            let slots = SlotSet::decode(input)?;
            let request = take_string(input, "an idempotency key", REQUEST_NAME_BYTES_MAX)?;
            if !self.parts.contains_key(id) {
                let what = "transaction of a slot lock";
                return Err(DecodeError::Unknown { what, value: 0 });
            }
            let request = request.into();
            self.slot_locks.insert(id.into(), SlotLock { slots, request });
        }
        // The parts were decoded first, and locked all of their keys one by one.
        (self.keys, self.read_keys, self.bytes) = Default::default();
        for (id, held) in core::mem::take(&mut self.parts) {
            let lock = self.slot_locks.remove(&id);
            self.keep(&id, held.clone(), &held.transaction(), lock);
        }
        Ok(())
    }
}

impl StateMachine {
    /// Whether a `Clear` beside migrating slots runs as under a lock of the served ones, where it
    /// keeps the saved replies and can be lazy.
    pub(super) fn clears_under_lock(&self, shards: &Shards) -> bool {
        self.allowance.rules.keeps_replies_at_flush()
            && !shards.has_locks()
            && !shards.in_flight.is_empty()
    }

    pub(super) fn clear_under_lock<T: Table>(
        &mut self,
        table: &mut T,
        slots: SlotSet,
    ) -> Result<Reply, T::Error> {
        let clear = Transaction { then: vec![Command::Clear], ..Transaction::default() };
        SlotLock { slots, request: Box::default() }.run(self, table, &clear).map(|_| Reply::Ok)
    }

    /// The slots outside `slots` that may have records here: served ones, and migrating ones.
    pub(crate) fn foreign_slots(&self, slots: &SlotSet) -> SlotSet {
        let mut foreign = self.slots().cloned().unwrap_or_else(SlotSet::all);
        for participation in self.shards.iter().flat_map(|it| it.in_flight.values()) {
            foreign.add(&participation.slots);
        }
        foreign.remove(slots);
        foreign
    }

    /// Checks that a read may run. Under the reader's own locks, returns when they were taken.
    pub(crate) fn admit_read(&self, read: &ShardRead<'_>) -> Result<Option<u64>, ReplyError> {
        if self.sealed_restore().is_some() {
            return Err(ReplyError::Elsewhere);
        }
        let shards = self.shards.as_deref();
        if !read.holder.is_empty() {
            let held = shards.and_then(|it| it.parts.get(read.holder));
            return held.map(|it| Some(it.since_ms)).ok_or(ReplyError::Held);
        }
        let Some(shards) = shards else {
            return Ok(None);
        };
        // After `Held`, the reader would lock all other groups while it waits for a staged part.
        if !read.slots.is_subset(&shards.here) || shards.is_staging_in(&read.slots) {
            return Err(ReplyError::Elsewhere);
        }
        if shards.is_any_locked(&read.slots) {
            return Err(ReplyError::Held);
        }
        for command in &read.reads {
            let prefix = match (command, command.first_key()) {
                (_, Some(_)) => {
                    shards.refusal(command, super::Access::View).map_or(Ok(()), Err)?;
                    continue;
                }
                (Command::List(query), _) => query.prefix,
                _ => &[],
            };
            if shards.has_key_lock(&read.slots, prefix) {
                return Err(ReplyError::Held);
            }
        }
        Ok(None)
    }
}

/// A table whose keyspace-wide operations cover only the locked slots.
pub(super) struct Scoped<'t, T> {
    pub(super) table: &'t mut T,
    pub(super) lock: &'t SlotLock,
    /// See [`StateMachine::foreign_slots`].
    pub(super) foreign: SlotSet,
    /// The number of keys in those slots, which the transaction does not change.
    pub(super) foreign_keys: u64,
}

impl<T: Table> Table for Scoped<'_, T> {
    type Key<'k> = T::Key<'k>;
    type Error = T::Error;

    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, Self::Error> {
        ListPage::excluding(query, &self.foreign, |query| self.table.list(query))
    }

    fn list_unexpired(
        &mut self,
        query: &ListQuery<'_>,
        now_ms: u64,
    ) -> Result<ListPage, Self::Error> {
        ListPage::excluding(query, &self.foreign, |query| self.table.list_unexpired(query, now_ms))
    }

    fn count(&self) -> u64 {
        self.table.count().saturating_sub(self.foreign_keys)
    }

    fn scope(&self) -> SlotSet {
        self.lock.slots.clone()
    }

    fn first_keys(
        &mut self,
        range: &KeyRange<'_>,
        count_max: usize,
    ) -> Result<Vec<Box<[u8]>>, Self::Error> {
        self.table.first_keys(range, count_max)
    }

    fn count_databases(&mut self, excluded: &SlotSet) -> Result<Counts, Self::Error> {
        let mut excluded = excluded.clone();
        excluded.add(&self.foreign);
        self.table.count_databases(&excluded)
    }

    fn clears_at_once(&self) -> bool {
        self.foreign.is_empty()
    }

    fn answer_keys(&mut self) -> Result<Vec<Box<[u8]>>, Self::Error> {
        let mut keys = self.table.answer_keys()?;
        keys.retain(|key| !self.foreign.contains(T::slot(self.table.key(key))));
        Ok(keys)
    }

    /// Keeps the records of two-phase commit: without its decision, a participant that has not
    /// finished yet would abort a transaction that others have committed.
    fn clear(&mut self) -> Result<(), Self::Error> {
        let mut kept = Vec::new();
        for key in self.table.answer_keys()? {
            let name = name_in(&key).unwrap_or_default();
            let stays = super::parts::is_protocol_record(name) || *name == *self.lock.request;
            let located = self.table.key(&key);
            if stays
                && !self.foreign.contains(T::slot(located))
                && let Some(record) = self.table.get(located)?
                && record.meta.kind == Kind::Answer
            {
                let (meta, value) = (record.meta, record.value.to_vec());
                kept.push((key.clone(), meta, value));
            }
        }
        if self.foreign.is_empty() {
            self.table.clear()?;
        } else {
            while self.table.remove_slots(&self.lock.slots, CLEAR_CHUNK)? == CLEAR_CHUNK {}
        }
        for (key, meta, value) in kept {
            self.table.put(self.table.key(&key), meta, &value)?;
        }
        Ok(())
    }

    fn patch(&mut self, key: Self::Key<'_>, meta: Meta, patch: Patch<'_>) -> Result<(), T::Error> {
        self.table.patch(key, meta, patch)
    }

    fn key<'k>(&self, key: &'k [u8]) -> Self::Key<'k> {
        self.table.key(key)
    }

    fn slot(key: Self::Key<'_>) -> u16 {
        T::slot(key)
    }

    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8] {
        T::bytes(key)
    }

    fn version_max(&self) -> Result<u64, Self::Error> {
        self.table.version_max()
    }

    fn get(&mut self, key: Self::Key<'_>) -> Result<Option<Record<'_>>, Self::Error> {
        self.table.get(key)
    }

    fn get_uncached(&mut self, key: Self::Key<'_>) -> Result<Uncached<'_>, Self::Error> {
        self.table.get_uncached(key)
    }

    fn records(&self) -> u64 {
        self.table.records()
    }

    fn answers(&self) -> (u64, u64) {
        self.table.answers()
    }

    fn put(&mut self, key: Self::Key<'_>, meta: Meta, value: &[u8]) -> Result<(), Self::Error> {
        self.table.put(key, meta, value)
    }

    fn overwrite(
        &mut self,
        key: Self::Key<'_>,
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, Self::Error> {
        self.table.overwrite(key, value, first)
    }

    fn remove(&mut self, key: Self::Key<'_>) -> Result<Option<u64>, Self::Error> {
        self.table.remove(key)
    }

    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, Self::Error> {
        self.table.remove_slots(slots, count_max)
    }

    #[inline]
    fn has_pages(&self) -> bool {
        self.table.has_pages()
    }

    #[inline]
    fn reply_pins(&self) -> Option<&dyn ReplyPins> {
        self.table.reply_pins()
    }

    fn report_divergence(&self, key: &[u8], date_ms: u64) {
        self.table.report_divergence(key, date_ms);
    }

    fn id_salt(&self) -> u64 {
        self.table.id_salt()
    }

    fn due_keys(&mut self, now_ms: u64, count_max: usize) -> Result<Vec<Box<[u8]>>, Self::Error> {
        self.table.due_keys(now_ms, count_max)
    }

    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, Self::Error> {
        self.table.expire(now_ms, count_max, removed)
    }

    fn emit(&mut self, effect: Effect<'_>) {
        self.table.emit(effect);
    }
}
