//! Garbage collection of tombstones.
//!
//! A tombstone is collected once every region has it durably. Packets are ordered, so everything
//! that a peer sent before it reported the tombstone has been merged, and the key cannot return.
//!
//! So that an outage takes bounded memory, many tombstones are also collected without the absent
//! regions. Such a region gets a full resync when it returns, in which it deletes the keys that
//! this region has had and no longer has. Only a write that this region never received can then
//! beat a deletion.
//!
//! The resync is due because the region lacks a collected stamp. An eviction has the stamp of the
//! evicted write, which the region may have. Such a tombstone goes only behind a *fence*: a later
//! write of the hub, whose stamp counts as collected.

use std::collections::{BTreeMap, VecDeque};

use stdx::Instant;

use crate::change::{Change, Key};
use crate::planted::planted;
use crate::region::config::Config;
use crate::region::local::Local;
use crate::region::peer::Peer;
use crate::share::BACKLOG_DIVISOR;
use crate::stamp::{Incarnation, Stamp};
use crate::table::{Row, Table};
use crate::vector::Vector;

/// Tombstones collected in one round.
const COLLECTED_MAX: usize = 100_000;

/// Overwritten tombstones that may stay in the queue, besides one for each current tombstone.
const SUPERSEDED_MAX: usize = 1_024;

/// The tombstones of deletions are kept up to this size, or that of a packet if it is larger, so
/// that they beat concurrent writes after an ordinary partition.
const KEPT_BYTES_MIN: usize = 8 << 10;

/// The uncollected tombstones, and what has been collected.
#[derive(Debug)]
pub(super) struct Tombstones {
    /// Oldest first.
    deletions: VecDeque<Change>,
    /// Those of evictions. They join the others while no region is absent.
    evictions: VecDeque<Change>,
    /// The time up to which each origin's tombstones were collected.
    collected: Vector,
}

/// Which replicas have which writes: all that collection reads of its region.
#[derive(Clone, Copy)]
pub(super) struct Replicas<'a> {
    pub(super) now: Instant,
    /// Every region that may have data is among the peers.
    pub(super) knows_all: bool,
    pub(super) config: &'a Config,
    pub(super) table: &'a Table,
    pub(super) known: &'a Vector,
    pub(super) hidden: &'a BTreeMap<Key, Vector>,
    pub(super) peers: &'a BTreeMap<Box<str>, Peer>,
    pub(super) actors: &'a [Local],
    /// The hub's latest fence, and its position in the feed.
    pub(super) fence: Option<(Stamp, u64)>,
}

/// Tombstones that the tables may drop.
pub(super) type Garbage = Vec<(Key, Stamp)>;

/// The result of a collection without the absent regions.
#[derive(Debug, Default)]
pub(super) struct Forced {
    pub(super) garbage: Garbage,
    /// The fence, if some of the garbage depends on it.
    pub(super) fence: Option<Stamp>,
    /// More can go once the hub has written a new fence.
    pub(super) wants_fence: bool,
    kept: Vec<Change>,
}

impl Tombstones {
    /// Starts with the tombstones of a recovered table.
    pub(super) fn new(mut deletions: Vec<Change>, collected: Vector) -> Self {
        deletions.sort_unstable_by_key(|tombstone| tombstone.entry.stamp);
        Self { deletions: deletions.into(), evictions: VecDeque::new(), collected }
    }

    pub(super) fn push(&mut self, row: &Row<'_>) {
        let queue = if row.is_eviction() { &mut self.evictions } else { &mut self.deletions };
        queue.push_back(row.to_change());
    }

    pub(super) const fn collected(&self) -> &Vector {
        &self.collected
    }

    /// The queued tombstones of deletions, oldest first.
    #[cfg(test)]
    pub(super) const fn deletions(&self) -> &VecDeque<Change> {
        &self.deletions
    }

    /// Whether more are queued than one round collects.
    pub(super) fn has_backlog(&self) -> bool {
        self.deletions.len() > COLLECTED_MAX
    }

    /// Removes overwritten tombstones from the queue once they are most of it. Collection passes
    /// them only while every region is reachable.
    pub(super) fn drop_superseded(&mut self, table: &Table) {
        if self.deletions.len() > 2 * table.deleted() + SUPERSEDED_MAX {
            self.deletions.retain(|it| current_row(table, it).is_some());
        }
    }

    /// Takes the tombstones that every region has. Also returns the stamps of the *orphans*, which
    /// stay: no version vector covers them, and their writers have stopped.
    pub(super) fn take_acknowledged(&mut self, replicas: Replicas<'_>) -> (Garbage, Vector) {
        if replicas
            .peers
            .values()
            .all(|it| it.is_present(replicas.now) || it.is_relayed(replicas.now))
        {
            self.deletions.append(&mut self.evictions);
        }
        let (mut garbage, mut orphans) = (Vec::new(), Vec::new());
        while garbage.len() + orphans.len() < COLLECTED_MAX
            && let Some(tombstone) = self.deletions.front()
        {
            if let Some((row, position)) = replicas.find(tombstone) {
                if replicas.is_everywhere(&row, position) {
                    garbage.push((tombstone.key.clone(), row.stamp));
                } else if replicas.known.covers(row.stamp)
                    || replicas.is_running(row.stamp.origin.life())
                {
                    break;
                } else {
                    orphans.push(tombstone.clone());
                }
            }
            self.deletions.pop_front();
        }
        let stamps = orphans.iter().map(|it| (it.entry.stamp.origin, it.entry.stamp.time));
        let stamps = stamps.collect();
        self.deletions.extend(orphans);
        (garbage, stamps)
    }

    /// Takes the tombstones to collect without the absent regions, which may have the writes of
    /// `absent`. A full resync costs as much as the table, so this starts only once they are a good
    /// part of it.
    pub(super) fn take_despite(&mut self, absent: &Vector, replicas: Replicas<'_>) -> Forced {
        let table = replicas.table;
        let count_max = table.len() / BACKLOG_DIVISOR;
        let are_many = table.deleted() > count_max
            && table.deleted_bytes() > replicas.config.packet_bytes.max(KEPT_BYTES_MIN);
        let mut forced = Forced::default();
        let replicas = Replicas { fence: replicas.fence.filter(|_| are_many), ..replicas };
        if are_many || self.evictions.len() > count_max {
            replicas.take_settled(absent, &mut self.evictions, &mut forced);
        }
        if are_many {
            replicas.take_settled(absent, &mut self.deletions, &mut forced);
        }
        self.deletions.extend(forced.kept.drain(..));
        // Replacing a fence that is still in flight would put the collection off again and again.
        forced.wants_fence &=
            are_many && replicas.fence.is_none_or(|(stamp, _)| replicas.is_at_present(stamp));
        forced
    }

    /// Records that tombstones have been dropped, and returns the entries to log.
    pub(super) fn on_dropped(&mut self, garbage: &Garbage, fence: Option<Stamp>) -> Vector {
        for queue in [&mut self.deletions, &mut self.evictions] {
            // The peak of an outage would otherwise count against the memory limit for good.
            if queue.capacity() > 4 * queue.len() + SUPERSEDED_MAX {
                queue.shrink_to_fit();
            }
        }
        let stamps = garbage.iter().map(|(_, stamp)| *stamp).chain(fence);
        let collected = stamps.map(|it| (it.origin, it.time)).collect();
        self.collected.join(&collected);
        collected
    }
}

impl<'a> Replicas<'a> {
    /// A tombstone's row and its position in the feed, unless it has been overwritten.
    fn find(self, tombstone: &Change) -> Option<(Row<'a>, u64)> {
        current_row(self.table, tombstone).zip(self.table.position_of(&tombstone.key))
    }

    fn is_running(self, incarnation: Incarnation) -> bool {
        incarnation == self.config.life
            || self.peers.values().any(|peer| peer.incarnation == Some(incarnation))
    }

    fn is_everywhere(self, row: &Row<'_>, position: u64) -> bool {
        // No version vector shows an eviction, which has the stamp of the evicted write. A region
        // that relays it keeps it until it has passed it on.
        let is_sent = |peer: &Peer| {
            !row.is_eviction() || peer.out.confirmed >= position || peer.is_relayed(self.now)
        };
        let has = |peer: &Peer| {
            planted!(self.config, EarlyCollection)
                || peer.progress().is_some_and(|it| it.known.covers(row.stamp))
        };
        self.is_at_actors(row.stamp, position)
            && self.peers.values().all(|it| is_sent(it) && has(it))
    }

    fn is_at_actors(self, stamp: Stamp, position: u64) -> bool {
        self.actors.iter().all(|actor| {
            actor.has_joined && actor.taken_through >= position && actor.clear >= stamp.time
        })
    }

    fn is_at_present(self, stamp: Stamp) -> bool {
        self.peers.values().all(|it| !it.is_present(self.now) || it.known.covers(stamp))
    }

    /// The fence, if it follows a position, and if exactly the peers that have not acknowledged
    /// that position would get a full resync by it.
    fn fence_behind(self, position: u64) -> Option<Stamp> {
        let (stamp, _) = self.fence.filter(|(_, at)| *at > position)?;
        let is_served = |peer: &Peer| match peer.known.covers(stamp) {
            true => peer.out.confirmed >= position,
            false => !peer.is_present(self.now),
        };
        self.peers.values().all(is_served).then_some(stamp)
    }

    /// Takes the first tombstones of a queue, as far as all but the absent regions have them.
    fn take_settled(self, absent: &Vector, queue: &mut VecDeque<Change>, forced: &mut Forced) {
        let Forced { garbage, fence, wants_fence, kept } = forced;
        let kept_max = kept.len() + COLLECTED_MAX;
        while garbage.len() < COLLECTED_MAX
            && kept.len() < kept_max
            && let Some(tombstone) = queue.front()
        {
            if let Some((row, position)) = self.find(tombstone) {
                let (key, stamp) = (&tombstone.key, row.stamp);
                let is_settled = |peer: &Peer| match peer.known.covers(stamp) {
                    true => !row.is_eviction() || peer.out.confirmed >= position,
                    false => !peer.is_present(self.now),
                };
                let is_owed = |peer: &Peer| !peer.is_present(self.now) && !is_settled(peer);
                // A resync deletes only what the vector covers.
                let is_covered = self.known.covers(stamp)
                    && self.hidden.get(key).is_none_or(|replaced| self.known.dominates(replaced));
                let is_shared = || absent.covers(stamp) || self.peers.values().any(is_owed);
                // What is kept moves behind newer tombstones, where no other collection reaches it.
                if self.knows_all && self.is_everywhere(&row, position) {
                    garbage.push((key.clone(), stamp));
                } else if !is_covered {
                    kept.push(tombstone.clone());
                } else if row.is_eviction() && is_shared() {
                    let behind = self.fence_behind(position);
                    if behind.is_some() && self.is_at_actors(stamp, position) {
                        garbage.push((key.clone(), stamp));
                        *fence = behind;
                    } else {
                        kept.push(tombstone.clone());
                        *wants_fence |= behind.is_none();
                    }
                } else if self.is_at_actors(stamp, position) && self.peers.values().all(is_settled)
                {
                    garbage.push((key.clone(), stamp));
                } else {
                    return;
                }
            }
            queue.pop_front();
        }
    }
}

fn current_row<'a>(table: &'a Table, tombstone: &Change) -> Option<Row<'a>> {
    let row = table.row(tombstone.key.space, &tombstone.key.name);
    row.filter(|row| row.stamp == tombstone.entry.stamp)
}
