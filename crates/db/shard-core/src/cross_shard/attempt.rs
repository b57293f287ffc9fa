//! One attempt at a two-phase commit.
//!
//! After the prepare round, a *parallel commit* asks every group to record the decision and apply
//! it, in one step. Where that is not possible, one slot records the decision first.
//!
//! Between the decision and the end, an idempotent request has a provisional saved reply that
//! tells a retry where to collect the real one:
//!
//! ```text
//! the reply `AnswerNotKept` | decision u8, plus 128 if parallel | the attempt, 16 bytes
//!     | slot u16, group u64 ..
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv_core::limits::{ANSWER_KEPT_BYTES_MAX, BATCH_BYTES_MAX};
use kv_core::overlay::CONFLICT;
use kv_core::pinned::Handle;
use kv_core::shards::{Decision, Part, PartStep, parallel_id};
use kv_core::{Batch, Command, Reply, ReplyError, hash_slot};
use stdx::GroupId;

use super::locks::{Abort, Locks, Policy, Prepare};
use super::shares::{Layout, Placement, Share, Shares, merge_replies, split};
use super::{
    Coordinator, KEPT_MS, RETRY, Request, Shape, ask_slot, ask_until, batch_of, check_fence,
    is_moving, resolve,
};
use crate::join::join_all;

const NOT_KEPT: Reply = Reply::Error(ReplyError::AnswerNotKept);

/// Added to the decision in the provisional reply of a parallel commit.
const PARALLEL: u8 = 128;

/// The saved reply of a part is freed if it has this many bytes. A shorter one takes little more
/// space than the record that must stay in any case.
const FREED_BYTES_MIN: usize = 512;

/// Why nothing ran, and how the next attempt must differ.
pub(super) enum Restart {
    /// It met reserved or contended keys, and needs reservations of its own.
    WithReservations,
    /// It must take its locks in order.
    InOrder,
    /// A part and its intent exceed one entry, so the commit cannot be parallel.
    WithOneDecider,
}

pub(super) struct Attempt<'a, C> {
    coordinator: &'a C,
    request: &'a Request<'a>,
    unique: [u8; 16],
    id: Vec<u8>,
    layout: Layout,
    shares: Shares<'a>,
    /// The slot of the first key. It has the saved reply, and a decision record.
    decider: u16,
    is_parallel: bool,
}

impl<'a, C: Coordinator> Attempt<'a, C> {
    /// `None` if the request cannot be split.
    pub(super) fn new(
        coordinator: &'a C,
        request: &'a Request<'a>,
        unique: [u8; 16],
        placement: Placement,
        may_be_parallel: bool,
    ) -> Option<Self> {
        let shares = split(&request.transaction, &placement)?;
        let decider = request.transaction.first_key().map_or(0, hash_slot);
        let slots: Vec<_> = shares.values().map(Share::slot).collect();
        let is_parallel = may_be_parallel
            && slots.len() <= coordinator.parallel_parts_max()
            && slots.contains(&decider)
            && shares.values().all(Share::locks_its_slot);
        Some(Self {
            coordinator,
            request,
            unique,
            id: match is_parallel {
                true => parallel_id(unique, &slots),
                false => unique.to_vec(),
            },
            layout: placement.layout,
            shares,
            decider,
            is_parallel,
        })
    }

    pub(super) async fn run(&self, policy: Policy) -> Result<Result<Reply, C::Error>, Restart> {
        let mut locks = Locks::new(self.coordinator, &self.id, policy);
        let prepares = self.prepares(&locks);
        let is_too_large = |it: &Prepare| it.batch.bytes().len() > BATCH_BYTES_MAX;
        if self.is_parallel && prepares.iter().any(is_too_large) {
            return Err(Restart::WithOneDecider);
        }
        let abort = match self.prepare(&mut locks, prepares).await {
            Ok(wanted) if self.is_parallel => return Ok(self.commit(locks, wanted).await),
            Ok(wanted) => return Ok(self.decide_and_finish(locks, wanted).await),
            Err(abort) => abort,
        };
        let (is_out_of_order, is_contended) = (locks.is_out_of_order, locks.is_contended);
        locks.release().await;
        if is_out_of_order {
            return Err(Restart::InOrder);
        }
        if is_contended || (abort == Ok(CONFLICT) && !self.request.is_optimistic()) {
            return Err(Restart::WithReservations);
        }
        Ok(self.refuse(abort).await)
    }

    /// The second round of a parallel commit.
    async fn commit(&self, mut locks: Locks<'_, C>, wanted: Decision) -> Result<Reply, C::Error> {
        if let Some(answer) = locks.earlier.take() {
            locks.release().await;
            return self.repeat(answer).await;
        }
        let asked = self.shares.iter().map(|(group, share)| async move {
            let step = PartStep::Commit { slot: share.slot(), decision: wanted, keep_ms: KEPT_MS };
            let batch = batch_of(&self.id, step);
            ask_until(self.coordinator, |_| *group, &batch, |_| true).await
        });
        let outcomes = join_all(asked.collect()).await.into_iter();
        let outcomes: Vec<_> = outcomes.collect::<Option<_>>().ok_or(C::UNKNOWN)?;
        let was_repeated = outcomes.iter().any(|(_, retries)| *retries > 0);
        let mut replies: Vec<_> = outcomes.into_iter().map(|(reply, _)| reply).collect();
        if !replies.iter().all(|it| matches!(it, Reply::Transaction(_))) {
            // A group has timed out on its locks, and is recording aborts.
            let decision = resolve(self.coordinator, &self.id, &self.deciders()).await;
            if decision.ok_or(C::UNKNOWN)? == Decision::Forget {
                return self.abandon(locks, was_repeated, None).await;
            }
            replies = self.finish(wanted).await?;
        }
        self.conclude(wanted, replies).await.ok_or(C::UNKNOWN)
    }

    /// Records the decision in one slot, and then applies it to the prepared parts.
    async fn decide_and_finish(
        &self,
        locks: Locks<'_, C>,
        wanted: Decision,
    ) -> Result<Reply, C::Error> {
        let (decided, retries) = self.decide(wanted).await.ok_or(C::UNKNOWN)?;
        let (decision, earlier) = match decided {
            Reply::Value(earlier) => (Decision::Forget, earlier),
            other => (Decision::of_reply(&other).ok_or(C::UNKNOWN)?, None),
        };
        if decision == Decision::Forget {
            return self.abandon(locks, retries > 0, earlier).await;
        }
        let replies = self.finish(decision).await?;
        self.conclude(decision, replies).await.ok_or(C::UNKNOWN)
    }

    /// Ends an attempt whose abort is recorded.
    async fn abandon(
        &self,
        locks: Locks<'_, C>,
        was_repeated: bool,
        earlier: Option<Bytes>,
    ) -> Result<Reply, C::Error> {
        locks.release().await;
        // Otherwise a copy of the proposal may be in flight, and must find the abort recorded.
        if !was_repeated {
            self.clean_up(None).await;
        }
        match earlier {
            Some(answer) => self.repeat(answer).await,
            None => Ok(RETRY),
        }
    }

    /// The slots that store a decision record.
    fn deciders(&self) -> Vec<u16> {
        match self.is_parallel {
            true => self.shares.values().map(Share::slot).collect(),
            false => vec![self.decider],
        }
    }

    fn prepares(&self, locks: &Locks<'_, C>) -> Vec<Prepare> {
        let request = self.request.name.map_or(&[][..], |name| name.bytes);
        let intent = self.request.name.filter(|_| self.is_parallel).map(|name| {
            let otherwise = match self.may_run_otherwise() {
                true => self.first_answer(Decision::Otherwise),
                false => NOT_KEPT.encoded(),
            };
            (name, [self.first_answer(Decision::Then), otherwise])
        });
        let prepares = self.shares.iter().map(|(group, share)| {
            let intent = intent.as_ref().filter(|_| share.slot() == self.decider);
            let intent = intent.map(|(name, [then, otherwise])| PartStep::Intend {
                name: *name,
                answers: [then, otherwise],
            });
            let step = share.locking(self.decider, request);
            locks.request((*group, share.slot()), step, intent)
        });
        prepares.collect()
    }

    /// Whether a compare can fail without aborting the attempt.
    fn may_run_otherwise(&self) -> bool {
        let Request { transaction, shape, .. } = self.request;
        matches!(shape, Shape::Same | Shape::Succeeded) && !transaction.compares.is_empty()
    }

    /// Takes the locks in all groups, and returns the decision to propose.
    async fn prepare(
        &self,
        locks: &mut Locks<'_, C>,
        prepares: Vec<Prepare>,
    ) -> Result<Decision, Abort<C>> {
        let holds = locks.take(&prepares).await?;
        if !holds && self.request.is_optimistic() {
            return Err(Ok(CONFLICT));
        }
        // The keys are locked, so the next holder of the lock reaches them only after the commit.
        if let Some(fence) = self.request.fence {
            check_fence(self.coordinator, fence).await?;
        }
        match holds {
            true => Ok(Decision::Then),
            false if self.may_run_otherwise() => Ok(Decision::Otherwise),
            false => Err(Ok(RETRY)),
        }
    }

    /// The outcome of an aborted attempt. A stale fencing token must not hide that the same
    /// request ran earlier.
    async fn refuse(&self, abort: Abort<C>) -> Result<Reply, C::Error> {
        let is_fenced =
            matches!(abort, Ok(Reply::Error(ReplyError::Fenced { .. } | ReplyError::UnknownToken)));
        if !is_fenced || self.request.name.is_none() {
            return abort;
        }
        let (decided, _) = self.decide(Decision::Forget).await.ok_or(C::UNKNOWN)?;
        self.clean_up(None).await;
        match decided {
            Reply::Value(Some(answer)) => self.repeat(answer).await,
            _ => abort,
        }
    }

    /// Proposes a decision. Returns the deciding slot's reply and the number of failed attempts.
    async fn decide(&self, decision: Decision) -> Option<(Reply, usize)> {
        let (slot, answer) = (self.decider, &self.first_answer(decision));
        let step = match self.request.name {
            Some(name) => PartStep::Claim { slot, decision, name, answer },
            None => PartStep::Decide { slot, decision },
        };
        let batch = batch_of(&self.id, step);
        let holder = |attempt| self.coordinator.holder(slot, attempt);
        ask_until(self.coordinator, holder, &batch, |it| !is_moving(it)).await
    }

    /// The provisional reply that is saved with the decision.
    fn first_answer(&self, decision: Decision) -> Bytes {
        if let Shape::Foreseen(reply) | Shape::Optimistic(reply) = &self.request.shape {
            let fits = reply.payload_bytes() <= ANSWER_KEPT_BYTES_MAX;
            return if fits { reply } else { &NOT_KEPT }.encoded();
        }
        // A retry could not split these the same way again.
        let mut shares = self.shares.values();
        if matches!(self.request.shape, Shape::Rewritten(_)) || !shares.all(Share::is_keyed) {
            return NOT_KEPT.encoded();
        }
        let mut answer = BytesMut::from(NOT_KEPT.encoded());
        answer.put_u8(decision as u8 | if self.is_parallel { PARALLEL } else { 0 });
        answer.put_slice(&self.unique);
        for (slot, group) in &self.layout {
            answer.put_u16_le(*slot);
            answer.put_u64_le(group.get());
        }
        answer.freeze()
    }

    /// Returns the reply of an earlier attempt, completing that attempt if necessary.
    async fn repeat(&self, mut answer: Bytes) -> Result<Reply, C::Error> {
        let reply = Reply::decode(&mut answer).map_err(|_| C::UNKNOWN)?;
        let Some((earlier, decision)) = self.earlier(&answer) else {
            return Ok(reply);
        };
        let replies = earlier.finish(decision).await?;
        Ok(earlier.conclude(decision, replies).await.unwrap_or(reply))
    }

    /// The attempt that a provisional reply refers to, if it covered the same slots: a client may
    /// reuse a token by mistake.
    fn earlier(&self, mut note: &[u8]) -> Option<(Self, Decision)> {
        let first = note.try_get_u8().ok()?;
        let (decision, is_parallel) = (Decision::from_u8(first & !PARALLEL)?, first >= PARALLEL);
        let (unique, mut places) = note.split_first_chunk()?;
        let mut layout = Layout::new();
        while let Ok(slot) = places.try_get_u16_le() {
            layout.insert(slot, GroupId::new(places.try_get_u64_le().ok()?));
        }
        if !layout.keys().eq(self.layout.keys()) {
            return None;
        }
        let placement = Placement { layout, ..Placement::default() };
        let earlier = Self::new(self.coordinator, self.request, *unique, placement, is_parallel)?;
        Some((earlier, decision))
    }

    fn finishing(&self, share: &Share<'_>, decision: Decision) -> Batch {
        let step = PartStep::Finish { slot: share.slot(), decision, keep_ms: KEPT_MS };
        batch_of(&self.id, step)
    }

    /// Applies the decision in every group, and returns their replies.
    async fn finish(&self, decision: Decision) -> Result<Vec<Reply>, C::Error> {
        let asked = self.shares.iter().map(|(group, share)| async move {
            let batch = self.finishing(share, decision);
            // The part of a group that has ended, or its saved reply, has gone with its slot.
            let asked = |attempt| match self.coordinator.known() {
                Some(known) if known.configuration.has_ended(*group) => {
                    self.coordinator.holder(share.slot(), attempt)
                }
                _ => *group,
            };
            ask_until(self.coordinator, asked, &batch, |_| true).await
        });
        let finished = join_all(asked.collect()).await.into_iter();
        finished.map(|it| Ok(it.ok_or(C::UNKNOWN)?.0)).collect()
    }

    /// The command's reply, when all of its parts have run.
    async fn conclude(&self, decision: Decision, mut replies: Vec<Reply>) -> Option<Reply> {
        for (share, reply) in self.shares.values().zip(&mut replies) {
            // The part was finished before, and its slot has moved since.
            if *reply == Reply::Nil {
                let batch = self.finishing(share, decision);
                let holder = |attempt| self.coordinator.holder(share.slot(), attempt);
                let is_there = |reply: &Reply| *reply != Reply::Nil;
                (*reply, _) = ask_until(self.coordinator, holder, &batch, is_there).await?;
            }
        }
        self.free_replies(&replies);
        let transaction = &self.request.transaction;
        let reply = merge_replies(transaction, &self.shares, replies)
            .map(|done| self.request.shape.reply(done));
        self.clean_up(reply.as_ref()).await;
        reply
    }

    /// Frees the groups' copies of large replies. Those of an idempotent request stay until they
    /// expire, because a retry at another node may be collecting them.
    fn free_replies(&self, replies: &[Reply]) {
        let parts = self.shares.values().zip(replies).filter(|_| self.request.name.is_none());
        for (share, _) in parts.filter(|(_, reply)| reply.payload_bytes() >= FREED_BYTES_MIN) {
            // A part that a late duplicate has prepared again must not run, hence the abort.
            let (slot, decision) = (share.slot(), Decision::Forget);
            let step = PartStep::Finish { slot, decision, keep_ms: 0 };
            self.coordinator.tell_later(slot, batch_of(&self.id, step));
        }
    }

    /// Deletes the decision records once every group has applied the decision. If this is lost,
    /// they expire much later.
    async fn clean_up(&self, reply: Option<&Reply>) {
        let (id, slot) = (&self.id, self.decider);
        let mut deciders = self.deciders();
        let kept =
            reply.filter(|it| it.payload_bytes() <= ANSWER_KEPT_BYTES_MAX && !Handle::is_in(it));
        let is_final = matches!(self.request.shape, Shape::Foreseen(_) | Shape::Optimistic(_));
        if let Some((name, reply)) = self.request.name.zip(kept).filter(|_| !is_final) {
            deciders.retain(|other| *other != slot);
            let (mut batch, answer) = (batch_of(id, PartStep::Forget { slot }), &reply.encoded());
            let step = PartStep::Answer { slot, name, answer };
            batch.push(&Command::Part(Box::new(Part { id, step })));
            // A token may be repeated at once and with other compares, so its final reply must be
            // saved first. A session repeats a request exactly, and can collect the reply.
            if !name.is_token() || ask_slot(self.coordinator, slot, &batch).await.is_none() {
                self.coordinator.tell(slot, batch);
            }
        }
        for slot in deciders {
            let forget = batch_of(id, PartStep::Forget { slot });
            self.coordinator.tell_later(slot, forget);
        }
    }
}
