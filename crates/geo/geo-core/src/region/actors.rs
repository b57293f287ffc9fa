//! Passes changes between a region and its query actors, one message in flight for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::change::Change;
use crate::message::{Down, Up};
use crate::meta::has_transactions;
use crate::moment::Moment;
use crate::region::{GAP, Local, Region, claims};
use crate::share::{BACKLOG_DIVISOR, Share, SharedTable};
use crate::table::{TOGETHER, Table};
use crate::vector::Vector;

/// The limit on changes in one message to an actor.
const DOWN_CHANGES_MAX: usize = 1 << 16;

/// A backlog is small up to one key for this many bytes of a packet: 131,072 keys by default.
const BACKLOG_KEY_BYTES: usize = 32;

/// From this many keys on, new segments are sent to the actors even if nothing else has changed.
const SHARED_KEYS_MIN: usize = 1 << 10;

impl Region {
    /// Handles an actor's report of its durable writes.
    pub fn on_up(&mut self, actor: usize, up: Up) {
        let Some(local) = self.actors.get_mut(actor) else {
            return;
        };
        if up.start < local.start {
            return;
        }
        if up.joins {
            *local = Local { start: up.start, has_joined: true, ..Local::default() };
        }
        (local.origin, local.clear) = (up.origin, up.clear);
        local.taken = up.taken;
        if local.taken == local.number {
            local.taken_through = local.sent_through;
        }
        let is_current = local.sent_through == self.table.position();
        let mut changes = up.changes.into_iter();
        while !changes.as_slice().is_empty() {
            self.table.fetch_changes(changes.as_slice());
            for change in changes.as_slice().iter().take(TOGETHER) {
                take_own(self, change);
            }
            // Drop the changes in a batch: each drop is an atomic operation, which would stall on
            // its merge's stores.
            changes.nth(TOGETHER - 1);
        }
        // The feed has gained only the actor's own writes, so nothing in it is new to the actor.
        if is_current && !up.joins {
            self.actors[actor].sent_through = self.table.position();
        }
    }
}

/// Queues the updates that are due for the region's actors.
pub(super) fn inform(hub: &mut Region, moment: Moment) {
    let known = Arc::new(hub.known.clone());
    let backlog_max = backlog_max(hub);
    // Most actors are at the same position.
    let mut backlogs = BTreeMap::new();
    for at in usize::from(hub.is_torn())..hub.actors.len() {
        let local = &hub.actors[at];
        let is_early = local.sent_at.is_some_and(|sent| moment.now.since(sent) < GAP);
        if !local.has_joined || is_early || local.taken != local.number {
            continue;
        }
        let since = (local.number > 0).then_some(local.sent_through);
        let start = local.behind_since.unwrap_or(local.sent_through);
        let count = || hub.table.count_after(start);
        let is_whole =
            since.is_none() || *backlogs.entry(start).or_insert_with(count) > backlog_max;
        if let Some(down) = down_for(hub, at, moment, &known, is_whole) {
            let mut share = share_for(hub, at, &down);
            share.table = is_whole.then(|| share_table(hub, since));
            hub.outbox.updates.push_back((at, down, share));
        }
    }
}

/// An actor that is behind by more keys gets the whole table. Every actor but the writer would
/// copy each change, and none can adopt segments while it lags.
fn backlog_max(hub: &Region) -> usize {
    let keys = hub.config.packet_bytes / BACKLOG_KEY_BYTES;
    keys.max(hub.table.len() / BACKLOG_DIVISOR) / hub.actors.len().saturating_sub(1).max(1)
}

fn share_table(hub: &mut Region, since: Option<u64>) -> Box<SharedTable> {
    if since.is_none() {
        hub.outbox.update_bytes += hub.table.all().map(|row| row.bytes() as u64).sum::<u64>();
    }
    Box::new(SharedTable { table: hub.table.share(), since, latest: hub.clocks.latest() })
}

fn share_for(hub: &mut Region, at: usize, down: &Down) -> Share {
    let mut share = Share { clock_base_ms: hub.clocks.correction().base_ms, ..Share::default() };
    // An actor that lags would have to keep its older rows beside the new segments.
    if down.known.is_none() {
        return share;
    }
    if at == 0 {
        *share.horizons = hub.horizons.all();
    }
    let generation = hub.table.generation();
    if core::mem::replace(&mut hub.actors[at].generation, generation) != generation {
        share.segments = Some(hub.table.segments());
    }
    share
}

/// An actor's next message. It has no changes if the whole table takes their place.
fn down_for(
    hub: &mut Region,
    at: usize,
    moment: Moment,
    known: &Arc<Vector>,
    is_whole: bool,
) -> Option<Down> {
    let (local, confirmed) = (&mut hub.actors[at], hub.confirmed);
    let since = local.behind_since.unwrap_or(local.sent_through);
    let limit = if at == 0 && has_transactions(&hub.table) { usize::MAX } else { DOWN_CHANGES_MAX };
    let (mut changes, through) =
        if is_whole { (Vec::new(), hub.table.position()) } else { news(&hub.table, local, limit) };
    let is_all = through == hub.table.position();
    local.behind_since = (!is_all).then_some(since);
    let has_news = !changes.is_empty()
        || !local.drops.is_empty()
        || is_whole
        || *local.announced != **known
        || local.was_confirmed != confirmed
        || local.generation != hub.table.generation() && hub.table.len() >= SHARED_KEYS_MIN
        || local.asked;
    local.sent_through = through;
    if !has_news {
        local.taken_through = through;
        return None;
    }
    if local.judges_from.is_some_and(|from| local.taken >= from) {
        changes.extend(hub.claims.values().cloned());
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
    hub.outbox.update_bytes += changes.iter().map(Change::bytes).sum::<usize>() as u64;
    Some(Down {
        start: local.start,
        number: local.number,
        changes,
        drops: core::mem::take(&mut local.drops),
        known: is_all.then(|| Arc::clone(known)),
        correction_ms: hub.clocks.correction().ms,
        confirmed,
    })
}

/// Applies a change of one of the region's actors.
fn take_own(hub: &mut Region, change: &Change) {
    claims::settle(hub, change);
    hub.apply_change(change);
    let stamp = change.row().stamp;
    hub.known.raise(stamp.origin, stamp.time);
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
