//! Finding the pending entries that have been idle for longest, for `XREADGROUP CLAIM`.
//!
//! Pending entries are stored by id. An index by delivery time would cost every delivery and every
//! acknowledgement another write, so a bounded number of them is scanned instead.

use super::id::Id;
use super::read::open_group;
use super::stored::{Group, Pending, Stream};
use crate::collections::{Args, Done, Failure, Keyspace, Output};
use crate::limits::STREAM_CLAIM_CANDIDATES_MAX;

/// Up to `count` entries that exist and have been idle for `idle_ms`, the longest idle first.
pub(super) fn due(
    stream: &mut Stream<'_, '_>,
    group: Group,
    idle_ms: u64,
    count: usize,
) -> Result<Vec<(Id, Pending)>, Failure> {
    // Trimmed entries stay pending, and must not use up the limit.
    let (first_id, now_ms) = (stream.first_id()?, stream.now_ms);
    let ranks = stream.pending_ranks(group, None, &(first_id..=Id::MAX))?;
    let ranks = ranks.start..ranks.end.min(ranks.start + STREAM_CLAIM_CANDIDATES_MAX);
    let mut candidates = Vec::new();
    stream.scan_pending(ranks, |id, pending| {
        candidates.extend((pending.idle_ms(now_ms) >= idle_ms).then_some((id, pending)));
        true
    })?;
    // The sort is stable, so entries of one delivery stay in the order of their ids.
    candidates.sort_by_key(|(_, pending)| pending.delivered_ms);
    let mut found = Vec::new();
    for (id, pending) in candidates {
        if found.len() == count {
            break;
        }
        if stream.contains(id)? {
            found.push((id, pending));
        }
    }
    Ok(found)
}

/// `key group`: replies with the delivery date of the entry that would be claimed first, or null.
pub(super) fn oldest_delivery(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
) -> Done {
    let (mut stream, group) = open_group(keyspace, args[1], args[2])?;
    match due(&mut stream, group, 0, 1)?.first() {
        Some((_, pending)) => out.count(pending.delivered_ms),
        None => out.nil(),
    }
    Ok(())
}
