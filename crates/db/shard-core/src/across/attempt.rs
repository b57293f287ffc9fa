//! One attempt at a two-phase commit: prepare, decide, commit.
//!
//! Between the decision and the end, an idempotent request has a provisional saved reply that
//! tells a retry where to collect the real one:
//!
//! ```text
//! the reply `AnswerNotKept` | decision u8 | the attempt, 16 bytes | slot u16, group u64 ..
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv_core::limits::ANSWER_KEPT_BYTES_MAX;
use kv_core::overlay::CONFLICT;
use kv_core::shards::{Decision, Part, PartStep};
use kv_core::{Batch, Command, Reply, ReplyError, hash_slot};
use stdx::GroupId;

use super::locks::{Abort, Locks};
use super::shares::{Layout, Placement, Share, Shares, limit_replies, merge_replies, split};
use super::{
    Coordinator, KEPT_MS, RETRY, Request, Shape, ask_slot, ask_until, batch_of, check_fence,
    decision_of, is_moving,
};
use crate::join::join_all;

const NOT_KEPT: Reply = Reply::Error(ReplyError::AnswerNotKept);

pub(super) struct Attempt<'a, C> {
    coordinator: &'a C,
    request: &'a Request<'a>,
    id: [u8; 16],
    layout: Layout,
    shares: Shares<'a>,
    /// The slot that records the decision.
    decider: u16,
}

impl<'a, C: Coordinator> Attempt<'a, C> {
    /// `None` if the request cannot be split.
    pub(super) fn new(
        coordinator: &'a C,
        request: &'a Request<'a>,
        id: [u8; 16],
        placement: Placement,
    ) -> Option<Self> {
        Some(Self {
            coordinator,
            request,
            id,
            shares: split(&request.transaction, &placement)?,
            layout: placement.layout,
            decider: request.transaction.first_key().map_or(0, hash_slot),
        })
    }

    /// `None` if nothing ran because of reserved keys, and the same request should run again.
    pub(super) async fn run(&self, has_reservations: bool) -> Option<Result<Reply, C::Error>> {
        let mut locks = Locks::new(self.coordinator, &self.id);
        locks.has_priority = has_reservations;
        let abort = match self.prepare(&mut locks).await {
            Ok(wanted) => return Some(self.complete(locks, wanted).await),
            Err(abort) => abort,
        };
        locks.release().await;
        if abort == Ok(CONFLICT) && !self.request.is_optimistic() {
            return None;
        }
        Some(self.refuse(abort).await)
    }

    /// Decides, and applies the decision to the prepared parts.
    async fn complete(&self, locks: Locks<'_, C>, wanted: Decision) -> Result<Reply, C::Error> {
        let (decided, retries) = self.decide(wanted).await.ok_or(C::UNKNOWN)?;
        let (decision, earlier) = match decided {
            Reply::Value(earlier) => (Decision::Forget, earlier),
            other => (decision_of(&other).ok_or(C::UNKNOWN)?, None),
        };
        if decision != Decision::Forget {
            let replies = self.finish(decision).await?;
            return self.conclude(decision, replies).await.ok_or(C::UNKNOWN);
        }
        locks.release().await;
        // Otherwise a copy of the proposal may be in flight, and must find the abort recorded.
        if retries == 0 {
            self.clean_up(None).await;
        }
        match earlier {
            Some(answer) => self.repeat(answer).await,
            None => Ok(RETRY),
        }
    }

    /// Takes the locks in all groups, and returns the decision to propose.
    async fn prepare(&self, locks: &mut Locks<'_, C>) -> Result<Decision, Abort<C>> {
        let request = self.request.name.map_or(&[][..], |name| name.bytes);
        let mut holds = true;
        for (group, share) in &self.shares {
            let step = share.locking(self.decider, request);
            holds &= locks.take(*group, share.slot(), step).await?;
            if !holds && self.request.is_optimistic() {
                return Err(Ok(CONFLICT));
            }
        }
        // The keys are locked, so the next holder of the lock reaches them only after the commit.
        if let Some(fence) = self.request.fence {
            check_fence(self.coordinator, fence).await?;
        }
        match self.request.shape {
            _ if holds => Ok(Decision::Then),
            Shape::Foreseen(_) | Shape::Rewritten(_) => Err(Ok(RETRY)),
            _ => Ok(Decision::Otherwise),
        }
    }

    /// The outcome of an aborted attempt. A stale fencing token must not hide that the same
    /// request ran earlier.
    async fn refuse(&self, abort: Abort<C>) -> Result<Reply, C::Error> {
        let is_fenced = matches!(
            abort,
            Ok(Reply::Error(
                ReplyError::Fenced { .. } | ReplyError::UnknownToken
            ))
        );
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
            Some(name) => PartStep::Claim {
                slot,
                decision,
                name,
                answer,
            },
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
        answer.put_u8(decision as u8);
        answer.put_slice(&self.id);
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
        let decision = Decision::from_u8(note.try_get_u8().ok()?)?;
        let (id, mut places) = note.split_first_chunk()?;
        let mut layout = Layout::new();
        while let Ok(slot) = places.try_get_u16_le() {
            layout.insert(slot, GroupId::new(places.try_get_u64_le().ok()?));
        }
        if !layout.keys().eq(self.layout.keys()) {
            return None;
        }
        let placement = Placement {
            layout,
            ..Placement::default()
        };
        Self::new(self.coordinator, self.request, *id, placement).map(|earlier| (earlier, decision))
    }

    fn finishing(&self, share: &Share<'_>, decision: Decision) -> Batch {
        let step = PartStep::Finish {
            slot: share.slot(),
            decision,
            keep_ms: KEPT_MS,
        };
        batch_of(&self.id, step)
    }

    /// Applies the decision in every group, and returns their replies.
    async fn finish(&self, decision: Decision) -> Result<Vec<Reply>, C::Error> {
        let asked = self.shares.iter().map(|(group, share)| async move {
            let batch = self.finishing(share, decision);
            ask_until(self.coordinator, |_| *group, &batch, |_| true).await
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
        let transaction = &self.request.transaction;
        let reply = merge_replies(transaction, &self.shares, replies).map(|mut done| {
            limit_replies(transaction.branch(done.succeeded), &mut done.replies);
            self.request.shape.reply(done)
        });
        self.clean_up(reply.as_ref()).await;
        reply
    }

    /// Deletes the decision once every group has applied it. If this is lost, the decision expires
    /// much later.
    async fn clean_up(&self, reply: Option<&Reply>) {
        let (id, slot) = (&self.id, self.decider);
        let mut batch = batch_of(id, PartStep::Forget { slot });
        let kept = reply.filter(|it| it.payload_bytes() <= ANSWER_KEPT_BYTES_MAX);
        if let Some((name, reply)) = self.request.name.zip(kept) {
            let answer = &reply.encoded();
            let step = PartStep::Answer { slot, name, answer };
            batch.push(&Command::Part(Box::new(Part { id, step })));
            // A token may be repeated at once and with other compares, so its final reply must be
            // saved first. A session repeats a request exactly, and can collect the reply.
            if name.sequence == 0 && ask_slot(self.coordinator, slot, &batch).await.is_some() {
                return;
            }
        }
        self.coordinator.tell(slot, batch);
    }
}
