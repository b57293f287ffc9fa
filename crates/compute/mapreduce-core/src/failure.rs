//! Failure reasons of attempts and jobs.

use serde::{Deserialize, Serialize};

use crate::id::{AttemptId, TaskId};
use crate::record::Digest;

/// Why an attempt did not succeed.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// The user's function returned an error, or panicked, or its program failed.
    #[error("{}{message}", whose(*certain))]
    User {
        /// The failing record, if known.
        record: Option<u64>,
        /// The error message and its location.
        message: String,
        /// Whether a retry must fail too, because the input is invalid or unsuitable.
        #[serde(default, skip_serializing_if = "core::ops::Not::not")]
        certain: bool,
    },
    /// The worker failed: its disk, its memory or its input.
    #[error("the worker failed: {message}")]
    Worker {
        /// The error message.
        message: String,
    },
    /// A reduce read different data than the maps wrote.
    #[error("the records it read from map {map} differ from those the map wrote")]
    Conservation {
        /// The map.
        map: u32,
    },
    /// The worker disappeared.
    #[error("its worker was lost")]
    WorkerLost,
    /// It made no progress for too long.
    #[error("it made no progress for {seconds} s (--task-timeout)")]
    Stalled {
        /// The duration.
        seconds: u64,
    },
    /// Its report is malformed.
    #[error("its report is malformed: {message}")]
    Malformed {
        /// The error message.
        message: String,
    },
}

const fn whose(certain: bool) -> &'static str {
    if certain { "" } else { "the job's own code failed: " }
}

/// Why a job failed.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum JobError {
    /// A task failed too often.
    #[error("{}{last}", how_often(*task, *times, last))]
    TaskFailed {
        /// The task.
        task: TaskId,
        /// The number of failures.
        times: u32,
        /// The last failure.
        last: Failure,
    },
    /// A task was lost with its worker too many times.
    #[error("{times} workers were lost while they executed task {task}")]
    TaskLost {
        /// The task.
        task: TaskId,
        /// The number of losses.
        times: u32,
    },
    /// A map's output was lost too many times.
    #[error("the output of task {task} was lost {times} times")]
    OutputLost {
        /// The task.
        task: TaskId,
        /// The number of losses.
        times: u32,
    },
    /// More bad records than the job allows.
    #[error("more than {allowed} bad records; the last one: {}", last_record(message, *record, *task))]
    TooManyBadRecords {
        /// The limit.
        allowed: u32,
        /// The last record's error.
        #[serde(default)]
        message: String,
        /// Its task.
        task: TaskId,
        /// Its position.
        record: u64,
    },
    /// Two executions of one task gave different results.
    #[error(
        "task {task} is not deterministic: {first} gave {first_digest}, {second} gave {second_digest}"
    )]
    NonDeterministic {
        /// The task.
        task: TaskId,
        /// The first attempt.
        first: AttemptId,
        /// Its digest.
        first_digest: Digest,
        /// The second attempt.
        second: AttemptId,
        /// Its digest.
        second_digest: Digest,
    },
    /// There was no worker for too long.
    #[error("no worker for {seconds} s")]
    NoWorkers {
        /// The duration.
        seconds: u64,
    },
    /// The job took longer than allowed.
    #[error("the job did not finish within {seconds} s")]
    Deadline {
        /// The time limit.
        seconds: u64,
    },
    /// A client killed the job.
    #[error("killed: {reason}")]
    Killed {
        /// The client's reason.
        reason: String,
    },
    /// The output could not be published.
    #[error("the output could not be published: {message}")]
    Publish {
        /// The error message.
        message: String,
    },
}

/// The message prefix with the failure count; empty for a deterministic failure.
fn how_often(task: TaskId, times: u32, last: &Failure) -> String {
    if matches!(last, Failure::User { certain: true, .. }) {
        return String::new();
    }
    let times = match times {
        1 => "once".to_owned(),
        _ => format!("{times} times"),
    };
    format!("task {task} failed {times}; last error: ")
}

fn last_record(message: &str, record: u64, task: TaskId) -> String {
    if message.is_empty() {
        return format!("record {record} of task {task}");
    }
    message.to_owned()
}
