//! The workers as the coordinator sees them.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;

use stdx::Instant;

use crate::config::Config;
use crate::id::{AttemptId, Stage, WorkerId};
use crate::job::Job;
use crate::message::{Event, FromWorker, Held, HeldState, Progress, ToWorker};
use crate::outbox::Outbox;
use crate::task::{Task, Tasks};

/// A worker's connection state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reach {
    /// Connected, with the time of its last message.
    Connected { last_seen: Instant },
    /// Disconnected, or not seen since a takeover; it may reconnect until this deadline.
    Awaited { until: Instant },
    /// It is lost.
    Lost,
}

/// A worker.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) reach: Reach,
    pub(crate) slots: u32,
    pub(crate) draining: bool,
    pub(crate) released: bool,
    pub(crate) running: BTreeSet<AttemptId>,
    pub(crate) failures_in_row: u32,
    /// Stays set after that time, until the worker succeeds.
    pub(crate) benched_until: Option<Instant>,
    /// Finished attempts and how long they took, over the stage's typical time.
    pub(crate) slowness: (u32, f64),
}

impl Worker {
    pub(crate) const fn awaited(until: Instant) -> Self {
        Self {
            reach: Reach::Awaited { until },
            slots: 0,
            draining: false,
            released: false,
            running: BTreeSet::new(),
            failures_in_row: 0,
            benched_until: None,
            slowness: (0, 0.0),
        }
    }

    pub(crate) const fn is_connected(&self) -> bool {
        matches!(self.reach, Reach::Connected { .. })
    }

    /// Whether it can contribute: it is connected, and not draining unless it still runs attempts.
    pub(crate) fn is_of_use(&self) -> bool {
        self.is_connected() && (!self.draining || !self.running.is_empty())
    }

    /// Whether it is not lost, and so may still hold its attempts and outputs.
    pub(crate) const fn may_return(&self) -> bool {
        !matches!(self.reach, Reach::Lost)
    }

    pub(crate) fn is_benched(&self, now: Instant) -> bool {
        self.benched_until.is_some_and(|until| now < until)
    }

    /// How many times slower than others it has been; 1 when that isn't known.
    pub(crate) fn slow_factor(&self) -> f64 {
        let (count, sum) = self.slowness;
        if count == 0 { 1.0 } else { sum / f64::from(count) }
    }

    pub(crate) fn failed(&mut self, config: &Config, now: Instant) -> bool {
        self.failures_in_row += 1;
        let benched = self.failures_in_row >= config.bench_after;
        if benched {
            self.failures_in_row = 0;
            self.benched_until = Some(now.after(config.bench_for));
        }
        benched
    }

    pub(crate) const fn succeeded(&mut self) {
        self.failures_in_row = 0;
        self.benched_until = None;
    }
}

/// A job's workers, including lost ones.
#[derive(Debug, Default)]
pub(crate) struct Workers {
    pub(crate) all: BTreeMap<WorkerId, Worker>,
}

impl Workers {
    pub(crate) fn renew_lease(&mut self, id: WorkerId, now: Instant) -> bool {
        match self.all.get_mut(&id) {
            Some(worker) if worker.is_connected() => {
                worker.reach = Reach::Connected { last_seen: now };
                true
            }
            // A lost or unknown worker must register first. Closing its connection tells it so.
            _ => false,
        }
    }

    /// The workers whose lease or grace period has expired.
    pub(crate) fn expired(&self, now: Instant, lease: Duration) -> Vec<WorkerId> {
        let due = |worker: &Worker| match worker.reach {
            Reach::Connected { last_seen } => now >= last_seen.after(lease),
            Reach::Awaited { until } => now >= until,
            Reach::Lost => false,
        };
        self.all.iter().filter(|(_, worker)| due(worker)).map(|(id, _)| *id).collect()
    }

    /// Releases a draining worker once nothing that it holds is needed.
    pub(crate) fn release_drained(&mut self, tasks: &Tasks, out: &mut Outbox) {
        let outputs_needed = !tasks.outputs_are_consumed();
        let is_needed = |id| outputs_needed && tasks.maps.iter().any(|task| task.is_held_by(id));
        for (id, worker) in self.all.iter_mut().filter(|(_, w)| w.draining && !w.released) {
            if worker.is_connected() && worker.running.is_empty() && !is_needed(*id) {
                worker.released = true;
                out.send(*id, ToWorker::Released);
            }
        }
    }

    /// Updates a worker's speed estimate with an attempt's duration.
    pub(crate) fn rate(&mut self, id: WorkerId, typical: Option<Duration>, took: Duration) {
        if let Some(typical) = typical.filter(|t| !t.is_zero())
            && let Some(worker) = self.all.get_mut(&id)
        {
            worker.slowness.0 += 1;
            worker.slowness.1 += took.as_secs_f64() / typical.as_secs_f64();
        }
    }

    pub(crate) fn is_awaited(&self, id: WorkerId) -> bool {
        let found = self.all.get(&id);
        found.is_some_and(|w| matches!(w.reach, Reach::Awaited { .. }))
    }

    /// Gives the workers of committed maps time to reconnect, as they may still hold the output.
    pub(crate) fn await_all(&mut self, until: Instant) {
        for worker in self.all.values_mut() {
            worker.reach = Reach::Awaited { until };
            worker.running.clear();
        }
    }
}

impl Job {
    /// Handles a worker's disconnection. It is lost unless it reconnects within the grace period.
    pub fn on_disconnected(&mut self, now: Instant, worker: WorkerId) {
        self.now = now;
        self.early.remove(&worker);
        let until = now.after(self.config.reconnect_grace);
        if let Some(found) = self.workers.all.get_mut(&worker)
            && found.is_connected()
        {
            found.reach = Reach::Awaited { until };
        }
        self.step();
    }

    /// Changes how many attempts this job may run on a worker that it shares with other jobs.
    /// Running attempts are not preempted. The limit applies from the next input on.
    pub fn set_slots(&mut self, worker: WorkerId, slots: u32) {
        if let Some(found) = self.workers.all.get_mut(&worker) {
            found.slots = slots.max(1);
        }
        if let Some((early, _)) = self.early.get_mut(&worker) {
            *early = slots;
        }
    }

    pub(crate) fn register(&mut self, id: WorkerId, slots: u32, held: &[Held]) {
        let now = self.now;
        let worker = self.workers.all.entry(id).or_insert_with(|| Worker::awaited(now));
        let is_new = !worker.is_connected();
        worker.reach = Reach::Connected { last_seen: now };
        // A worker with no slots would be waited for forever.
        worker.slots = slots.max(1);
        self.out.send(id, ToWorker::Welcome);
        if is_new {
            self.out.emit(Event::Joined(id));
        }
        for held in held {
            self.adopt(id, held);
        }
        // Find the map outputs that the worker no longer holds.
        let has: BTreeSet<AttemptId> = held.iter().map(|h| h.attempt).collect();
        for map in 0..self.plan.maps {
            let task = &self.tasks.maps[map as usize];
            let Some(winner) = task.winner.as_ref().filter(|w| w.worker == id) else {
                continue;
            };
            if !has.contains(&winner.attempt) {
                self.tasks.lose_output(&self.config, map, &mut self.queue);
            } else if is_new {
                // Reduces may have been sent this source while its address was unknown.
                self.tasks.announce_output(map, &mut self.out);
            }
        }
    }

    /// Reconciles one attempt that a registering worker reports.
    fn adopt(&mut self, id: WorkerId, held: &Held) {
        let Held { attempt, task: name, state } = *held;
        let task = self.tasks.contains(name).then(|| self.tasks.get(name));
        let winner = task.and_then(|task| task.winner.as_ref());
        let committing = task.and_then(|task| task.committing.as_ref());
        let pending = committing.is_some_and(|(committing, _)| *committing == attempt);
        let is_idle = task.is_some_and(Task::is_idle);
        if winner.is_some_and(|w| w.attempt == attempt && w.worker == id) {
            self.out.send(id, ToWorker::Accepted { attempt });
        } else if let Some(found) = self.tasks.attempts.get_mut(&attempt)
            && (found.worker, found.task) == (id, name)
        {
            found.known = self.now;
        } else if is_idle
            && state == HeldState::Running
            && attempt.epoch < self.epoch
            && !self.tasks.retired.contains_key(&attempt)
        {
            // The previous coordinator assigned this attempt; adopt it, as its work is still valid.
            self.enlist(attempt, name, id, crate::attempt::Purpose::Regular);
        } else if !pending {
            self.out.send(id, ToWorker::Discard { attempt });
        }
    }

    pub(crate) fn lose_worker(&mut self, id: WorkerId) {
        let Some(worker) = self.workers.all.get_mut(&id) else {
            return;
        };
        worker.reach = Reach::Lost;
        worker.released = false;
        let running = core::mem::take(&mut worker.running);
        self.out.emit(Event::Lost(id));
        for attempt in running {
            self.fail_attempt(attempt, crate::failure::Failure::WorkerLost);
        }
        for map in 0..self.plan.maps {
            if self.tasks.maps[map as usize].is_held_by(id) {
                self.tasks.lose_output(&self.config, map, &mut self.queue);
            }
        }
    }

    pub(crate) fn dispatch(&mut self, id: WorkerId, message: FromWorker) {
        match message {
            FromWorker::Register { slots, held } => self.register(id, slots, &held),
            FromWorker::Status { running } => {
                self.tasks.on_status(id, &running, self.now, &mut self.out);
            }
            FromWorker::Finished { attempt, report } => self.on_finished(id, attempt, report),
            FromWorker::Failed { attempt, failure } => self.on_failed(id, attempt, failure),
            FromWorker::FetchFailed { attempt, map, source } => {
                self.on_fetch_failed(id, attempt, map, source);
            }
            FromWorker::Draining => {
                if let Some(worker) = self.workers.all.get_mut(&id) {
                    worker.draining = true;
                }
            }
        }
    }
}

impl Tasks {
    fn on_status(
        &mut self,
        id: WorkerId,
        running: &[(AttemptId, Progress)],
        now: Instant,
        out: &mut Outbox,
    ) {
        for (attempt, progress) in running {
            if let Some(found) = self.attempts.get_mut(attempt)
                && found.worker == id
            {
                found.observe(progress, now);
            } else if self.is_winner(*attempt) {
                // The attempt was committed while this status was in flight: its output must stay.
                out.send(id, ToWorker::Accepted { attempt: *attempt });
            } else if !self.is_committing(*attempt) {
                // The task has since been reassigned or completed.
                out.send(id, ToWorker::Cancel { attempt: *attempt });
            }
        }
    }

    /// Sends the location of a map's output to the running reduces.
    pub(crate) fn announce_output(&self, map: u32, out: &mut Outbox) {
        for (id, reader) in self.attempts.iter().filter(|(_, a)| a.task.stage == Stage::Reduce) {
            if let Some(source) = self.source(map, reader.task.index) {
                out.send(reader.worker, ToWorker::Moved { attempt: *id, source });
            }
        }
    }
}
