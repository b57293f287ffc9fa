//! Compares the small values of a page of keys in a few round trips.
//!
//! It only confirms that keys are identical. All others get the detailed comparison.

use bytes::Bytes;
use resp::Value;

use super::{Database, deadline_command, deadline_in};
use crate::error::Result;
use crate::keys::{BYTES_IN_FLIGHT_MAX, bytes_of};
use crate::request::{Request, error_of, items, string, unsigned};

/// A key that takes more of the source's memory is read in pages.
const SMALL_BYTES_MAX: u64 = 8 << 10;

/// LZF encodes at most 264 bytes in 3.
const COMPRESSION_MAX: u64 = 88;

impl Database<'_> {
    /// Returns the keys that are large, or may differ.
    pub(super) async fn unconfirmed(&self, keys: Vec<Bytes>) -> Result<Vec<Bytes>> {
        let Some(sizes) = self.source.sizes(&keys).await? else {
            return Ok(keys);
        };
        let (kinds, theirs, ours) = tokio::try_join!(
            self.source.call_on_each("TYPE", &keys),
            self.source.call_on_each(deadline_command(self.has_dates), &keys),
            self.target.call_on_each(deadline_command(true), &keys),
        )?;
        let (mut small, mut rest, mut bytes_max) = (Vec::new(), Vec::new(), 1);
        for (at, key) in keys.into_iter().enumerate() {
            let theirs = deadline_in(&theirs[at], self.has_dates);
            let ours = deadline_in(&ours[at], true);
            match (unsigned(&sizes[at]), self.whole_read(&kinds[at], &key)) {
                (Some(bytes @ ..=SMALL_BYTES_MAX), Some(read)) if self.agree(theirs, ours) => {
                    bytes_max = bytes_max.max(bytes);
                    small.push((key, read));
                }
                _ if theirs.is_none() && ours.is_none() => {}
                _ => rest.push(key),
            }
        }
        let reads = |part: &[(Bytes, Request)]| part.iter().map(|it| it.1.clone()).collect();
        for part in small.chunks(reads_max(bytes_max)) {
            let ours = self.target.replies(reads(part)).await?;
            // A compressed list is far larger than the memory that it takes at the source.
            let expected = ours.iter().map(|reply| match reply {
                Value::Bulk(_) | Value::Null => bytes_of(reply),
                // The target lacks the collection, so its size is unknown.
                _ if items(reply).is_empty() => SMALL_BYTES_MAX * COMPRESSION_MAX,
                _ => bytes_of(reply),
            });
            let count = reads_max(expected.max().unwrap_or(1));
            for (part, ours) in part.chunks(count).zip(ours.chunks(count)) {
                let theirs = self.source.replies(reads(part)).await?;
                for ((key, _), (theirs, ours)) in part.iter().zip(theirs.iter().zip(ours)) {
                    if theirs != ours || error_of(theirs).is_some() {
                        rest.push(key.clone());
                    }
                }
            }
        }
        Ok(rest)
    }

    /// The command that returns all of a value, and fails for any other type.
    fn whole_read(&self, kind: &Value, key: &Bytes) -> Option<Request> {
        let on_key = |name| Request::of(name).key(key);
        Some(match &string(kind)[..] {
            b"string" => on_key("GET"),
            b"hash" if !self.has_field_deadlines => on_key("HGETALL"),
            b"list" => on_key("LRANGE").arg("0").arg("-1"),
            b"set" => on_key("SMEMBERS"),
            b"zset" => on_key("ZRANGE").arg("0").arg("-1").arg("WITHSCORES"),
            _ => return None,
        })
    }
}

/// How many replies of this size may be in flight.
fn reads_max(bytes: u64) -> usize {
    usize::try_from(u64::from(BYTES_IN_FLIGHT_MAX) / bytes).map_or(1, |count| count.max(1))
}
