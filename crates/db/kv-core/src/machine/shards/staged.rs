//! A participant in a staged transaction: stores chunks, and runs or drops them. See
//! [`crate::staging`].

use std::collections::BTreeSet;

use bytes::BytesMut;

use super::lock_set::LockSet;
use super::parts::finished_key;
use super::slot_lock::SlotLock;
use super::stage::{Outcome, STAGED, Stage};
use super::{PreparedPart, for_each_key};
use crate::codec::transaction::{put_transaction, take_transaction};
use crate::limits::STAGED_KEYS_MAX;
use crate::machine::StateMachine;
use crate::once::{AnswerKey, answer_key};
use crate::pinned::SAVED_ROOM;
use crate::reply::{Reply, ReplyError};
use crate::shards::{Decision, StagedStep, is_staged};
use crate::slot_set::SlotSet;
use crate::staging::StagingLimits;
use crate::table::Table;
use crate::transaction::Transaction;
use crate::value::{Kind, Meta};

/// A longer chunk takes several records, because it may exceed the longest value.
const PIECE_BYTES: usize = 4 << 20;

/// Sequence number 0 and `Nil`: every record of its kind begins with a reply.
const PIECE_HEADER: &[u8] = &[0, 2];

/// A committed piece must outlast any outage. It still needs a deadline, by which the engine finds
/// the saved replies that a flush keeps.
const PIECE_KEPT_MS: u64 = 100 * 365 * 24 * 3_600 * 1_000;

/// The chunks that one step of an abort drops. Each may have to be read from disk.
const DROPPED_MAX: u64 = 8;

/// For how long the reply of the latest chunk is saved, unless the part ends earlier.
const REPLY_KEPT_MS: u64 = 60_000;

/// The staged part of a transaction, while one of its steps is applied.
pub(super) struct StagedPart<'s, T> {
    pub(super) machine: &'s mut StateMachine,
    pub(super) table: &'s mut T,
    pub(super) id: &'s [u8],
}

impl<T: Table> StagedPart<'_, T> {
    pub(super) fn step(mut self, step: &StagedStep<'_>) -> Result<Reply, T::Error> {
        let (exists, now_ms) = (self.exists(), self.machine.now_ms());
        if exists && let Some(part) = self.machine.shards_mut().parts.get_mut(self.id) {
            // The coordinator is alive.
            part.since_ms = now_ms;
        }
        match step {
            StagedStep::Open { decider, slots, locks_slots, request } => {
                // Late duplicates must not stage a committed transaction again.
                let marker = finished_key(slots.iter().next().unwrap_or(0), self.id);
                if self.machine.execution(self.table).answers().known(&marker, 0)?.is_some() {
                    return Ok(Reply::Nil);
                }
                let request = Box::from(*request);
                let lock = locks_slots.then(|| SlotLock { slots: slots.clone(), request });
                Ok(self.open(*decider, slots, lock))
            }
            _ if !exists => Ok(Reply::Nil),
            StagedStep::Add { number, chunk } => self.add(*number, chunk),
            StagedStep::Run { number } => self.run(*number),
        }
    }

    /// Runs the next chunk, or drops some. Returns `None` once there are none, and only an empty
    /// prepared part is left to finish.
    pub(super) fn finish(mut self, decision: Decision) -> Result<Option<Reply>, T::Error> {
        if !self.exists() {
            return Ok(None);
        }
        if decision == Decision::Forget && self.stage().outcome == Outcome::Undecided {
            self.stage().abort();
            self.machine.shards_mut().slot_locks.remove(self.id);
        }
        let Stage { added, done, outcome, .. } = *self.stage();
        if outcome == Outcome::Aborted {
            for _ in done..added.min(done.saturating_add(DROPPED_MAX)) {
                self.take_chunk()?;
            }
        } else {
            self.run(done)?;
        }
        if let left @ 1.. = added.saturating_sub(self.stage().done) {
            return Ok(Some(Reply::Integer(i64::try_from(left).unwrap_or(i64::MAX))));
        }
        let key = self.key(&[]);
        self.table.remove(self.table.key(&key))?;
        self.machine.shards_mut().stage = None;
        Ok(None)
    }

    fn open(&mut self, decider: u16, slots: &SlotSet, lock: Option<SlotLock>) -> Reply {
        let Some(slot) = slots.iter().next().filter(|_| is_staged(self.id)) else {
            return Reply::Nil;
        };
        let (exists, since_ms) = (self.exists(), self.machine.now_ms());
        if !exists && !self.machine.allowance.rules.has_staging() {
            return Reply::Error(ReplyError::Elsewhere);
        }
        let (shards, locks_slots) = (self.machine.shards_mut(), lock.is_some());
        if !exists {
            if shards.stage.is_some()
                || shards.is_any_locked(slots)
                || shards.barrier_at(since_ms).is_some()
                || !slots.is_subset(&shards.here)
            {
                return Reply::Error(ReplyError::Elsewhere);
            }
            let (empty, mut encoded) = (Transaction::default(), BytesMut::new());
            put_transaction(&mut encoded, &empty);
            let (part, compared) = (encoded[..].into(), BTreeSet::new());
            let held = PreparedPart { decider, slot, since_ms, part, compared };
            shards.keep(self.id, held, &empty, lock);
            shards.stage = Some(Box::new(Stage::new(self.id, slots.clone())));
        }
        match locks_slots && shards.has_key_lock(slots, b"") {
            true => Reply::Error(ReplyError::Held),
            false => Reply::Ok,
        }
    }

    fn add(&mut self, number: u64, chunk: &Transaction<'_>) -> Result<Reply, T::Error> {
        let shards = self.machine.shards_mut();
        let stage = shards.stage.as_deref_mut();
        let stage = stage.filter(|it| it.outcome == Outcome::Undecided && number <= it.added);
        let Some(stage) = stage else {
            return Ok(Reply::Nil);
        };
        // The keys are locked even if they have a holder, so that it is their last one.
        let (held, mut is_held, mut hashes) = (&shards.keys, false, Vec::new());
        for_each_key(chunk, |key| {
            hashes.push(LockSet::hash(key));
            is_held |= held.contains(key);
        });
        stage.locks.extend(hashes);
        if stage.locks.len() > STAGED_KEYS_MAX {
            stage.abort();
            return Ok(Reply::Error(ReplyError::TooLarge));
        }
        if is_held {
            return Ok(Reply::Error(ReplyError::Held));
        }
        if number == stage.added && !chunk.then.is_empty() {
            stage.added += 1;
            let mut encoded = BytesMut::new();
            put_transaction(&mut encoded, chunk);
            let expires_ms = self.machine.now_ms().saturating_add(PIECE_KEPT_MS);
            let meta = Meta { kind: Kind::Answer, version: 0, expires_ms };
            for (nth, piece) in (0..).zip(encoded.chunks(PIECE_BYTES)) {
                let key = self.key(&[number, nth]);
                self.table.put(self.table.key(&key), meta, &[PIECE_HEADER, piece].concat())?;
            }
        }
        let holds = self.machine.execution(self.table).vote(chunk)?;
        Ok(Reply::Integer(holds.into()))
    }

    fn run(&mut self, number: u64) -> Result<Reply, T::Error> {
        let (now, saved) = (self.machine.time, self.key(&[]));
        let Stage { added, done, outcome, .. } = *self.stage();
        let time = match outcome {
            Outcome::Undecided => now,
            Outcome::Committed(time) => time,
            Outcome::Aborted => return Ok(Reply::Nil),
        };
        if done.checked_sub(1) == Some(number) {
            return Ok(self
                .machine
                .execution(self.table)
                .answers()
                .known(&saved, 0)?
                .unwrap_or(Reply::Nil));
        }
        if number != done || done >= added {
            return Ok(Reply::Nil);
        }
        self.stage().outcome = Outcome::Committed(time);
        let encoded = self.take_chunk()?;
        // It was decoded when it was added. Only a client that knew the id could replace it.
        let then = take_transaction(&mut &encoded[..]).unwrap_or_default().then;
        let chunk = Transaction { then, ..Transaction::default() };
        let lock = self.machine.shards_mut().slot_locks.get(self.id).cloned();
        self.machine.time = time;
        self.machine.allowance.reply.saved_room = Some(SAVED_ROOM);
        let reply = match &lock {
            Some(lock) => lock.run(self.machine, self.table, &chunk),
            None => self.machine.execution(self.table).transaction(&chunk),
        };
        self.machine.time = now;
        let reply = reply?;
        let kept = self.machine.allowance.reply.saved(&reply);
        self.machine.execution(self.table).answers().keep_answer(&saved, 0, kept, REPLY_KEPT_MS)?;
        Ok(reply)
    }

    /// Removes the next chunk from the table.
    fn take_chunk(&mut self) -> Result<Vec<u8>, T::Error> {
        let (number, mut encoded) = (self.stage().done, Vec::new());
        self.stage().done += 1;
        for nth in 0.. {
            let key = self.key(&[number, nth]);
            let key = self.table.key(&key);
            let Some(record) = self.table.get(key)? else {
                break;
            };
            encoded.extend_from_slice(record.value.strip_prefix(PIECE_HEADER).unwrap_or_default());
            self.table.remove(key)?;
        }
        Ok(encoded)
    }

    /// The key of a chunk's piece, given both numbers; without any, that of the saved reply.
    fn key(&self, numbers: &[u64]) -> AnswerKey {
        let mut key = answer_key(self.machine.slot_of_part(self.id).unwrap_or(0), STAGED);
        key.extend_from_slice(self.id);
        key.extend(numbers.iter().flat_map(|it| it.to_be_bytes()));
        key
    }

    fn exists(&self) -> bool {
        let stage = self.machine.shards.as_ref().and_then(|it| it.stage.as_ref());
        stage.is_some_and(|it| *it.id == *self.id)
    }

    fn stage(&mut self) -> &mut Stage {
        self.machine.shards_mut().stage.as_deref_mut().expect("the caller checked that it exists")
    }
}

/// The memory of the locks of a group's staged transaction.
#[must_use]
pub fn staged_lock_bytes(machine: &StateMachine) -> u64 {
    let stage = machine.shards.as_ref().and_then(|it| it.stage.as_ref());
    stage.map_or(0, |it| it.locks.memory_bytes() as u64)
}

/// The size of a group's staged transaction so far, if its chunks are full.
#[must_use]
pub fn staged_bytes(machine: &StateMachine) -> u64 {
    let stage = machine.shards.as_ref().and_then(|it| it.stage.as_ref());
    stage.map_or(0, |it| it.added.saturating_mul(StagingLimits::DEFAULT.chunk_bytes as u64))
}
