//! Collects tombstones without the regions that are unreachable, so that an outage takes bounded
//! memory.
//!
//! Such a region gets a full resync when it returns, in which it deletes the keys that this region
//! has had and no longer has. Only a write that this region never received can then beat a deletion.

use std::collections::VecDeque;

use stdx::Instant;

use crate::change::{Change, Key};
use crate::region::Region;
use crate::region::maintenance::{COLLECTED_MAX, is_at_actors};
use crate::region::peer::Peer;
use crate::share::BACKLOG_DIVISOR;
use crate::stamp::Stamp;
use crate::vector::Vector;

/// The tombstones of deletions are kept up to this size, or that of a packet if it is larger, so
/// that they beat concurrent writes after an ordinary partition.
const KEPT_BYTES_MIN: usize = 8 << 10;

/// The tombstones to collect without the unreachable regions. A full resync costs as much as the
/// table, so this starts only once they are a good part of it.
pub(super) fn collectable(hub: &mut Region, now: Instant) -> Vec<(Key, Stamp)> {
    if hub.peers.values().all(|it| it.is_reachable(now)) {
        hub.tombstones.append(&mut hub.evictions);
    }
    let Some(absent) = hub.horizons.current.as_ref().and_then(|it| it.absent.clone()) else {
        return Vec::new();
    };
    let (mut dropped, count_max) = (Vec::new(), hub.table.len() / BACKLOG_DIVISOR);
    let are_many = hub.table.deleted() > count_max
        && hub.table.deleted_bytes() > hub.config.packet_bytes.max(KEPT_BYTES_MIN);
    let mut kept = Vec::new();
    if are_many || hub.evictions.len() > count_max {
        let mut queue = core::mem::take(&mut hub.evictions);
        take_settled(hub, now, &absent, &mut queue, (&mut dropped, &mut kept));
        hub.evictions = queue;
    }
    if are_many {
        let mut queue = core::mem::take(&mut hub.tombstones);
        take_settled(hub, now, &absent, &mut queue, (&mut dropped, &mut kept));
        hub.tombstones = queue;
    }
    hub.tombstones.extend(kept);
    for (key, _) in &dropped {
        hub.hidden.remove(key);
    }
    if !dropped.is_empty() {
        // Only a new session can be a full resync.
        for peer in hub.peers.values_mut().filter(|it| !it.is_reachable(now)) {
            peer.out.restart_from(peer.out.confirmed);
        }
    }
    dropped
}

/// Takes the first tombstones of a queue, as far as the actors and the reachable regions have them.
fn take_settled(
    hub: &Region,
    now: Instant,
    absent: &Vector,
    queue: &mut VecDeque<Change>,
    (dropped, kept): (&mut Vec<(Key, Stamp)>, &mut Vec<Change>),
) {
    let kept_max = kept.len() + COLLECTED_MAX;
    while dropped.len() < COLLECTED_MAX
        && kept.len() < kept_max
        && let Some(tombstone) = queue.front()
    {
        let (key, stamp) = (&tombstone.key, tombstone.entry.stamp);
        let row = hub.table.row(key.space, &key.name).filter(|it| it.stamp == stamp);
        if let Some((row, position)) = row.zip(hub.table.position_of(key)) {
            let is_settled = |peer: &Peer| match peer.known.covers(stamp) {
                true => !row.is_eviction() || peer.out.confirmed >= position,
                false => !peer.is_reachable(now),
            };
            // A resync deletes only what the vector covers, and is not due for an evicted write
            // that the absent region has.
            let is_covered = hub.known.covers(stamp)
                && hub.hidden.get(key).is_none_or(|replaced| hub.known.dominates(replaced));
            if !is_covered || row.is_eviction() && absent.covers(stamp) {
                kept.push(tombstone.clone());
            } else if is_at_actors(hub, stamp, position) && hub.peers.values().all(is_settled) {
                dropped.push((key.clone(), stamp));
            } else {
                return;
            }
        }
        queue.pop_front();
    }
}
