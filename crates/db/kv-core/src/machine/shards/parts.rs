//! A participant in two-phase commit: prepares a part, records decisions, commits or aborts.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::slot_lock::{Scoped, SlotLock};
use super::stage::{STAGED, Stage};
use super::staged::StagedPart;
use super::{PREFETCHED_MAX, PreparedPart, Shards, for_each_key, for_each_unlocked_key};
use crate::codec::shards::{put_intent, take_intent};
use crate::codec::transaction::put_transaction;
use crate::command::Command;
use crate::limits::PARTS_BYTES_MAX;
use crate::machine::StateMachine;
use crate::machine::once::Answers;
use crate::once::{AnswerKey, RequestName, answer_key};
use crate::pinned::SAVED_ROOM;
use crate::reply::{Reply, ReplyError, TransactionReply};
use crate::shards::{Decision, PartStep, is_staged, reply_slot};
use crate::table::Table;
use crate::transaction::Transaction;

/// The longest retention of a decision that is never forgotten: as long as a group may be without a
/// quorum.
const DECISION_KEPT_MS: u64 = 30 * 24 * 3_600 * 1_000;

/// This group's side of one cross-shard transaction.
pub(super) struct Participant<'a, T> {
    pub(super) machine: &'a mut StateMachine,
    pub(super) table: &'a mut T,
    pub(super) id: &'a [u8],
}

impl<T: Table> Participant<'_, T> {
    pub(super) fn step(&mut self, step: &PartStep<'_>) -> Result<Reply, T::Error> {
        let (id, now_ms) = (self.id, self.machine.now_ms());
        match step {
            PartStep::Staged(step) => {
                StagedPart { machine: self.machine, table: &mut *self.table, id }.step(step)
            }
            PartStep::Hold { .. } | PartStep::Prepare { .. } if is_staged(id) => Ok(Reply::Nil),
            PartStep::Hold { decider, part } => self.hold(*decider, part, None),
            PartStep::Prepare { decider, slots, request, part } => {
                let lock = (!slots.is_empty())
                    .then(|| SlotLock { slots: slots.clone(), request: (*request).into() });
                self.hold(*decider, part, lock)
            }
            PartStep::Decide { slot, .. }
            | PartStep::Claim { slot, .. }
            | PartStep::Answer { slot, .. }
            | PartStep::Forget { slot }
                if self.machine.slots().is_some_and(|here| !here.contains(*slot)) =>
            {
                Ok(Reply::Error(ReplyError::Elsewhere))
            }
            PartStep::Decide { slot, decision } => {
                self.answers().decide(&decision_key(*slot, id), *decision)
            }
            PartStep::Claim { slot, decision, name, answer } => {
                self.answers().claim(id, (*slot, *decision), *name, answer)
            }
            PartStep::Answer { slot, name, answer } => {
                self.answers().replace_answer(*slot, *name, answer)
            }
            PartStep::Finish { slot, decision, keep_ms } => self.finish(*slot, *decision, *keep_ms),
            PartStep::Commit { slot, decision, keep_ms } => self.commit(*slot, *decision, *keep_ms),
            PartStep::Intend { name, answers } => match self.machine.slot_of_part(id) {
                Some(slot) => self.answers().intend(id, slot, *name, *answers),
                None => Ok(Reply::Nil),
            },
            PartStep::Forget { slot } => {
                let key = decision_key(*slot, id);
                let key = self.table.key(&key);
                self.table.remove(key)?;
                Ok(Reply::Ok)
            }
            PartStep::Settle { for_ms } => {
                Ok(self.machine.shards_mut().settle(id, now_ms, *for_ms))
            }
            PartStep::Stand { for_ms } => Ok(self.machine.shards_mut().stand(id, now_ms, *for_ms)),
            PartStep::Resume => Ok(self.machine.shards_mut().resume(id, now_ms)),
        }
    }

    fn hold(
        &mut self,
        decider: u16,
        part: &Transaction<'_>,
        lock: Option<SlotLock>,
    ) -> Result<Reply, T::Error> {
        let slot = reply_slot(part, lock.as_ref().map(|it| &it.slots));
        let (id, now_ms) = (self.id, self.machine.now_ms());
        let shards = self.machine.shards_mut();
        let is_held = shards.parts.contains_key(id);
        if !is_held && shards.barrier_at(now_ms).is_some() {
            return Ok(Reply::Error(ReplyError::Held));
        }
        if !is_held {
            if let Some(refusal) = shards.refusal_of_part(part, lock.as_ref()) {
                return Ok(Reply::Error(refusal));
            }
            if self.answers().known(&finished_key(slot, id), 0)?.is_some() {
                return Ok(Reply::Nil);
            }
            let mut encoded = BytesMut::new();
            put_transaction(&mut encoded, part);
            let shards = self.machine.shards_mut();
            if shards.bytes + encoded.len() > PARTS_BYTES_MAX {
                return Ok(Reply::Error(ReplyError::Held));
            }
            let held = PreparedPart {
                decider,
                slot,
                since_ms: now_ms,
                part: encoded[..].into(),
                compared: BTreeSet::new(),
            };
            shards.keep(id, held, part, lock);
        }
        let shards = self.machine.shards_mut();
        let lock = shards.slot_locks.get(id);
        if lock.is_some_and(|lock| shards.has_key_lock(&lock.slots, b"")) {
            return Ok(Reply::Error(ReplyError::Held));
        }
        let holds = self.machine.execution(self.table).vote(part)?;
        Ok(Reply::Integer(i64::from(holds)))
    }

    fn commit(&mut self, slot: u16, decision: Decision, keep_ms: u64) -> Result<Reply, T::Error> {
        // A late copy of this step must not write a record after the cleanup.
        if let Some(slot) = self.machine.slot_of_part(self.id) {
            let key = decision_key(slot, self.id);
            if self.answers().decide(&key, decision)? != Reply::Integer(decision as i64) {
                return Ok(Reply::Nil);
            }
        }
        self.finish(slot, decision, keep_ms)
    }

    fn finish(&mut self, slot: u16, decision: Decision, keep_ms: u64) -> Result<Reply, T::Error> {
        let id = self.id;
        if self.machine.slot_of_part(id).is_none() {
            let key = finished_key(slot, id);
            // The records of a frozen slot must not change.
            let is_here = self.machine.slots().is_none_or(|here| here.contains(slot));
            if keep_ms == 0 && is_here && self.machine.allowance.rules.frees_saved_replies() {
                self.answers().free_answer(&key)?;
                return Ok(Reply::Nil);
            }
            let known = self.answers().known(&key, 0)?;
            return Ok(known.unwrap_or(Reply::Nil));
        }
        let staged = StagedPart { machine: self.machine, table: &mut *self.table, id };
        if let Some(left) = staged.finish(decision)? {
            return Ok(left);
        }
        let (held, lock) = self.machine.shards_mut().let_go(id).expect("it was just seen");
        // The intent is removed first and fulfilled last, because the part may clear its slot.
        let intent = self.answers().remove_intent(id, held.slot)?;
        if decision == Decision::Forget {
            return Ok(Reply::Nil);
        }
        let part = held.transaction();
        let commands = match decision {
            Decision::Then => part.then,
            _ => part.otherwise,
        };
        let run = Transaction { then: commands, ..Transaction::default() };
        let mut keys = Vec::new();
        for_each_key(&run, |key| {
            keys.extend((keys.len() < PREFETCHED_MAX).then(|| self.table.key(key)));
        });
        self.table.prefetch(&keys);
        // Every replica saves the reply.
        self.machine.allowance.reply.saved_room = Some(SAVED_ROOM);
        let mut reply = match &lock {
            Some(lock) => lock.run(self.machine, self.table, &run)?,
            None => self.machine.execution(self.table).transaction(&run)?,
        };
        if let Reply::Transaction(done) = &mut reply {
            let replies = core::mem::take(&mut done.replies);
            let succeeded = decision == Decision::Then;
            **done = TransactionReply { succeeded, replies };
        }
        if let Some(intent) = intent {
            self.answers().fulfil(held.slot, &intent, decision)?;
        }
        let key = finished_key(held.slot, id);
        let saved = self.machine.allowance.reply.saved(&reply);
        self.answers().keep_answer(&key, 0, saved, keep_ms)?;
        Ok(reply)
    }

    fn answers(&mut self) -> Answers<'_, T> {
        let (now_ms, rules) = (self.machine.now_ms(), self.machine.allowance.rules);
        Answers { table: self.table, now_ms, rules }
    }
}

impl StateMachine {
    /// The slot of a prepared part. Its locks keep that slot in this group.
    pub(super) fn slot_of_part(&self, id: &[u8]) -> Option<u16> {
        Some(self.shards.as_ref()?.parts.get(id)?.slot)
    }
}

impl SlotLock {
    /// Runs a transaction whose keyspace-wide commands cover the locked slots.
    pub(super) fn run<T: Table>(
        &self,
        machine: &mut StateMachine,
        table: &mut T,
        transaction: &Transaction<'_>,
    ) -> Result<Reply, T::Error> {
        let foreign = machine.foreign_slots(&self.slots);
        let counts = !foreign.is_empty() && transaction.then.contains(&Command::Count);
        let foreign_keys = if counts { table.count_slots(&foreign)? } else { 0 };
        if let Some(versions) = &mut machine.versions {
            // `Clear` raises all floors to the peak, and migrated slots bring higher ones.
            versions.reached(versions.highest());
        }
        let mut scoped = Scoped { table, lock: self, foreign, foreign_keys };
        machine.execution(&mut scoped).transaction(transaction)
    }
}

impl Shards {
    /// Why a part cannot take its locks now. The locks of a staged part last long, so they give
    /// `Elsewhere`: the coordinator then releases its locks in other groups before it retries.
    fn refusal_of_part(
        &self,
        part: &Transaction<'_>,
        lock: Option<&SlotLock>,
    ) -> Option<ReplyError> {
        let mut refusal = match lock {
            Some(lock) if !lock.slots.is_subset(&self.here) => Some(ReplyError::Elsewhere),
            Some(lock) if self.is_staging_in(&lock.slots) => Some(ReplyError::Elsewhere),
            Some(lock) if self.is_any_locked(&lock.slots) => Some(ReplyError::Held),
            _ => None,
        };
        for_each_unlocked_key(part, lock, |key| {
            let is_waiting =
                |it: &Stage| it.locks.contains(key) || self.slot_locks.contains_key(&it.id);
            let staged =
                self.stage.as_deref().is_some_and(is_waiting).then_some(ReplyError::Elsewhere);
            refusal = staged.or(refusal).or_else(|| self.refusal_of(key));
        });
        refusal
    }
}

impl<T: Table> Answers<'_, T> {
    fn decide(&mut self, key: &[u8], decision: Decision) -> Result<Reply, T::Error> {
        if let Some(decided) = self.known(key, 0)? {
            return Ok(decided);
        }
        let reply = Reply::Integer(decision as i64);
        self.keep_answer(key, 0, &reply, DECISION_KEPT_MS)?;
        Ok(reply)
    }

    fn claim(
        &mut self,
        id: &[u8],
        (slot, wanted): (u16, Decision),
        name: RequestName<'_>,
        answer: &[u8],
    ) -> Result<Reply, T::Error> {
        let (key, request) = (decision_key(slot, id), answer_key(slot, name.bytes));
        let runs = match self.known(&key, 0)? {
            None => wanted != Decision::Forget,
            Some(decided) if decided == Reply::Integer(Decision::Forget as i64) => false,
            // This attempt has already committed, whatever its session has done since.
            Some(decided) => return Ok(decided),
        };
        let mut earlier = self.known_encoded(&request, name.sequence)?;
        if earlier.is_none() && runs {
            if self.make_room(slot, name)? {
                self.give_answer(&request, name, answer)?;
                return self.decide(&key, wanted);
            }
            earlier = Some(Reply::Error(ReplyError::TooManyAnswers).encoded());
        }
        let forgotten = self.decide(&key, Decision::Forget)?;
        Ok(earlier.map_or(forgotten, |answer| Reply::Value(Some(answer))))
    }

    /// The part locks the request's first key, so no retry can run before the part has finished.
    fn intend(
        &mut self,
        id: &[u8],
        slot: u16,
        name: RequestName<'_>,
        answers: [&[u8]; 2],
    ) -> Result<Reply, T::Error> {
        let mut earlier = self.known_encoded(&answer_key(slot, name.bytes), name.sequence)?;
        if earlier.is_none() && !self.make_room(slot, name)? {
            earlier = Some(Reply::Error(ReplyError::TooManyAnswers).encoded());
        }
        if earlier.is_some() {
            return Ok(Reply::Value(earlier));
        }
        self.keep_encoded(&intent_key(slot, id), 0, DECISION_KEPT_MS, |kept| {
            // Every record of this kind begins with a reply.
            Reply::Nil.encode(kept);
            put_intent(kept, name, answers);
        })?;
        Ok(Reply::Ok)
    }

    fn remove_intent(&mut self, id: &[u8], slot: u16) -> Result<Option<Bytes>, T::Error> {
        let key = intent_key(slot, id);
        let Some(mut intent) = self.known_encoded(&key, 0)? else {
            return Ok(None);
        };
        self.table.remove(self.table.key(&key))?;
        Ok(Reply::decode(&mut intent).is_ok().then_some(intent))
    }

    /// Saves the reply of an intent, unless its session has sent a later request.
    fn fulfil(&mut self, slot: u16, mut intent: &[u8], decision: Decision) -> Result<(), T::Error> {
        // A client can write anything under this key, by choosing it as its token.
        let Ok((name, [then, otherwise])) = take_intent(&mut intent) else {
            return Ok(());
        };
        let request = answer_key(slot, name.bytes);
        if self.known_encoded(&request, name.sequence)?.is_some() {
            return Ok(());
        }
        let is_then = decision == Decision::Then;
        self.give_answer(&request, name, if is_then { then } else { otherwise })
    }

    fn replace_answer(
        &mut self,
        slot: u16,
        name: RequestName<'_>,
        answer: &[u8],
    ) -> Result<Reply, T::Error> {
        let request = answer_key(slot, name.bytes);
        // Any other saved reply is final, or belongs to another request.
        if self.known(&request, name.sequence)? == Some(Reply::Error(ReplyError::AnswerNotKept)) {
            self.give_answer(&request, name, answer)?;
        }
        Ok(Reply::Ok)
    }

    fn give_answer(
        &mut self,
        key: &[u8],
        name: RequestName<'_>,
        answer: &[u8],
    ) -> Result<(), T::Error> {
        self.keep_encoded(key, name.sequence, name.keep_ms, |kept| {
            kept.extend_from_slice(answer);
        })
    }
}

const DECIDED: &[u8] = b"\0decided ";
const FINISHED: &[u8] = b"\0part ";
const INTENDED: &[u8] = b"\0intent ";

fn decision_key(slot: u16, id: &[u8]) -> AnswerKey {
    answer_key(slot, &[DECIDED, id].concat())
}

fn intent_key(slot: u16, id: &[u8]) -> AnswerKey {
    answer_key(slot, &[INTENDED, id].concat())
}

pub(super) fn finished_key(slot: u16, id: &[u8]) -> AnswerKey {
    answer_key(slot, &[FINISHED, id].concat())
}

/// Whether the saved reply with this name is a decision, a chunk or the reply of a finished part.
pub(super) fn is_protocol_record(name: &[u8]) -> bool {
    name.starts_with(DECIDED) || name.starts_with(FINISHED) || name.starts_with(STAGED)
}
