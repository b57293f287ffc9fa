//! The stored record of a job, which survives a server restart.

use miner_kernels::{Best, Problem};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::limits::{KEY_BYTES_MAX, RECORD_BYTES_MAX};
use crate::nonces::Nonces;
use crate::submission::puzzle;

/// The version of the format.
const VERSION: u32 = 1;
/// The version of a header job's record, so that an older program does not read it as a message
/// job.
const VERSION_OF_HEADER: u32 = 2;

/// The persistent state of a job with a key: the request, the remaining ranges and the best result.
///
/// Ranges in flight count as remaining.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct JobRecord {
    /// The client's key for the job.
    pub key: String,
    /// The kind of `message`.
    pub problem: Problem,
    /// The data to hash: text, or a header in hexadecimal.
    pub message: String,
    /// The whole range.
    pub nonces: Nonces,
    /// The remaining ranges in ascending order; empty when the job is done.
    pub todo: Vec<Nonces>,
    /// The best result so far.
    pub best: Option<Best>,
}

/// Bytes that are not a record.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RecordError {
    /// Not JSON, or not with these keys.
    #[error("not a job record")]
    Json(#[source] serde_json::Error),
    /// A version that this program does not know.
    #[error("job record has version {0}; this program supports {VERSION} and {VERSION_OF_HEADER}")]
    Version(u32),
    /// Its fields are inconsistent.
    #[error("the job record is inconsistent")]
    Contradiction,
}

#[derive(Deserialize, Serialize)]
struct Wire {
    version: u32,
    key: String,
    message: String,
    nonces: Nonces,
    todo: Vec<Nonces>,
    best: Option<(u64, u64)>,
}

impl JobRecord {
    /// Encodes a record as JSON.
    ///
    /// # Panics
    ///
    /// Never: every record is representable in JSON.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let wire = Wire {
            version: match self.problem {
                Problem::Cmu => VERSION,
                Problem::Bitcoin => VERSION_OF_HEADER,
            },
            key: self.key.clone(),
            message: self.message.clone(),
            nonces: self.nonces,
            todo: self.todo.clone(),
            best: self.best.map(|best| (best.hash, best.nonce)),
        };
        serde_json::to_vec(&wire).expect("numbers and text are always JSON")
    }

    /// Decodes a record.
    ///
    /// # Errors
    ///
    /// [`RecordError`] if the bytes are not a valid record.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let wire: Wire = serde_json::from_slice(bytes).map_err(RecordError::Json)?;
        let record = Self {
            problem: match wire.version {
                VERSION => Problem::Cmu,
                VERSION_OF_HEADER => Problem::Bitcoin,
                other => return Err(RecordError::Version(other)),
            },
            key: wire.key,
            message: wire.message,
            nonces: wire.nonces,
            todo: wire.todo,
            best: wire.best.map(|(hash, nonce)| Best { hash, nonce }),
        };
        if record.is_consistent() && bytes.len() <= RECORD_BYTES_MAX {
            Ok(record)
        } else {
            Err(RecordError::Contradiction)
        }
    }

    fn is_consistent(&self) -> bool {
        let apart = self.todo.windows(2).all(|pair| pair[0].last() < pair[1].first());
        let inside = |part: &Nonces| {
            self.nonces.first() <= part.first() && part.last() <= self.nonces.last()
        };
        let left: u128 = self.todo.iter().map(|part| part.count()).sum();
        let best_inside = self.best.is_none_or(|best| self.nonces.contains(best.nonce));
        let is_puzzle = puzzle(self.problem, &self.message, self.nonces).is_ok();
        let any_done = left < self.nonces.count();
        apart
            && is_puzzle
            && self.todo.iter().all(inside)
            && best_inside
            && any_done == self.best.is_some()
            && !self.key.is_empty()
            && self.key.len() <= KEY_BYTES_MAX
    }
}
