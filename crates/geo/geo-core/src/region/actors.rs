//! Passes changes from a region to its query actors, one message in flight for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::change::Change;
use crate::message::Down;
use crate::meta::has_transactions;
use crate::moment::Moment;
use crate::region::{Access, GAP, Local, Region};
use crate::share::{BACKLOG_DIVISOR, Share, SharedTable};
use crate::table::Table;
use crate::vector::Vector;

/// The limit on changes in one message to an actor.
const DOWN_CHANGES_MAX: usize = 1 << 16;

/// A backlog is small up to one key for this many bytes of a packet: 131,072 keys by default.
const BACKLOG_KEY_BYTES: usize = 32;

/// From this many keys on, new segments are sent to the actors even if nothing else has changed.
const SHARED_KEYS_MIN: usize = 1 << 10;

impl Region {
    /// Queues the updates that are due for the region's actors.
    pub(super) fn inform(&mut self, moment: Moment) {
        let has_old_peer = self.peers.values().any(|it| it.incarnation.is_some() && !it.reads_time);
        if core::mem::replace(&mut self.has_old_peer, has_old_peer) != has_old_peer {
            self.ask_actors();
        }
        let known = Arc::new(self.known.clone());
        let backlog_max = self.backlog_max();
        // Most actors are at the same position.
        let mut backlogs = BTreeMap::new();
        for at in usize::from(self.is_torn())..self.actors.len() {
            let local = &self.actors[at];
            let is_early = local.sent_at.is_some_and(|sent| moment.now.since(sent) < GAP);
            if !local.has_joined || is_early || local.taken != local.number {
                continue;
            }
            let since = (local.number > 0).then_some(local.sent_through);
            let start = local.behind_since.unwrap_or(local.sent_through);
            let count = || self.table.count_after(start);
            let is_whole =
                since.is_none() || *backlogs.entry(start).or_insert_with(count) > backlog_max;
            if let Some(down) = self.down_for(at, moment, &known, is_whole) {
                let mut share = self.share_for(at, &down);
                share.table = is_whole.then(|| self.share_table(since));
                self.downs.push_back((at, down, share));
            }
        }
    }

    /// An actor that is behind by more keys gets the whole table. Every actor but the writer would
    /// copy each change, and none can adopt segments while it lags.
    fn backlog_max(&self) -> usize {
        let keys = self.config.packet_bytes / BACKLOG_KEY_BYTES;
        keys.max(self.table.len() / BACKLOG_DIVISOR) / self.actors.len().saturating_sub(1).max(1)
    }

    fn share_table(&mut self, since: Option<u64>) -> Box<SharedTable> {
        if since.is_none() {
            self.sent_bytes.0 += self.table.all().map(|row| row.bytes() as u64).sum::<u64>();
        }
        Box::new(SharedTable { table: self.table.share(), since, latest: self.clocks.latest() })
    }

    fn share_for(&mut self, at: usize, down: &Down) -> Share {
        let mut share = Share {
            clock_base_ms: self.clocks.correction().base_ms,
            horizon: self.horizons.current.clone().filter(|_| at == 0 && down.known.is_some()),
            has_old_peer: self.has_old_peer,
            ..Share::default()
        };
        // Until then a peer may yet verify the time, and no expired key is replaced.
        if self.access() == Access::Full {
            share.gaps.clone_from(&self.gaps.unverified);
        }
        // An actor that lags would have to keep its older rows beside the new segments.
        if down.known.is_none() {
            return share;
        }
        let generation = self.table.generation();
        if core::mem::replace(&mut self.actors[at].generation, generation) != generation {
            share.segments = Some(self.table.segments());
        }
        share
    }

    /// An actor's next message. It has no changes if the whole table takes their place.
    fn down_for(
        &mut self,
        at: usize,
        moment: Moment,
        known: &Arc<Vector>,
        is_whole: bool,
    ) -> Option<Down> {
        let (local, confirmed) = (&mut self.actors[at], self.confirmed);
        let since = local.behind_since.unwrap_or(local.sent_through);
        let limit =
            if at == 0 && has_transactions(&self.table) { usize::MAX } else { DOWN_CHANGES_MAX };
        let (mut changes, through) = if is_whole {
            (Vec::new(), self.table.position())
        } else {
            news(&self.table, local, limit)
        };
        let is_all = through == self.table.position();
        local.behind_since = (!is_all).then_some(since);
        let has_news = !changes.is_empty()
            || !local.drops.is_empty()
            || is_whole
            || *local.announced != **known
            || local.was_confirmed != confirmed
            || local.generation != self.table.generation() && self.table.len() >= SHARED_KEYS_MIN
            || local.asked;
        local.sent_through = through;
        if !has_news {
            local.taken_through = through;
            return None;
        }
        if local.judges_from.is_some_and(|from| local.taken >= from) {
            changes.extend(self.claims.values().cloned());
        }
        local.number += 1;
        if is_all && confirmed {
            local.judges_from = local.judges_from.or(Some(local.number));
        }
        local.sent_at = Some(moment.now);
        local.was_confirmed = confirmed;
        local.asked = false;
        if is_all {
            local.announced = Arc::clone(known);
        }
        self.sent_bytes.0 += changes.iter().map(Change::bytes).sum::<usize>() as u64;
        Some(Down {
            start: local.start,
            number: local.number,
            changes,
            drops: core::mem::take(&mut local.drops),
            known: is_all.then(|| Arc::clone(known)),
            correction_ms: self.clocks.correction().ms,
            shift: None,
            confirmed,
        })
    }
}

/// The next changes for an actor, and the position that they reach.
fn news(table: &Table, local: &Local, limit: usize) -> (Vec<Change>, u64) {
    let mut changes = Vec::new();
    for (position, row) in table.feed(local.sent_through) {
        if changes.len() == limit {
            return (changes, position - 1);
        }
        if row.stamp.origin != local.origin || row.is_eviction() {
            changes.push(row.to_change());
        }
    }
    (changes, table.position())
}
