//! An attempt: one execution of a task by one worker.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use stdx::Instant;

use crate::id::{TaskId, WorkerId};
use crate::message::Progress;

/// The purpose of an attempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Regular execution, to produce the task's result.
    Regular,
    /// Speculative execution of a straggler.
    Backup,
    /// Re-execution, to compare with the committed result.
    Audit,
}

/// An attempt that the coordinator considers running.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) task: TaskId,
    pub(crate) worker: WorkerId,
    pub(crate) purpose: Purpose,
    pub(crate) started: Instant,
    /// When its assignment was last sent, or the worker last reported it.
    pub(crate) known: Instant,
    pub(crate) progress: Progress,
    /// When its progress last advanced.
    pub(crate) progressed: Instant,
}

impl Attempt {
    pub(crate) fn new(task: TaskId, worker: WorkerId, purpose: Purpose, now: Instant) -> Self {
        Self {
            task,
            worker,
            purpose,
            started: now,
            known: now,
            progress: Progress::default(),
            progressed: now,
        }
    }

    /// Records a progress report from the worker.
    pub(crate) fn observe(&mut self, progress: &Progress, now: Instant) {
        self.known = now;
        let part = self.progress.part;
        // As in Hadoop, a new status shows that code which buffers its input is still working. The
        // fraction of a compressed input reaches 1 long before its end.
        if progress.status != self.progress.status || progress.records > self.progress.records {
            self.progressed = now;
        }
        self.progress.clone_from(progress);
        // Workers' reports are untrusted; NaN compares as false.
        if progress.part > part && progress.part <= 1.0 {
            self.progressed = now;
        } else {
            self.progress.part = part;
        }
    }

    pub(crate) const fn age(&self, now: Instant) -> Duration {
        now.since(self.started)
    }

    /// The estimated time to its end; `None` while it has not reported any progress.
    pub(crate) fn time_left(&self, now: Instant) -> Option<Duration> {
        // Use the current age, so that an overdue report lengthens the estimate.
        let age = self.age(now).as_secs_f64();
        let part = self.progress.part;
        (part > 0.0).then(|| {
            let left = age * (1.0 - part) / part;
            Duration::from_secs_f64(left.clamp(0.0, 1e9))
        })
    }
}
