//! Messages between the job, its workers and its driver.

use serde::{Deserialize, Serialize};

use crate::attempt::Purpose;
use crate::failure::Failure;
use crate::id::{AttemptId, TaskId, WorkerId};
use crate::receipt::Receipt;
use crate::record::{Batch, MapDone, Outcome, ReduceDone, Tally};

/// A completed attempt's report.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// A map.
    Map(MapDone),
    /// A reduce.
    Reduce(ReduceDone),
}

/// An attempt that a worker has when it registers.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Held {
    /// The attempt.
    pub attempt: AttemptId,
    /// Its task.
    pub task: TaskId,
    /// The attempt's state on the worker.
    pub state: HeldState,
}

/// An attempt's state on a worker.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HeldState {
    /// It runs, or its report is not acknowledged yet.
    Running,
    /// It has finished, and the worker holds its output.
    Output,
}

/// An attempt's progress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// The completed fraction, from 0 to 1.
    pub part: f64,
    /// Records read by a map, or written by a reduce.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The status text last set by the job's code.
    pub status: String,
}

impl From<f64> for Progress {
    fn from(part: f64) -> Self {
        Self { part, ..Self::default() }
    }
}

/// A message from a worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FromWorker {
    /// Registers the worker, also after a reconnection or a change of coordinator.
    Register {
        /// The number of attempts that it runs concurrently.
        slots: u32,
        /// Its running attempts and stored outputs.
        held: Vec<Held>,
    },
    /// A heartbeat.
    Status {
        /// All running attempts.
        running: Vec<(AttemptId, Progress)>,
    },
    /// An attempt is done. Repeated until it is acknowledged.
    Finished {
        /// The attempt.
        attempt: AttemptId,
        /// The attempt's report.
        report: Report,
    },
    /// An attempt failed. Repeated until it is acknowledged.
    Failed {
        /// The attempt.
        attempt: AttemptId,
        /// The cause.
        failure: Failure,
    },
    /// A reduce cannot fetch a map's output, and waits for another source.
    FetchFailed {
        /// The reduce.
        attempt: AttemptId,
        /// The map.
        map: u32,
        /// The map attempt that it tried to fetch from.
        source: AttemptId,
    },
    /// The worker is draining, and accepts no more work.
    Draining,
}

/// The location of a map's output.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Source {
    /// The map.
    pub map: u32,
    /// The committed attempt.
    pub attempt: AttemptId,
    /// The worker that holds the output.
    pub worker: WorkerId,
    /// The tally of this reduce's partition.
    pub tally: Tally,
}

/// The assignment of a task to a worker.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The attempt's id.
    pub attempt: AttemptId,
    /// The task.
    pub task: TaskId,
    /// Records of the input to leave out.
    pub skip: Vec<u64>,
    /// For a reduce: the locations of the maps' outputs.
    pub sources: Vec<Source>,
}

/// A message to a worker.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToWorker {
    /// The worker is registered, in the message's epoch.
    Welcome,
    /// Starts an attempt. May be retransmitted.
    Assign(Assignment),
    /// Cancels an attempt; its files can be deleted.
    Cancel {
        /// The attempt.
        attempt: AttemptId,
    },
    /// The attempt is committed as the task's result: keep its output.
    Accepted {
        /// The attempt.
        attempt: AttemptId,
    },
    /// The attempt's output is not or no longer needed: delete its files.
    Discard {
        /// The attempt.
        attempt: AttemptId,
    },
    /// A map's output has a new location.
    Moved {
        /// The reduce that reads it.
        attempt: AttemptId,
        /// The new location.
        source: Source,
    },
    /// Nothing that this worker has is needed: a draining worker can leave.
    Released,
    /// The job has ended: delete all its files.
    Close,
}

/// An action for the driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send a message. It may get lost.
    Send {
        /// The worker.
        worker: WorkerId,
        /// The message.
        message: ToWorker,
    },
    /// Durably write a batch at this journal position if it is empty, then call
    /// [`Job::on_journaled`](crate::Job::on_journaled). Only one is in flight at a time.
    Journal {
        /// The journal position.
        seq: u64,
        /// The batch.
        batch: Batch,
    },
    /// Publish the output that the receipt names, irrevocably, then call
    /// [`Job::on_published`](crate::Job::on_published).
    Publish(Box<Receipt>),
    /// This reduce attempt will never be committed: delete its file.
    Remove {
        /// The attempt.
        attempt: AttemptId,
        /// Its task.
        task: TaskId,
    },
    /// An event to log.
    Tell(Event),
    /// The job's end is durable.
    Ended(Outcome),
}

/// How an attempt ended.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum How {
    /// It was committed.
    Won,
    /// Another attempt was committed.
    Beaten,
    /// It was an audit.
    Audited {
        /// Whether the digests matched.
        same: bool,
    },
    /// It failed.
    Failed(Failure),
}

/// An event for logs and progress displays.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A worker registered.
    Joined(WorkerId),
    /// A worker was lost.
    Lost(WorkerId),
    /// A worker failed so often that others are preferred.
    Benched(WorkerId),
    /// An attempt was assigned to a worker.
    Started {
        /// The attempt.
        attempt: AttemptId,
        /// Its task.
        task: TaskId,
        /// The worker.
        worker: WorkerId,
        /// The attempt's purpose.
        purpose: Purpose,
    },
    /// An attempt has reported, and its slot is free. Its outcome follows.
    Reported {
        /// The attempt.
        attempt: AttemptId,
    },
    /// An attempt has ended.
    Done {
        /// The attempt.
        attempt: AttemptId,
        /// Its task.
        task: TaskId,
        /// The worker that ran it.
        worker: WorkerId,
        /// The outcome.
        how: How,
    },
    /// The output of a completed map was lost.
    OutputLost {
        /// The map.
        map: u32,
    },
    /// A bad record is skipped.
    Skipped {
        /// The map whose input has it.
        map: u32,
        /// The record's position.
        record: u64,
    },
}
