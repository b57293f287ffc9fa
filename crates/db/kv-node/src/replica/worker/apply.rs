//! Applies committed entries, inline or on the apply pool.

use core::time::Duration;

use group_core::ApplyTask;
use stdx::{GroupId, Instant};

use super::Worker;
use crate::clock;
use crate::replica::group::{self, Group};
use crate::replica::inbox::Control;
use crate::replica::log_writer::Job;
use crate::replica::offload::Reason;

/// A turn that has taken longer accepts no submissions: their timeouts would count from its start.
const TURN_AGE_MAX: Duration = Duration::from_millis(20);

impl Worker {
    /// Returns whether any entry was applied inline.
    pub(super) fn apply(&mut self, now: Instant, group: &mut Group) -> Result<bool, String> {
        let before = group.applied_bytes();
        let mut busy = false;
        while let Some(committed) = group.poll_committed() {
            if let Some(reason) = Reason::of(&group.host.replica, &committed.entries) {
                // Snapshots wait for a task, and must get their turn between two.
                self.storage(group);
                self.offload.begin(now, group, committed, reason);
            } else {
                group::apply(group, committed, |group| self.propose_arrivals(now, group))?;
                busy = true;
            }
        }
        self.count_applied(group.applied_bytes() - before);
        Ok(busy)
    }

    /// Delivers the replies of a task, and the inputs that have waited for it.
    pub(super) fn finish_task(
        &mut self,
        now: Instant,
        id: GroupId,
        task: ApplyTask,
    ) -> Result<(), String> {
        if let Some(group) = self.group(id) {
            let before = group.applied_bytes();
            group::finish(group, task, now);
            let bytes = group.applied_bytes() - before;
            self.count_applied(bytes);
        }
        self.offload.take_deferred(id).into_iter().try_for_each(|it| self.control(now, it))
    }

    /// The group for whose task an input must wait, if any.
    pub(super) fn awaited_task(&mut self, control: &Control) -> Option<GroupId> {
        let group = match control {
            Control::Compact { group: id, .. } => self.group(*id),
            Control::ChunkRead(id, chunk) => {
                self.group(*id).filter(|it| chunk.index > it.raft.applied())
            }
            _ => None,
        }?;
        ApplyTask::is_running(group).then_some(group.id)
    }

    fn count_applied(&mut self, bytes: u64) {
        self.applied_bytes += bytes;
        self.checkpointer.applied(self.applied_bytes);
    }

    /// Passes a group the submissions that arrived while it applied an entry, and starts the log
    /// write if they fill the next.
    fn propose_arrivals(&mut self, now: Instant, group: &mut Group) {
        if clock::now().since(now) > TURN_AGE_MAX {
            return;
        }
        let arrived = self.shared.inbox.take_submissions(group.id);
        if arrived.is_empty() {
            return;
        }
        group.propose(now, arrived.into_iter().map(|it| (it.responder, it.batch)));
        while let Some(persist) = group.raft.poll_persist() {
            self.writes.push(Job::Persist(group.id, persist));
        }
        if !self.writes.is_empty() {
            self.log.push(&mut self.writes);
        }
    }
}
