//! Scheduling: map tasks, then reduce tasks, then audits and speculative copies on idle slots.

use stdx::Instant;

use crate::attempt::Purpose;
use crate::failure::Failure;
use crate::id::{AttemptId, Stage, TaskId, WorkerId};
use crate::job::Job;
use crate::message::{Assignment, ToWorker};
use crate::task::{Task, Tasks};
use crate::worker::{Worker, Workers};

impl Job {
    pub(crate) fn schedule(&mut self) {
        if self.now < self.settles_at {
            return;
        }
        if !self.tasks.outputs_are_consumed() {
            // Allow one extra slot, or reduces that wait for a lost map could hold every slot.
            let has_reduces = self.tasks.attempts.values().any(|a| a.task.stage == Stage::Reduce);
            self.assign_idle((0..self.plan.maps).map(TaskId::map), has_reduces.into());
        }
        if self.tasks.maps_are_readable() {
            self.assign_idle((0..self.plan.reduces).map(TaskId::reduce), 0);
        }
        self.schedule_audits();
        self.schedule_backups();
    }

    fn assign_idle(&mut self, tasks: impl Iterator<Item = TaskId>, extra: u32) {
        for task in tasks {
            let state = self.tasks.get(task);
            let is_waiting =
                !state.has_result() && state.retries_at.is_some_and(|at| self.now < at);
            if is_waiting || state.is_idle() && !self.assign(task, Purpose::Regular, extra, &[]) {
                return;
            }
        }
    }

    /// Assigns a task to the best worker; false if none has a free slot.
    pub(crate) fn assign(
        &mut self,
        task: TaskId,
        purpose: Purpose,
        extra: u32,
        not: &[WorkerId],
    ) -> bool {
        let Some(worker) = self.workers.pick(self.tasks.get(task), extra, not, self.now) else {
            return false;
        };
        let attempt = AttemptId { epoch: self.epoch, number: self.next_attempt };
        self.next_attempt += 1;
        self.enlist(attempt, task, worker, purpose);
        if let Some(assignment) = self.tasks.assignment(attempt) {
            self.out.send(worker, ToWorker::Assign(assignment));
        }
        true
    }

    /// Fails stalled attempts, and resends unconfirmed assignments.
    pub(crate) fn expire_attempts(&mut self) {
        let (now, config) = (self.now, &self.config);
        let (stall, resend) = (config.stall, config.resend);
        let stalled = self.tasks.attempts.iter().filter(|(_, a)| now >= a.progressed.after(stall));
        for (attempt, worker) in Vec::from_iter(stalled.map(|(id, a)| (*id, a.worker))) {
            let seconds = stall.as_secs();
            self.fail_attempt(attempt, Failure::Stalled { seconds });
            self.out.send(worker, ToWorker::Cancel { attempt });
        }
        let unknown = self.tasks.attempts.iter().filter(|(_, a)| now >= a.known.after(resend));
        for id in Vec::from_iter(unknown.map(|(id, _)| *id)) {
            let Some(assignment) = self.tasks.assignment(id) else {
                continue;
            };
            if let Some(attempt) = self.tasks.attempts.get_mut(&id) {
                attempt.known = now;
                self.out.send(attempt.worker, ToWorker::Assign(assignment));
            }
        }
    }
}

impl Workers {
    /// Picks a worker for a task, preferring one that has not failed the task, and has the most free
    /// slots.
    ///
    /// A suspect worker is used only if all are. It fails quickly and so is always free: it would use
    /// up the task's attempts while the others are merely busy.
    fn pick(&self, task: &Task, extra: u32, not: &[WorkerId], now: Instant) -> Option<WorkerId> {
        let failed_on = &task.failed_on;
        let usable =
            self.all.iter().filter(|(id, w)| w.is_connected() && !w.draining && !not.contains(id));
        let is_suspect = |(id, w): &(&WorkerId, &Worker)| {
            w.is_benched(now) || w.benched_until.is_some() && failed_on.contains(id)
        };
        let are_all_suspect = usable.clone().all(|it| is_suspect(&it));
        usable
            .filter(|it| are_all_suspect || !is_suspect(it))
            .filter_map(|(id, w)| {
                let running = u32::try_from(w.running.len()).unwrap_or(u32::MAX);
                let free = w.slots.saturating_add(extra).saturating_sub(running);
                let key = (w.is_benched(now), failed_on.contains(id), u32::MAX - free);
                (free > 0).then_some((key, *id))
            })
            .min()
            .map(|(_, id)| id)
    }
}

impl Tasks {
    /// The assignment of a registered attempt; `None` for a reduce while a map's output is lost.
    fn assignment(&self, id: AttemptId) -> Option<Assignment> {
        let task = self.attempts.get(&id)?.task;
        let sources = match task.stage {
            Stage::Map => Vec::new(),
            Stage::Reduce if !self.maps_are_readable() => return None,
            Stage::Reduce => {
                (0..).take(self.maps.len()).filter_map(|map| self.source(map, task.index)).collect()
            }
        };
        Some(Assignment {
            attempt: id,
            task,
            skip: self.get(task).skip.iter().copied().collect(),
            sources,
        })
    }
}
