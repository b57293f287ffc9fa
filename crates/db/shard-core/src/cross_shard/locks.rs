//! The locks of one attempt: taken in all groups, and released if the attempt does not commit.
//!
//! An attempt waits for a lock only while it holds none in a later group, which rules out deadlock.
//! It first asks all groups at once. If that leaves it with a later lock but not an earlier one, it
//! releases all, and the next attempt asks one group after another.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::overlay::OptimisticCommand;
use kv_core::shards::{Decision, Part, PartStep};
use kv_core::{Batch, Command, Reply, ReplyError};
use stdx::GroupId;

use super::{Coordinator, RETRY, batch_of};
use crate::join::join_all;

/// The result that an aborted attempt returns to its caller.
pub(super) type Abort<C> = Result<Reply, <C as Coordinator>::Error>;

/// How an attempt takes its locks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Policy {
    /// Groups are prepared sequentially.
    pub(super) is_ordered: bool,
    /// The coordinator holds reservations, so no group refuses it because of reserved keys.
    pub(super) has_priority: bool,
    /// It needs no more locks once a compare has failed.
    pub(super) stops_at_mismatch: bool,
    /// The most backoffs for one group, if it gives up before the coordinator's deadline.
    pub(super) waits_max: Option<usize>,
    /// The same for a group that answers that the keys are locked. Reaching it sets
    /// [`Locks::is_contended`].
    pub(super) lock_waits_max: Option<usize>,
}

/// The request that prepares a part.
pub(super) struct Prepare {
    group: GroupId,
    slot: u16,
    pub(super) batch: Batch,
    /// A refused slot lock stays queued.
    may_queue: bool,
    /// The batch ends with a [`PartStep::Intend`].
    has_intent: bool,
}

/// A group's reply to a [`Prepare`].
enum Vote<C: Coordinator> {
    /// The locks are held; whether the part's compares hold.
    Granted(bool),
    /// A retry may succeed.
    Pending(Abort<C>),
    Refused(Abort<C>),
}

pub(super) struct Locks<'a, C> {
    coordinator: &'a C,
    id: &'a [u8],
    policy: Policy,
    /// The groups that granted their locks, each with the slot of its part.
    granted: Vec<(GroupId, u16)>,
    /// The slots of parts whose locks were not granted, but may be held or queued.
    doubtful: BTreeSet<u16>,
    /// Waiting could have deadlocked. The next attempt must be ordered.
    pub(super) is_out_of_order: bool,
    /// Keys stayed locked for [`Policy::lock_waits_max`] backoffs.
    pub(super) is_contended: bool,
    /// The reply that an earlier attempt saved for the request of an intent.
    pub(super) earlier: Option<Bytes>,
}

impl<'a, C: Coordinator> Locks<'a, C> {
    pub(super) const fn new(coordinator: &'a C, id: &'a [u8], policy: Policy) -> Self {
        Self {
            coordinator,
            id,
            policy,
            granted: Vec::new(),
            doubtful: BTreeSet::new(),
            is_out_of_order: false,
            is_contended: false,
            earlier: None,
        }
    }

    /// Encodes a step that takes locks, and the intent that belongs to its part.
    pub(super) fn request(
        &self,
        (group, slot): (GroupId, u16),
        step: PartStep<'_>,
        intent: Option<PartStep<'_>>,
    ) -> Prepare {
        let (may_queue, has_intent) = (matches!(step, PartStep::Prepare { .. }), intent.is_some());
        let mut batch = Batch::new();
        if self.policy.has_priority {
            batch.push(&OptimisticCommand::priority());
        }
        for step in [Some(step), intent].into_iter().flatten() {
            batch.push(&Command::Part(Box::new(Part { id: self.id, step })));
        }
        Prepare { group, slot, batch, may_queue, has_intent }
    }

    /// Prepares parts, given in the order of their groups. Returns whether all compares hold.
    pub(super) async fn take(&mut self, prepares: &[Prepare]) -> Result<bool, Abort<C>> {
        let mut votes = match self.policy.is_ordered {
            true => Vec::new(),
            false => self.ask_all(prepares).await?,
        }
        .into_iter();
        let mut holds = true;
        for (nth, prepare) in prepares.iter().enumerate() {
            let vote = votes.next();
            if matches!(vote, Some(Vote::Pending(_))) && self.may_hold_any(&prepares[nth + 1..]) {
                self.is_out_of_order = true;
                return Err(Ok(RETRY));
            }
            holds &= self.wait_for(prepare, vote).await?;
            if !holds && self.policy.stops_at_mismatch {
                break;
            }
        }
        Ok(holds)
    }

    async fn ask_all(&mut self, prepares: &[Prepare]) -> Result<Vec<Vote<C>>, Abort<C>> {
        let coordinator = self.coordinator;
        let asked = prepares.iter();
        let asked = asked.map(|it| coordinator.ask(it.group, it.batch.clone()));
        let outcomes = prepares.iter().zip(join_all(asked.collect()).await);
        // Record all votes before a refusal ends the attempt, so that all locks are released.
        let votes: Vec<_> = outcomes.map(|(it, replies)| self.note(it, replies)).collect();
        let votes = votes.into_iter().map(|vote| match vote {
            Vote::Refused(abort) => Err(abort),
            vote => Ok(vote),
        });
        votes.collect()
    }

    /// Asks a group until it grants its locks. `vote` is its last reply, if it was asked before.
    async fn wait_for(
        &mut self,
        prepare: &Prepare,
        mut vote: Option<Vote<C>>,
    ) -> Result<bool, Abort<C>> {
        let (mut backoff, mut waits) = (self.coordinator.patience(), 0);
        loop {
            match vote {
                None => {}
                Some(Vote::Granted(holds)) => return Ok(holds),
                Some(Vote::Refused(abort)) => return Err(abort),
                Some(Vote::Pending(abort)) => {
                    let is_over = |max: Option<usize>| max.is_some_and(|max| waits >= max);
                    self.is_contended = abort == Ok(RETRY) && is_over(self.policy.lock_waits_max);
                    let may_wait = !self.is_contended && !is_over(self.policy.waits_max);
                    if !may_wait || !self.coordinator.wait(&mut backoff).await {
                        return Err(abort);
                    }
                    waits += 1;
                }
            }
            let replies = (self.coordinator.ask(prepare.group, prepare.batch.clone())).await;
            vote = Some(self.note(prepare, replies));
        }
    }

    /// Records which locks this attempt holds after a reply.
    fn note(&mut self, prepare: &Prepare, replies: Result<Vec<Reply>, C::Error>) -> Vote<C> {
        let mut intent = None;
        let reply = replies.and_then(|mut replies| {
            intent = replies.pop_if(|_| prepare.has_intent);
            replies.pop().ok_or(C::UNKNOWN)
        });
        match reply {
            Ok(Reply::Integer(holds)) => {
                self.granted.push((prepare.group, prepare.slot));
                self.doubtful.remove(&prepare.slot);
                if let Some(Reply::Value(earlier)) = intent {
                    self.earlier = earlier;
                }
                Vote::Granted(holds != 0)
            }
            Ok(reply) if reply == RETRY => {
                if prepare.may_queue {
                    self.doubtful.insert(prepare.slot);
                }
                Vote::Pending(Ok(RETRY))
            }
            Err(error) if error == C::UNKNOWN => {
                self.doubtful.insert(prepare.slot);
                // Without a decision to commit, a part never runs, whatever became of its locks.
                Vote::Pending(Ok(Reply::Error(ReplyError::NotReached)))
            }
            abort => Vote::Refused(abort),
        }
    }

    fn may_hold_any(&self, prepares: &[Prepare]) -> bool {
        prepares.iter().any(|it| {
            self.doubtful.contains(&it.slot) || self.granted.contains(&(it.group, it.slot))
        })
    }

    /// Aborts all parts. This needs no decision record as long as no commit was proposed
    /// (presumed abort), so it works while the deciding group is down.
    pub(super) async fn release(self) {
        let asked = self.granted.iter().map(|&(group, slot)| {
            let this = &self;
            async move {
                if this.coordinator.ask(group, this.abort(slot)).await.is_err() {
                    this.coordinator.tell(slot, this.abort(slot));
                }
            }
        });
        for &slot in &self.doubtful {
            self.coordinator.tell(slot, self.abort(slot));
        }
        join_all(asked.collect()).await;
    }

    fn abort(&self, slot: u16) -> Batch {
        let step = PartStep::Finish { slot, decision: Decision::Forget, keep_ms: 0 };
        batch_of(self.id, step)
    }
}
