//! One attempt at a command in several groups: hold, decide, finish.
//!
//! Between the decision and the end, a request with a name has an answer that says where its replies are, for whoever repeats it:
//!
//! ```text
//! the reply `AnswerNotKept` | decision u8 | the attempt, 16 bytes | slot u16, group u64 ..
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv_core::limits::ANSWER_KEPT_BYTES_MAX;
use kv_core::shards::{Decision, Part, PartStep};
use kv_core::{Batch, Command, Fence, Fenced, Reply, ReplyError, hash_slot};
use stdx::GroupId;

use super::shares::{Layout, Share, Shares, put_together, share_out};
use super::{Coordinator, KEPT_MS, Request, Shape, ask_until, batch_of, decision_of, is_moving};
use crate::configuration::HOME;

/// Nothing ran, and another attempt may succeed.
const IN_VAIN: Reply = Reply::Error(ReplyError::Held);

const NOT_KEPT: Reply = Reply::Error(ReplyError::AnswerNotKept);

/// What keeps an attempt from running, as its caller is told.
type Trouble<C> = Result<Reply, <C as Coordinator>::Error>;

pub(super) struct Attempt<'a, C> {
    coordinator: &'a C,
    request: &'a Request<'a>,
    id: [u8; 16],
    layout: Layout,
    shares: Shares<'a>,
    /// The slot that remembers the decision.
    decider: u16,
}

impl<'a, C: Coordinator> Attempt<'a, C> {
    /// `None` if the request can't be cut up.
    pub(super) fn new(
        coordinator: &'a C,
        request: &'a Request<'a>,
        id: [u8; 16],
        layout: Layout,
    ) -> Option<Self> {
        Some(Self {
            coordinator,
            request,
            id,
            shares: share_out(&request.transaction, &layout)?,
            layout,
            decider: request.transaction.first_key().map_or(0, hash_slot),
        })
    }

    pub(super) async fn run(&self) -> Result<Reply, C::Error> {
        let prepared = self.prepare().await;
        let wanted = *prepared.as_ref().unwrap_or(&Decision::Forget);
        let (decided, in_vain) = self.decide(wanted).await.ok_or(C::UNKNOWN)?;
        let (decision, earlier) = match decided {
            Reply::Value(earlier) => (Decision::Forget, earlier),
            other => (decision_of(&other).ok_or(C::UNKNOWN)?, None),
        };
        let replies = self.finish(decision).await?;
        if decision != Decision::Forget {
            return self.conclude(decision, replies).await.ok_or(C::UNKNOWN);
        }
        // Else a copy of the wish may still be on its way, and must find that it comes too late.
        if wanted == decision || in_vain == 0 {
            self.clean_up(None);
        }
        match earlier {
            Some(answer) => self.repeat(answer).await,
            None => prepared.err().unwrap_or(Ok(IN_VAIN)),
        }
    }

    /// Has all groups hold their keys, and tells what should be decided.
    async fn prepare(&self) -> Result<Decision, Trouble<C>> {
        let mut holds = true;
        for (group, share) in &self.shares {
            holds &= self.hold(*group, share).await?;
        }
        if let Some(fence) = self.request.fence {
            self.check(fence).await?;
        }
        match self.request.shape {
            _ if holds => Ok(Decision::Then),
            Shape::Foreseen(_) => Err(Ok(IN_VAIN)),
            _ => Ok(Decision::Otherwise),
        }
    }

    /// Has a group hold the keys of its part, and waits for others who hold some. Whether its compares hold.
    async fn hold(&self, group: GroupId, share: &Share<'_>) -> Result<bool, Trouble<C>> {
        let step = PartStep::Hold {
            decider: self.decider,
            part: Box::new(share.part.clone()),
        };
        let batch = batch_of(&self.id, step);
        let mut patience = self.coordinator.patience();
        loop {
            let replies = self.coordinator.ask(group, batch.clone()).await;
            let trouble = match replies.and_then(|mut it| it.pop().ok_or(C::UNKNOWN)) {
                Ok(Reply::Integer(holds)) => return Ok(holds != 0),
                trouble => trouble,
            };
            let may_pass = trouble == Ok(IN_VAIN) || trouble == Err(C::UNKNOWN);
            if !may_pass || !self.coordinator.wait(&mut patience).await {
                return Err(trouble);
            }
        }
    }

    /// Makes sure that the lock is held.
    ///
    /// The keys are held: whoever finds the lock free, or has it, behind this moment comes to them when the command is
    /// done. So it is as if the command had run now.
    async fn check(&self, fence: Fence<'_>) -> Result<(), Trouble<C>> {
        let mut batch = Batch::new();
        let command = Command::Transaction(Box::default());
        batch.push(&Command::Fenced(Box::new(Fenced { fence, command })));
        match ask_until(self.coordinator, |_| HOME, &batch, |it| !is_moving(it)).await {
            Some((Reply::Transaction(_), _)) => Ok(()),
            Some((refusal, _)) => Err(Ok(refusal)),
            None => Err(Ok(Reply::Error(ReplyError::NotReached))),
        }
    }

    /// What the deciding slot says, and how often it was asked in vain.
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

    /// The answer that a request has from its decision on.
    fn first_answer(&self, decision: Decision) -> Bytes {
        if let Shape::Foreseen(reply) = &self.request.shape {
            return reply.encoded();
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

    /// Answers as an earlier attempt did, or would have.
    async fn repeat(&self, mut answer: Bytes) -> Result<Reply, C::Error> {
        let reply = Reply::decode(&mut answer).map_err(|_| C::UNKNOWN)?;
        let Some((earlier, decision)) = self.earlier(&answer) else {
            return Ok(reply);
        };
        let replies = earlier.finish(decision).await?;
        Ok(earlier.conclude(decision, replies).await.unwrap_or(reply))
    }

    /// The attempt that an answer tells of, if that was about the same slots: a name may be used for something else by mistake.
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
        Self::new(self.coordinator, self.request, *id, layout).map(|earlier| (earlier, decision))
    }

    fn finishing(&self, share: &Share<'_>, decision: Decision) -> Batch {
        let step = PartStep::Finish {
            slot: share.slot(),
            decision,
            keep_ms: KEPT_MS,
        };
        batch_of(&self.id, step)
    }

    /// Does in every group what was decided, and tells their replies.
    async fn finish(&self, decision: Decision) -> Result<Vec<Reply>, C::Error> {
        let mut replies = Vec::with_capacity(self.shares.len());
        for (group, share) in &self.shares {
            let batch = self.finishing(share, decision);
            let finished = ask_until(self.coordinator, |_| *group, &batch, |_| true).await;
            replies.push(finished.ok_or(C::UNKNOWN)?.0);
        }
        Ok(replies)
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
        let reply = put_together(&self.shares, replies).map(|it| self.request.shape.reply(it));
        self.clean_up(reply.as_ref());
        reply
    }

    /// Everybody has done what was decided. If the deciding slot doesn't hear it, the decision goes by itself, much later.
    fn clean_up(&self, reply: Option<&Reply>) {
        let (id, slot) = (&self.id, self.decider);
        let mut batch = batch_of(id, PartStep::Forget { slot });
        let kept = reply.filter(|it| it.payload_bytes() <= ANSWER_KEPT_BYTES_MAX);
        if let Some((name, reply)) = self.request.name.zip(kept) {
            let answer = &reply.encoded();
            let step = PartStep::Answer { slot, name, answer };
            batch.push(&Command::Part(Box::new(Part { id, step })));
        }
        self.coordinator.tell(slot, batch);
    }
}
