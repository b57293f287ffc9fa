//! Journal records: the state that cannot be reconstructed after a crash.

use std::collections::BTreeMap;

use core::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::failure::{Failure, JobError};
use crate::id::{AttemptId, Epoch, TaskId, WorkerId};

/// A digest of many records that doesn't depend on their order.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Digest(pub u128);

impl Digest {
    /// The digest of the union of both multisets.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

// As a string: JSON parsers in other languages lose the low bits of a number this large.
impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16)
            .map(Self)
            .map_err(|_| de::Error::custom("a digest is 32 hexadecimal digits"))
    }
}

/// The count, size and digest of a set of records.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Tally {
    /// Records.
    pub records: u64,
    /// The stored size, which comparisons ignore.
    pub bytes: u64,
    /// The records' digest.
    pub digest: Digest,
}

impl Tally {
    /// Whether the records are the same.
    #[must_use]
    pub fn same_records(&self, other: &Self) -> bool {
        self.records == other.records && self.digest == other.digest
    }

    /// The sum of both tallies.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.wrapping_add(other.records),
            bytes: self.bytes.wrapping_add(other.bytes),
            digest: self.digest.plus(other.digest),
        }
    }
}

/// A completed map's report.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct MapDone {
    /// Its input.
    pub input: Tally,
    /// For a map with several input files: a short checksum of each, to identify one that changes
    /// later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<u32>,
    /// Its output for each reduce.
    pub extents: Vec<Tally>,
    /// Records that were left out because the job allows it, by position. That is `u64::MAX` for
    /// one that the job's own program has left out.
    pub skipped: Vec<u64>,
    /// The user's and the engine's counters.
    pub counters: BTreeMap<String, i64>,
}

/// A reduce's input from one map.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Consumed {
    /// The map.
    pub map: u32,
    /// The number of records.
    pub records: u64,
    /// Their digest.
    pub digest: Digest,
}

/// A completed reduce's report.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ReduceDone {
    /// Its output.
    pub output: Tally,
    /// The file that it wrote, by its name among the attempts' files.
    pub file: String,
    /// Its input from each map.
    pub consumed: Vec<Consumed>,
    /// The user's and the engine's counters.
    pub counters: BTreeMap<String, i64>,
}

/// How a job ended.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Its output is published.
    Succeeded,
    /// The job failed and has no output.
    Failed(JobError),
}

/// A journal record.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// A coordinator takes over. `owner` distinguishes two that chose the same epoch.
    Opened {
        /// Its epoch.
        epoch: Epoch,
        /// The coordinator's random id.
        owner: u64,
    },
    /// This attempt is the task's result. The first one in the journal is the commit.
    Committed {
        /// The task.
        task: TaskId,
        /// The committed attempt.
        attempt: AttemptId,
        /// The worker that ran it.
        worker: WorkerId,
        /// The report.
        done: crate::message::Report,
    },
    /// The output of a committed map is lost; the next commit replaces it.
    OutputLost {
        /// The map.
        map: u32,
        /// The attempt whose output is lost.
        attempt: AttemptId,
    },
    /// An attempt failed: it counts against the budgets.
    Failed {
        /// The task.
        task: TaskId,
        /// The attempt.
        attempt: AttemptId,
        /// The worker that ran it.
        worker: WorkerId,
        /// The cause.
        failure: Failure,
    },
    /// A record of a map's input is left out from now on.
    Skip {
        /// The map.
        map: u32,
        /// The record, counted from 0 within the split.
        record: u64,
    },
    /// A task was executed once more and compared.
    Audited {
        /// The task.
        task: TaskId,
        /// The execution that was compared.
        attempt: AttemptId,
        /// The worker that ran it. It differs from the committed attempt's unless there was no
        /// other.
        worker: WorkerId,
        /// Whether the digests were equal.
        same: bool,
    },
    /// An audit could not be carried out.
    AuditGivenUp {
        /// The task.
        task: TaskId,
    },
    /// The job has ended.
    Ended(Outcome),
}

impl Record {
    /// Its size, in extents.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::Committed { done, .. } => match done {
                // Ten marks weigh as much as one extent.
                crate::message::Report::Map(done) => done.extents.len() + done.marks.len() / 10 + 8,
                crate::message::Report::Reduce(done) => done.consumed.len() + 8,
            },
            _ => 8,
        }
    }
}

/// Records that become durable together, as one value in the journal.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The writer's epoch.
    pub epoch: Epoch,
    /// The writer's random id.
    pub owner: u64,
    /// In order.
    pub records: Vec<Record>,
}
