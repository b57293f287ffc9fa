//! The state of tasks and their attempts.

use std::collections::{BTreeMap, BTreeSet};

use stdx::Instant;

use crate::attempt::Attempt;
use crate::id::{AttemptId, Stage, TaskId, WorkerId};
use crate::message::{Report, Source};
use crate::record::{Digest, Tally};

/// A task's committed attempt.
#[derive(Clone, Debug)]
pub(crate) struct Winner {
    pub(crate) attempt: AttemptId,
    pub(crate) worker: WorkerId,
    pub(crate) report: Report,
}

/// The state of a task's audit.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Audit {
    /// The task was not selected.
    #[default]
    No,
    /// The task was selected; counts the failed audit attempts.
    Wanted { failures: u32 },
    /// The result is being journaled.
    Recording,
    /// The audit is complete or abandoned.
    Settled,
}

/// The fingerprint on which all attempts of a task must agree.
#[derive(Clone, Debug)]
pub(crate) struct Print {
    outputs: Vec<(u64, Digest)>,
    input_bytes: u64,
}

impl Print {
    /// Whether the attempts read the same amount. They may not if a file's last line was unfinished
    /// at the start of the job, and its writer has gone on in between.
    pub(crate) const fn is_comparable(&self, other: &Self) -> bool {
        self.input_bytes == other.input_bytes
    }

    pub(crate) fn differs(&self, other: &Self) -> bool {
        self.outputs != other.outputs
    }

    /// The combined digest, for messages.
    pub(crate) fn digest(&self) -> Digest {
        let mut sum: u128 = 0;
        for (at, (records, digest)) in self.outputs.iter().enumerate() {
            // Odd factors per position, so that swapping parts changes the sum.
            let factor = (at as u128) * 2 + 1;
            let part = digest.0.wrapping_add(u128::from(*records) << 64);
            sum = sum.wrapping_add(part.wrapping_mul(factor));
        }
        Digest(sum)
    }
}

impl Report {
    pub(crate) fn print(&self) -> Print {
        let one = |tally: &Tally| (tally.records, tally.digest);
        let (outputs, input_bytes) = match self {
            Self::Map(done) => (done.extents.iter().map(one).collect(), done.input.bytes),
            Self::Reduce(done) => (vec![one(&done.output)], 0),
        };
        Print { outputs, input_bytes }
    }
}

/// A task of the job.
#[derive(Clone, Debug, Default)]
pub(crate) struct Task {
    /// The durably committed attempt.
    pub(crate) winner: Option<Winner>,
    /// The previously committed attempt, whose output was lost.
    pub(crate) lost: Option<Winner>,
    /// This task's records that are being written to the journal.
    pub(crate) in_journal: u32,
    /// Workers on which it failed.
    pub(crate) failed_on: BTreeSet<WorkerId>,
    /// An execution whose commit is being journaled.
    pub(crate) committing: Option<(AttemptId, Print)>,
    /// The first commit's attempt and fingerprint. Kept when the output is lost.
    pub(crate) print: Option<(AttemptId, Print)>,
    /// The running attempts.
    pub(crate) running: BTreeSet<AttemptId>,
    pub(crate) user_failures: u32,
    /// The earliest start of the next attempt, after an error of user code.
    pub(crate) retries_at: Option<Instant>,
    pub(crate) failures: u32,
    pub(crate) losses: u32,
    pub(crate) output_losses: u32,
    /// The loss of the output is being journaled.
    pub(crate) losing: bool,
    /// Fetch failures reported for the committed attempt.
    pub(crate) fetch_failures: u32,
    pub(crate) skip: BTreeSet<u64>,
    pub(crate) record_failures: BTreeMap<u64, u32>,
    pub(crate) audit: Audit,
}

impl Task {
    pub(crate) fn new(audit: Audit) -> Self {
        Self { audit, ..Self::default() }
    }

    pub(crate) fn is_held_by(&self, worker: WorkerId) -> bool {
        self.winner.as_ref().is_some_and(|winner| winner.worker == worker)
    }

    /// The attempt with which all later ones must agree.
    pub(crate) fn first(&self) -> Option<&(AttemptId, Print)> {
        self.print.as_ref().or(self.committing.as_ref())
    }

    /// Whether a result that is not needed can show if the task is deterministic.
    pub(crate) fn is_checked_by(&self, print: &Print) -> bool {
        self.first().is_none_or(|(_, known)| known.is_comparable(print))
    }

    /// Whether it has a result, or is about to.
    pub(crate) const fn has_result(&self) -> bool {
        self.winner.is_some() || self.committing.is_some()
    }

    /// Whether its result is durable, available, and audited if it was selected.
    pub(crate) const fn is_settled(&self) -> bool {
        self.winner.is_some() && !self.awaits_audit()
    }

    const fn awaits_audit(&self) -> bool {
        matches!(self.audit, Audit::Wanted { .. } | Audit::Recording)
    }

    /// Whether it needs to be scheduled.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_result() && self.running.is_empty() && self.in_journal == 0
    }

    /// The tally of a map's output for one partition, even if that output is lost: a rerun produces
    /// the same.
    pub(crate) fn written(&self, partition: u32) -> Option<Tally> {
        let winner = self.winner.as_ref().or(self.lost.as_ref())?;
        match &winner.report {
            Report::Map(done) => done.extents.get(partition as usize).copied(),
            Report::Reduce(_) => None,
        }
    }
}

/// A job's tasks and their attempts.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    pub(crate) maps: Vec<Task>,
    pub(crate) reduces: Vec<Task>,
    pub(crate) attempts: BTreeMap<AttemptId, Attempt>,
    /// Abandoned attempts of this and earlier epochs. They are never revived.
    pub(crate) retired: BTreeMap<AttemptId, TaskId>,
    pub(crate) skipped: u32,
    /// Attempts that failed or were lost.
    pub(crate) failures: u64,
}

impl Tasks {
    pub(crate) fn stage(&self, stage: Stage) -> &[Task] {
        if stage == Stage::Map { &self.maps } else { &self.reduces }
    }

    pub(crate) fn contains(&self, id: TaskId) -> bool {
        (id.index as usize) < self.stage(id.stage).len()
    }

    pub(crate) fn get(&self, id: TaskId) -> &Task {
        &self.stage(id.stage)[id.index as usize]
    }

    pub(crate) fn get_mut(&mut self, id: TaskId) -> &mut Task {
        match id.stage {
            Stage::Map => &mut self.maps[id.index as usize],
            Stage::Reduce => &mut self.reduces[id.index as usize],
        }
    }

    pub(crate) fn is_committing(&self, attempt: AttemptId) -> bool {
        // An attempt that is being committed no longer runs: it was retired.
        self.retired.get(&attempt).is_some_and(|task| {
            let committing = self.get(*task).committing.as_ref();
            committing.is_some_and(|(committing, _)| *committing == attempt)
        })
    }

    /// Whether this attempt is its task's result, durably.
    pub(crate) fn is_winner(&self, attempt: AttemptId) -> bool {
        self.retired.get(&attempt).is_some_and(|task| {
            let winner = self.get(*task).winner.as_ref();
            winner.is_some_and(|winner| winner.attempt == attempt)
        })
    }

    /// Whether every map's output is available. Only then are reduces given the locations, so each
    /// has a source for every map, which it can report if a fetch fails.
    pub(crate) fn maps_are_readable(&self) -> bool {
        self.maps.iter().all(|task| task.winner.is_some())
    }

    /// Whether every reduce is committed and audited, so that no map output will be read again.
    pub(crate) fn outputs_are_consumed(&self) -> bool {
        self.reduces.iter().all(Task::is_settled) && !self.maps.iter().any(Task::awaits_audit)
    }

    /// Where a reduce finds its part of a map's output.
    pub(crate) fn source(&self, map: u32, partition: u32) -> Option<Source> {
        let task = self.maps.get(map as usize)?;
        let Winner { attempt, worker, .. } = *task.winner.as_ref()?;
        Some(Source { map, attempt, worker, tally: task.written(partition)? })
    }
}
