//! Periodic work: tombstone collection, expiry of idempotency records, and trimming of lists.

use core::time::Duration;

use stdx::Instant;

use crate::change::Key;
use crate::codec::Record;
use crate::moment::Moment;
use crate::planted::planted;
use crate::region::Region;
use crate::region::peer::{Peer, Seed};
use crate::share::BACKLOG_DIVISOR;
use crate::stamp::Stamp;
use crate::vector::Vector;

/// The interval between rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// Tombstones collected in one round.
const COLLECTED_MAX: usize = 100_000;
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
    pub(super) fn upkeep(&mut self, moment: Moment) {
        let last = self.table.position();
        if self.marks.back().is_none_or(|(_, position)| *position != last) {
            if self.marks.len() == MARKS_MAX {
                // The sample that dates a peer's lag stays, however long the partition lasts.
                let is_needed = |at| self.peers.values().any(|peer| self.mark_of(peer) == at);
                let unused = (0..MARKS_MAX).find(|at| !is_needed(*at));
                self.marks.remove(unused.unwrap_or(0));
            }
            self.marks.push_back((moment.now, last));
        }
        self.accept_forwarded();
        self.inquire(moment);
        self.expire(moment);
        self.drop_superseded();
        let is_due = moment.now.since(self.upkept) >= PAUSE;
        if (is_due || self.is_collection_behind)
            && (moment.now >= self.membership.keeps_until || !self.is_solitary())
        {
            self.collect(moment.now);
            // A backlog is collected at every tick, or fast deletions would outrun the rounds.
            self.is_collection_behind = self.tombstones.len() > COLLECTED_MAX;
        }
        if !is_due {
            return;
        }
        self.upkept = moment.now;
        self.inherit(moment);
        self.suspect(moment);
        self.advance_horizon(moment);
        let peers = &self.peers;
        self.hidden.retain(|_, hidden| !peers.values().all(|peer| peer.known.dominates(hidden)));
        if self.pending_records.is_empty() && self.membership.rejected_at.is_none() {
            // A peer may have forgotten this region during its absence.
            self.register(moment);
        }
    }

    /// Deletes old idempotency records. Their age is measured on the monotonic clock, so a wrong
    /// wall clock expires none early.
    fn expire(&mut self, moment: Moment) {
        let mut deletions = Vec::new();
        while deletions.len() < EXPIRED_MAX
            && let Some((since, _)) = self.receipts.front()
            && (self.receipts.len() > RECEIPTS_MAX || moment.now.since(*since) >= RECEIPT_LASTS)
            && let Some((_, record)) = self.receipts.pop_front()
        {
            let row = self.table.row(record.key.space, &record.key.name);
            if row.is_some_and(|row| row.value == record.entry.value.as_deref()) {
                deletions.push(self.write(moment, record.key.clone(), None));
            }
        }
        if !deletions.is_empty() {
            self.log_changes(deletions, None);
        }
    }

    /// Removes overwritten tombstones from the queue once they are most of it. Collection passes
    /// them only while every region is reachable.
    fn drop_superseded(&mut self) {
        if self.tombstones.len() > 2 * self.table.deleted() + SUPERSEDED_MAX {
            let table = &self.table;
            self.tombstones.retain(|it| {
                let row = table.row(it.key.space, &it.key.name);
                row.is_some_and(|row| row.stamp == it.entry.stamp)
            });
        }
    }

    /// Collects the tombstones that every region has durably.
    ///
    /// Packets are ordered, so everything that a peer sent before it reported the tombstone has
    /// been merged. No older write can arrive, and the key cannot return.
    fn collect(&mut self, now: Instant) {
        // Records that are not yet durable have arrived but are not merged. And a region that was
        // never contacted may have older writes.
        if !self.pending_records.is_empty() || !self.seeds.iter().all(|seed| self.is_tracked(seed))
        {
            return;
        }
        let (mut dropped, mut orphans) = (self.collect_evictions(now), Vec::new());
        while dropped.len() + orphans.len() < COLLECTED_MAX
            && let Some(tombstone) = self.tombstones.front()
        {
            let (key, stamp) = (&tombstone.key, tombstone.entry.stamp);
            let row = self.table.row(key.space, &key.name);
            if row.is_some_and(|row| row.stamp == stamp)
                && let Some(position) = self.table.position_of(key)
            {
                let is_unsent = row.is_some_and(|it| it.is_eviction())
                    && self.peers.values().any(|it| it.out.confirmed < position);
                if !is_unsent && self.is_everywhere(stamp, position) {
                    dropped.push((key.clone(), stamp));
                } else if self.known.covers(stamp) || self.is_running(stamp.origin.life()) {
                    break;
                } else {
                    orphans.push(tombstone.clone());
                }
            }
            self.tombstones.pop_front();
        }
        let stamps = orphans.iter().map(|orphan| orphan.entry.stamp);
        self.adopt_orphans(&stamps.map(|it| (it.origin, it.time)).collect());
        self.tombstones.extend(orphans);
        if dropped.is_empty() {
            return;
        }
        for (key, stamp) in &dropped {
            self.table.drop_deleted(key, *stamp);
            for held in self.transfers.values_mut().map(|it| &mut it.changes) {
                if held.get(key).is_some_and(|it| it.entry.stamp <= *stamp) {
                    held.remove(key);
                }
            }
        }
        for actor in &mut self.actors {
            actor.drops.extend(dropped.iter().cloned());
        }
        let collected: Vector = dropped.iter().map(|(_, it)| (it.origin, it.time)).collect();
        self.collected.join(&collected);
        self.tickets += 1;
        let record = Record { collected, ..Record::default() };
        self.records.push_back((self.tickets, record));
    }

    /// The evictions to collect without the unreachable regions. Those then need a full resync, so
    /// this starts only once the evictions are a good part of the table.
    fn collect_evictions(&mut self, now: Instant) -> Vec<(Key, Stamp)> {
        let mut dropped = Vec::new();
        if self.peers.values().all(|it| it.is_reachable(now)) {
            self.tombstones.append(&mut self.evictions);
        }
        let absent = self.horizons.current.as_ref().and_then(|it| it.absent.as_ref());
        let is_due = self.evictions.len() > self.table.len() / BACKLOG_DIVISOR;
        let Some(absent) = absent.filter(|_| is_due) else {
            return dropped;
        };
        while dropped.len() < COLLECTED_MAX
            && let Some(eviction) = self.evictions.front()
        {
            let (key, stamp) = (&eviction.key, eviction.entry.stamp);
            if absent.covers(stamp) || !self.known.covers(stamp) {
                self.tombstones.push_back(eviction.clone());
            } else if self.table.row(key.space, &key.name).is_some_and(|it| it.stamp == stamp)
                && let Some(position) = self.table.position_of(key)
            {
                let is_settled = |peer: &Peer| {
                    if peer.known.covers(stamp) {
                        peer.out.confirmed >= position
                    } else {
                        !peer.is_reachable(now)
                    }
                };
                if !self.is_at_actors(stamp, position) || !self.peers.values().all(is_settled) {
                    break;
                }
                dropped.push((key.clone(), stamp));
            }
            self.evictions.pop_front();
        }
        // Only a new session can be a full resync.
        for peer in self.peers.values_mut().filter(|it| !it.is_reachable(now)) {
            peer.out.restart_from(peer.out.confirmed);
        }
        dropped
    }

    /// Whether collection already waits for the region at a `--join` address.
    fn is_tracked(&self, seed: &Seed) -> bool {
        let address = Some(&seed.address);
        !self.awaits(seed) || self.peers.values().any(|peer| peer.address.as_ref() == address)
    }

    fn is_everywhere(&self, stamp: Stamp, position: u64) -> bool {
        let has = |peer: &Peer| peer.incarnation.is_some() && peer.known.covers(stamp);
        self.is_at_actors(stamp, position)
            && (planted!(self.config, EarlyCollection) || self.peers.values().all(has))
    }

    fn is_at_actors(&self, stamp: Stamp, position: u64) -> bool {
        self.actors.iter().all(|actor| {
            actor.has_joined && actor.taken_through >= position && actor.clear >= stamp.time
        })
    }

    /// The index of the first sample of the feed that a peer has not acknowledged.
    fn mark_of(&self, peer: &Peer) -> usize {
        self.marks.partition_point(|(_, position)| *position <= peer.out.confirmed)
    }

    /// The number of changes that a peer has not acknowledged, and the age of the oldest in
    /// milliseconds.
    pub(super) fn behind(&self, name: &str, now: Instant) -> (u64, u64) {
        let Some(peer) = self.peers.get(name) else {
            return (0, 0);
        };
        let count = self.table.count_after(peer.out.confirmed) as u64;
        let since = self.marks.get(self.mark_of(peer)).map_or(now, |(at, _)| *at);
        let age = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
        (count, if count == 0 { 0 } else { age })
    }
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
        region.upkeep(moment);
        let names: Vec<_> = region.tombstones.iter().map(|it| &it.key.name).collect();
        assert_eq!(names, ["once", "hot"]);
    }
}
