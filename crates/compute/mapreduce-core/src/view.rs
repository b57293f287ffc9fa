//! A job's status for display.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use stdx::Instant;

use crate::attempt::Purpose;
use crate::id::{AttemptId, Epoch, Stage, TaskId, WorkerId};
use crate::job::{Job, Phase};
use crate::message::{Progress, Report};
use crate::task::Tasks;
use crate::worker::{Reach, Worker, Workers};

/// A stage's progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StageView {
    /// Tasks.
    pub total: u32,
    /// Committed tasks.
    pub done: u32,
    /// Running attempts.
    pub running: u32,
    /// Progress in tasks, including fractions of the running ones.
    pub progress: f64,
    /// Records that maps have read, or reduces written.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// A running attempt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AttemptView {
    /// Its id.
    pub attempt: AttemptId,
    /// Its task.
    pub task: TaskId,
    /// The worker that runs it.
    pub worker: WorkerId,
    /// The attempt's purpose.
    pub purpose: Purpose,
    /// Its progress.
    pub progress: Progress,
    /// The time since its start.
    pub age: Duration,
}

/// A worker.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct WorkerView {
    /// Its id.
    pub worker: WorkerId,
    /// `connected`, `awaited`, `draining`, `benched` or `lost`.
    pub state: String,
    /// The number of attempts that it can run concurrently.
    pub slots: u32,
    /// The number of running attempts.
    pub running: u32,
}

/// A job's progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// The coordinator's epoch.
    pub epoch: Epoch,
    /// `opening`, `running`, `publishing`, `ending`, `ended` or `fenced`.
    pub phase: String,
    /// The maps.
    pub maps: StageView,
    /// The reduces.
    pub reduces: StageView,
    /// All running attempts.
    pub attempts: Vec<AttemptView>,
    /// All workers, including lost ones.
    pub workers: Vec<WorkerView>,
    /// Executions that failed or were lost.
    pub failures: u64,
    /// Records that are skipped.
    pub skipped: u32,
}

impl Job {
    /// The job's progress.
    #[must_use]
    pub fn view(&self) -> View {
        let phase = match self.phase {
            Phase::Opening => "opening",
            Phase::Running => "running",
            Phase::Publishing => "publishing",
            Phase::Ending => "ending",
            Phase::Ended(_) => "ended",
            Phase::Fenced => "fenced",
        };
        let attempts = self.tasks.attempts.iter().map(|(id, attempt)| AttemptView {
            attempt: *id,
            task: attempt.task,
            worker: attempt.worker,
            purpose: attempt.purpose,
            progress: attempt.progress.clone(),
            age: attempt.age(self.now),
        });
        View {
            epoch: self.epoch,
            phase: phase.to_owned(),
            maps: self.tasks.view(Stage::Map),
            reduces: self.tasks.view(Stage::Reduce),
            attempts: attempts.collect(),
            workers: self.workers.views(self.now),
            failures: self.tasks.failures,
            skipped: self.tasks.skipped,
        }
    }
}

impl Tasks {
    fn view(&self, stage: Stage) -> StageView {
        let tasks = self.stage(stage);
        let mut view = StageView {
            total: u32::try_from(tasks.len()).unwrap_or(u32::MAX),
            ..StageView::default()
        };
        for task in tasks {
            let lost = task.lost.as_ref().filter(|_| self.outputs_are_consumed());
            let (records, bytes) = if let Some(winner) = task.winner.as_ref().or(lost) {
                view.done += 1;
                view.progress += 1.0;
                let tally = match &winner.report {
                    Report::Map(done) => done.input,
                    Report::Reduce(done) => done.output,
                };
                (tally.records, tally.bytes)
            } else {
                let running = task.running.iter().filter_map(|id| self.attempts.get(id));
                let best = running.max_by(|a, b| a.progress.part.total_cmp(&b.progress.part));
                let best = best.map(|attempt| &attempt.progress);
                view.progress += best.map_or(0.0, |best| best.part);
                best.map_or((0, 0), |best| (best.records, best.bytes))
            };
            // Workers' counts are untrusted.
            view.records = view.records.saturating_add(records);
            view.bytes = view.bytes.saturating_add(bytes);
        }
        let running = self.attempts.values().filter(|a| a.task.stage == stage);
        view.running = u32::try_from(running.count()).unwrap_or(u32::MAX);
        view
    }
}

impl Workers {
    fn views(&self, now: Instant) -> Vec<WorkerView> {
        let state = |w: &Worker| match w.reach {
            Reach::Lost => "lost",
            Reach::Awaited { .. } => "awaited",
            Reach::Connected { .. } if w.draining => "draining",
            Reach::Connected { .. } if w.is_benched(now) => "benched",
            Reach::Connected { .. } => "connected",
        };
        let one = |(id, w): (&WorkerId, &Worker)| WorkerView {
            worker: *id,
            state: state(w).to_owned(),
            slots: w.slots,
            running: u32::try_from(w.running.len()).unwrap_or(u32::MAX),
        };
        self.all.iter().map(one).collect()
    }
}
