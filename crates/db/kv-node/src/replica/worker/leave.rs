//! The Raft thread's steps when the node leaves a group.

use stdx::GroupId;

use super::Worker;
use crate::replica::group::end;
use crate::replica::inbox::Step;
use crate::replica::left::Memory;
use crate::replica::log_writer::Job;
use crate::replica::snapshot;

impl Worker {
    pub(super) fn leave(&mut self, id: GroupId, step: Step) {
        self.has_other_neighbours = true;
        match step {
            Step::Rest(answer) => {
                if let Some(mut group) = self.groups.remove(id) {
                    self.heartbeats.forget(id);
                    self.offload.forget(id);
                    self.keepalive.sent.lock().forget(id);
                    end(&mut group);
                    // The requester may be gone if the node is shutting down.
                    let _is_received = answer.send(Memory::of(&group.raft));
                    self.resting.push(group);
                }
            }
            Step::Resume => {
                let resumed = self.resting.extract_if(.., |group| group.id == id);
                for group in resumed {
                    self.groups.insert(group);
                }
            }
            Step::Forget(answer) => self.drop_group(id, Job::Forget(id, answer)),
            Step::Keep(answer) => self.drop_group(id, Job::Sync(answer)),
        }
    }

    fn drop_group(&mut self, id: GroupId, last_write: Job) {
        self.resting.retain(|group| group.id != id);
        self.snapshots.push(snapshot::Job::Leave(id));
        self.writes.push(last_write);
    }
}
