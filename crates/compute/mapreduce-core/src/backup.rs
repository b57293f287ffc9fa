//! Speculative execution of stragglers, chosen by estimated time to completion (LATE).

use core::time::Duration;

use stdx::Instant;

use crate::attempt::{Attempt, Purpose};
use crate::config::Config;
use crate::id::{Stage, TaskId, WorkerId};
use crate::job::Job;
use crate::task::Tasks;
use crate::worker::{Worker, Workers};

/// A backup starts if the attempt's remaining time exceeds a fresh copy's expected time by this
/// factor.
const GAIN: f64 = 1.5;
/// A worker that is at least this many times slower than others gets no backups.
const SLOW: f64 = 2.0;

impl Job {
    pub(crate) fn schedule_backups(&mut self) {
        if self.config.backup_copies_max == 0 || self.tasks.attempts.is_empty() {
            return;
        }
        let running = self.tasks.attempts.values().filter(|a| a.purpose == Purpose::Backup).count();
        let connected = self.workers.all.values().filter(|w| w.is_connected());
        let slots = connected.fold(0_usize, |sum, w| sum.saturating_add(w.slots as usize));
        let cap = (slots / 2).max(1);
        if running >= cap || !self.workers.has_room() {
            return;
        }
        let readable = self.tasks.maps_are_readable();
        let lateness = |attempt: &Attempt| {
            self.durations.lateness(attempt, &self.tasks, &self.workers, &self.config, self.now)
        };
        let mut late: Vec<(Duration, TaskId)> = self
            .tasks
            .attempts
            .values()
            .filter(|attempt| readable || attempt.task.stage == Stage::Map)
            .filter_map(|attempt| Some((lateness(attempt)?, attempt.task)))
            .collect();
        late.sort_by(|a, b| b.cmp(a));
        for (_, task) in late.into_iter().take(cap - running) {
            let not = self.workers.unfit_for_backup(&self.tasks, task, self.now);
            self.assign(task, Purpose::Backup, 0, &not);
        }
    }

    /// The time of the last input.
    #[must_use]
    pub const fn now(&self) -> Instant {
        self.now
    }
}

impl Workers {
    fn has_room(&self) -> bool {
        let room =
            |w: &Worker| w.is_connected() && !w.draining && w.running.len() < w.slots as usize;
        self.all.values().any(room)
    }

    /// Workers that have an attempt of the task, or are no better than a straggler.
    fn unfit_for_backup(&self, tasks: &Tasks, task: TaskId, now: Instant) -> Vec<WorkerId> {
        let running = tasks.get(task).running.iter().filter_map(|id| tasks.attempts.get(id));
        let slow = |(id, w): (&WorkerId, &Worker)| {
            (w.slow_factor() >= SLOW || w.is_benched(now)).then_some(*id)
        };
        running.map(|attempt| attempt.worker).chain(self.all.iter().filter_map(slow)).collect()
    }
}

/// The sorted durations of committed attempts, for each stage.
#[derive(Debug, Default)]
pub(crate) struct Durations([Vec<Duration>; 2]);

impl Durations {
    /// An attempt's lateness, if a backup is expected to finish sooner.
    fn lateness(
        &self,
        attempt: &Attempt,
        tasks: &Tasks,
        workers: &Workers,
        config: &Config,
        now: Instant,
    ) -> Option<Duration> {
        let task = tasks.get(attempt.task);
        let copies = task.running.len().saturating_sub(1);
        let age = attempt.age(now);
        if attempt.purpose == Purpose::Audit
            || task.has_result()
            || copies >= config.backup_copies_max as usize
            || age < config.backup_min
        {
            return None;
        }
        let typical = self.typical(attempt.task.stage);
        match (attempt.time_left(now), typical) {
            (Some(left), Some(typical)) => {
                let late = left > typical.mul_f64(GAIN) && left > config.backup_min;
                late.then_some(left)
            }
            // No task of the stage has finished: suspect only a worker known to be slow, or a
            // long-running attempt that is far from done.
            (Some(left), None) => {
                let factor = workers.all.get(&attempt.worker).map_or(1.0, Worker::slow_factor);
                let fresh = (age + left).mul_f64(1.0 / factor.max(1.0));
                let late = left > fresh.mul_f64(GAIN) || age >= config.backup_blind;
                (late && left > config.backup_min).then_some(left)
            }
            // No progress was ever reported: only the elapsed time is known.
            (None, typical) => {
                let threshold = typical.map_or(Duration::ZERO, |t| t * 3);
                (age >= config.backup_blind.max(threshold)).then_some(age)
            }
        }
    }

    pub(crate) fn record(&mut self, stage: Stage, took: Duration) {
        let times = &mut self.0[stage as usize];
        let at = times.partition_point(|other| *other < took);
        times.insert(at, took);
    }

    /// How long an execution in this stage typically takes.
    pub(crate) fn typical(&self, stage: Stage) -> Option<Duration> {
        let times = &self.0[stage as usize];
        times.get(times.len() / 2).copied()
    }
}
