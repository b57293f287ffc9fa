//! The locks of one attempt: taken group by group, and released if the attempt does not commit.

use kv_core::overlay::OptimisticCommand;
use kv_core::shards::{Decision, Part, PartStep};
use kv_core::{Batch, Command, Reply, ReplyError};
use stdx::GroupId;

use super::{Coordinator, RETRY, batch_of};
use crate::join::join_all;

/// Why an attempt stopped, as its caller is told.
pub(super) type Abort<C> = Result<Reply, <C as Coordinator>::Error>;

pub(super) struct Locks<'a, C> {
    coordinator: &'a C,
    id: &'a [u8],
    /// The groups that granted their locks, each with the slot of its part.
    granted: Vec<(GroupId, u16)>,
    /// The slot of a part whose locks were not granted, but may be held or queued.
    doubtful: Option<u16>,
    /// The coordinator holds reservations, so no group refuses it because of reserved keys.
    pub(super) has_priority: bool,
}

impl<'a, C: Coordinator> Locks<'a, C> {
    pub(super) const fn new(coordinator: &'a C, id: &'a [u8]) -> Self {
        Self {
            coordinator,
            id,
            granted: Vec::new(),
            doubtful: None,
            has_priority: false,
        }
    }

    /// Prepares a part, waiting for conflicting locks. Returns whether its compares hold.
    pub(super) async fn take(
        &mut self,
        group: GroupId,
        slot: u16,
        step: PartStep<'_>,
    ) -> Result<bool, Abort<C>> {
        let may_queue = matches!(step, PartStep::Prepare { .. });
        let mut batch = Batch::new();
        if self.has_priority {
            batch.push(&OptimisticCommand::priority());
        }
        batch.push(&Command::Part(Box::new(Part { id: self.id, step })));
        let mut backoff = self.coordinator.patience();
        loop {
            let replies = self.coordinator.ask(group, batch.clone()).await;
            let abort = match replies.and_then(|mut it| it.pop().ok_or(C::UNKNOWN)) {
                Ok(Reply::Integer(holds)) => {
                    self.granted.push((group, slot));
                    self.doubtful = None;
                    return Ok(holds != 0);
                }
                abort => abort,
            };
            let (is_busy, is_unknown) = (abort == Ok(RETRY), abort == Err(C::UNKNOWN));
            if is_unknown || is_busy && may_queue {
                self.doubtful = Some(slot);
            }
            if !(is_busy || is_unknown) || !self.coordinator.wait(&mut backoff).await {
                // Without a decision to commit, a part never runs, whatever became of its locks.
                let not_run = Ok(Reply::Error(ReplyError::NotReached));
                return Err(if is_unknown { not_run } else { abort });
            }
        }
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
        if let Some(slot) = self.doubtful {
            self.coordinator.tell(slot, self.abort(slot));
        }
        join_all(asked.collect()).await;
    }

    fn abort(&self, slot: u16) -> Batch {
        let step = PartStep::Finish {
            slot,
            decision: Decision::Forget,
            keep_ms: 0,
        };
        batch_of(self.id, step)
    }
}
