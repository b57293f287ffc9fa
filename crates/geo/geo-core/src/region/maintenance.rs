//! Periodic work: tombstone collection, expiry of idempotency records, and trimming of lists.

use core::time::Duration;

use stdx::Instant;

use crate::codec::Record;
use crate::moment::Moment;
use crate::planted::planted;
use crate::region::peer::{Peer, Seed};
use crate::region::{Region, horizon, members, outage, packets, repair, sessions};
use crate::stamp::Stamp;
use crate::vector::Vector;

/// The interval between rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// Tombstones collected in one round.
pub(super) const COLLECTED_MAX: usize = 100_000;
/// Overwritten tombstones that may stay in the queue, besides one for each current tombstone.
const SUPERSEDED_MAX: usize = 1_024;

/// An idempotency record is kept this long, unless there are more than [`RECEIPTS_MAX`].
const RECEIPT_LASTS: Duration = Duration::from_hours(24);
const RECEIPTS_MAX: usize = 1_000_000;
/// Idempotency records that expire in one tick.
const EXPIRED_MAX: usize = 20_000;

/// The limit on samples of the feed's position.
const MARKS_MAX: usize = 4_096;

impl Region {
    /// The number of changes that a peer has not acknowledged, and the age of the oldest in
    /// milliseconds.
    pub(super) fn behind(&self, name: &str, now: Instant) -> (u64, u64) {
        let Some(peer) = self.peers.get(name) else {
            return (0, 0);
        };
        let count = self.table.count_after(peer.out.confirmed) as u64;
        let since = self.marks.get(mark_of(self, peer)).map_or(now, |(at, _)| *at);
        let age = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
        (count, if count == 0 { 0 } else { age })
    }
}

pub(super) fn upkeep(hub: &mut Region, moment: Moment) {
    let last = hub.table.position();
    if hub.marks.back().is_none_or(|(_, position)| *position != last) {
        if hub.marks.len() == MARKS_MAX {
            // The sample that dates a peer's lag stays, however long the partition lasts.
            let is_needed = |at| hub.peers.values().any(|peer| mark_of(hub, peer) == at);
            let unused = (0..MARKS_MAX).find(|at| !is_needed(*at));
            hub.marks.remove(unused.unwrap_or(0));
        }
        hub.marks.push_back((moment.now, last));
    }
    packets::accept_forwarded(hub);
    sessions::inquire(hub, moment);
    expire(hub, moment);
    drop_superseded(hub);
    let is_due = moment.now.since(hub.upkept) >= PAUSE;
    if (is_due || hub.is_collection_behind)
        && (moment.now >= hub.membership.keeps_until || !hub.is_solitary())
    {
        collect(hub, moment.now);
        // A backlog is collected at every tick, or fast deletions would outrun the rounds.
        hub.is_collection_behind = hub.tombstones.len() > COLLECTED_MAX;
    }
    if !is_due {
        return;
    }
    hub.upkept = moment.now;
    members::inherit(hub, moment);
    repair::suspect(hub, moment);
    horizon::advance(hub, moment);
    let peers = &hub.peers;
    hub.hidden.retain(|_, hidden| !peers.values().all(|peer| peer.known.dominates(hidden)));
    if hub.pending_records.is_empty() && hub.membership.rejected_at.is_none() {
        // A peer may have forgotten this region during its absence.
        members::register(hub, moment);
    }
}

/// Deletes old idempotency records. Their age is measured on the monotonic clock, so a wrong
/// wall clock expires none early.
fn expire(hub: &mut Region, moment: Moment) {
    let mut deletions = Vec::new();
    while deletions.len() < EXPIRED_MAX
        && let Some((since, _)) = hub.receipts.front()
        && (hub.receipts.len() > RECEIPTS_MAX || moment.now.since(*since) >= RECEIPT_LASTS)
        && let Some((_, record)) = hub.receipts.pop_front()
    {
        let row = hub.table.row(record.key.space, &record.key.name);
        if row.is_some_and(|row| row.value == record.entry.value.as_deref()) {
            deletions.push(hub.write(moment, record.key.clone(), None));
        }
    }
    if !deletions.is_empty() {
        hub.log_changes(deletions, None);
    }
}

/// Removes overwritten tombstones from the queue once they are most of it. Collection passes
/// them only while every region is reachable.
fn drop_superseded(hub: &mut Region) {
    if hub.tombstones.len() > 2 * hub.table.deleted() + SUPERSEDED_MAX {
        let table = &hub.table;
        hub.tombstones.retain(|it| {
            let row = table.row(it.key.space, &it.key.name);
            row.is_some_and(|row| row.stamp == it.entry.stamp)
        });
    }
}

/// Collects the tombstones that every region has durably.
///
/// Packets are ordered, so everything that a peer sent before it reported the tombstone has
/// been merged. No older write can arrive, and the key cannot return.
fn collect(hub: &mut Region, now: Instant) {
    // Records that are not yet durable have arrived but are not merged.
    if !hub.pending_records.is_empty() {
        return;
    }
    let (mut dropped, mut orphans) = (outage::collectable(hub, now), Vec::new());
    // A region that was never contacted may have older writes, so it counts as unreachable.
    let knows_all = hub.seeds.iter().all(|seed| is_tracked(hub, seed));
    while knows_all
        && dropped.len() + orphans.len() < COLLECTED_MAX
        && let Some(tombstone) = hub.tombstones.front()
    {
        let (key, stamp) = (&tombstone.key, tombstone.entry.stamp);
        let row = hub.table.row(key.space, &key.name);
        if row.is_some_and(|row| row.stamp == stamp)
            && let Some(position) = hub.table.position_of(key)
        {
            let is_unsent = row.is_some_and(|it| it.is_eviction())
                && hub.peers.values().any(|it| it.out.confirmed < position);
            if !is_unsent && is_everywhere(hub, stamp, position) {
                dropped.push((key.clone(), stamp));
            } else if hub.known.covers(stamp) || hub.is_running(stamp.origin.life()) {
                break;
            } else {
                orphans.push(tombstone.clone());
            }
        }
        hub.tombstones.pop_front();
    }
    let stamps = orphans.iter().map(|orphan| orphan.entry.stamp);
    sessions::adopt_orphans(hub, &stamps.map(|it| (it.origin, it.time)).collect());
    hub.tombstones.extend(orphans);
    if dropped.is_empty() {
        return;
    }
    for (key, stamp) in &dropped {
        hub.table.drop_deleted(key, *stamp);
        for held in hub.transfers.values_mut().map(|it| &mut it.changes) {
            if held.get(key).is_some_and(|it| it.entry.stamp <= *stamp) {
                held.remove(key);
            }
        }
    }
    for actor in &mut hub.actors {
        actor.drops.extend(dropped.iter().cloned());
    }
    let collected: Vector = dropped.iter().map(|(_, it)| (it.origin, it.time)).collect();
    hub.collected.join(&collected);
    hub.tickets += 1;
    let record = Record { collected, ..Record::default() };
    hub.records.push_back((hub.tickets, record));
}

/// Whether collection already waits for the region at a `--join` address.
fn is_tracked(hub: &Region, seed: &Seed) -> bool {
    let address = Some(&seed.address);
    !hub.awaits(seed) || hub.peers.values().any(|peer| peer.address.as_ref() == address)
}

fn is_everywhere(hub: &Region, stamp: Stamp, position: u64) -> bool {
    let has = |peer: &Peer| peer.incarnation.is_some() && peer.known.covers(stamp);
    is_at_actors(hub, stamp, position)
        && (planted!(hub.config, EarlyCollection) || hub.peers.values().all(has))
}

pub(super) fn is_at_actors(hub: &Region, stamp: Stamp, position: u64) -> bool {
    hub.actors.iter().all(|actor| {
        actor.has_joined && actor.taken_through >= position && actor.clear >= stamp.time
    })
}

/// The index of the first sample of the feed that a peer has not acknowledged.
fn mark_of(hub: &Region, peer: &Peer) -> usize {
    hub.marks.partition_point(|(_, position)| *position <= peer.out.confirmed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{Key, Space};
    use crate::region::Config;
    use crate::{Incarnation, State};

    #[test]
    fn deleting_one_key_again_and_again_takes_bounded_memory_while_a_region_is_silent() {
        let mut config = Config::new("eu", "eu", Incarnation::new(1));
        config.joins = vec!["us".into()];
        let (now, wall_ms) = (Instant::EPOCH, 1_800_000_000_000);
        let moment = Moment { now, wall_ms };
        let mut region = Region::new(config, State::new(0), moment);
        for name in core::iter::once("once").chain(["hot"; 10_000]) {
            let (space, name) = (Space::Value, name.into());
            let change = region.write(moment, Key { space, name }, None);
            region.apply_change(&change);
        }
        assert_eq!(region.tombstones.len(), 10_001);
        upkeep(&mut region, moment);
        let names: Vec<_> = region.tombstones.iter().map(|it| &it.key.name).collect();
        assert_eq!(names, ["once", "hot"]);
    }
}
