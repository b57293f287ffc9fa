//! Identifiers of epochs, workers, tasks and attempts.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

/// One coordinator's term over a job. Every takeover has a higher epoch.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Epoch(pub u64);

/// A worker process's id. It is random, so a restarted process, which has lost its outputs, counts
/// as a new worker.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WorkerId(pub u64);

/// The map or the reduce stage.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Turns a split of the input into partitioned pairs.
    Map,
    /// Turns one partition of every map's output into job output.
    Reduce,
}

/// A task: the `index`-th of its stage, from 0.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct TaskId {
    /// Its stage.
    pub stage: Stage,
    /// Its index in the stage.
    pub index: u32,
}

/// One execution of a task. It includes the coordinator's epoch, so it is never reused within a
/// job, and can name files.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct AttemptId {
    /// The epoch of the coordinator that created it.
    pub epoch: Epoch,
    /// A sequence number within that epoch.
    pub number: u64,
}

impl TaskId {
    /// The `index`-th map.
    #[must_use]
    pub const fn map(index: u32) -> Self {
        Self { stage: Stage::Map, index }
    }

    /// The `index`-th reduce.
    #[must_use]
    pub const fn reduce(index: u32) -> Self {
        Self { stage: Stage::Reduce, index }
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "w{:x}", self.0)
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Map => "map",
            Self::Reduce => "reduce",
        })
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = match self.stage {
            Stage::Map => 'm',
            Stage::Reduce => 'r',
        };
        write!(f, "{letter}{}", self.index)
    }
}

impl fmt::Display for AttemptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}a{}", self.epoch.0, self.number)
    }
}

/// A text that is not the name of an attempt.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("invalid attempt ID {0:?} (expected one like e1a7)")]
pub struct ParseIdError(String);

impl FromStr for AttemptId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let parse = || {
            let (epoch, number) = text.strip_prefix('e')?.split_once('a')?;
            Some(Self { epoch: Epoch(epoch.parse().ok()?), number: number.parse().ok()? })
        };
        parse().ok_or_else(|| ParseIdError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempts_name_can_be_read_back() {
        let id = AttemptId { epoch: Epoch(3), number: 17 };
        assert_eq!(id.to_string(), "e3a17");
        assert_eq!("e3a17".parse(), Ok(id));
        for text in ["", "e", "e1", "a1", "e1a", "ea1", "e1a1x", "../e1a1"] {
            assert!(text.parse::<AttemptId>().is_err(), "{text}");
        }
    }
}
