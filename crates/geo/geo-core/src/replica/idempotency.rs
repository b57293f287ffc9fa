//! Idempotency records: the outcome of a request, stored under its idempotency key.
//!
//! A record is logged atomically with the write that it describes, and replicates like any key. It
//! lives in [`Space::Wish`] under a name that no request for coins has.

use bytes::Bytes;
use thiserror::Error;

use crate::change::{Change, Key, Space};
use crate::codec::{Reader, Writer};
use crate::replica::Replica;
use crate::stamp::Time;

/// The longest idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;

/// An empty account name, followed by a byte that starts no region's name.
const PREFIX: [u8; 2] = [0, 0xff];

/// An idempotency key was used for a different request before.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("this idempotency key was already used for a different request")]
pub struct KeyReused;

impl Replica {
    /// The outcome recorded under an idempotency key. `request` is any stable encoding of the
    /// request.
    ///
    /// # Errors
    ///
    /// If the record belongs to a different request.
    pub fn recall(&self, key: &[u8], request: &[u8]) -> Result<Option<[u64; 2]>, KeyReused> {
        let row = self.table.row(Space::Wish, &name(key));
        let Some(record) = row.and_then(|row| row.value) else {
            return Ok(None);
        };
        let mut reader = Reader::plain(record);
        let mut next = || reader.fixed("an idempotency record").ok();
        match (next(), next(), next()) {
            (Some(digest), Some(first), Some(second)) if digest == digest_of(request) => {
                Ok(Some([first, second]))
            }
            _ => Err(KeyReused),
        }
    }

    /// Stamps the record of a request's outcome.
    pub fn record(
        &mut self,
        wall_ms: u64,
        key: &[u8],
        request: &[u8],
        outcome: [u64; 2],
    ) -> Change {
        let mut record = Writer::default();
        for word in [digest_of(request), outcome[0], outcome[1]] {
            record.fixed(word);
        }
        let (space, name) = (Space::Wish, name(key));
        self.write(wall_ms, Key { space, name }, Some(record.into_bytes()), Time::ZERO)
    }
}

pub(crate) fn is_idempotency_record(space: Space, name: &[u8]) -> bool {
    space == Space::Wish && name.starts_with(&PREFIX)
}

fn name(key: &[u8]) -> Bytes {
    [&PREFIX, key].concat().into()
}

fn digest_of(request: &[u8]) -> u64 {
    (request.len() as u64) << 32 | u64::from(crc32c::crc32c(request))
}
