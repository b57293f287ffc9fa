//! Passes changes from a region to its query actors, one message in flight for each.

use std::sync::Arc;

use crate::change::Change;
use crate::message::Down;
use crate::region::{GAP, Local, Moment, Region};
use crate::share::Share;
use crate::table::Table;
use crate::vector::Vector;

/// Changes in one message to an actor.
const DOWN_CHANGES_MAX: usize = 1 << 16;

/// An actor that is behind by more keys than this, and than this fraction of the table, gets the
/// whole table. It cannot adopt segments while it lags, so it would hold a copy of each change.
const BACKLOG_KEYS_MAX: usize = 2 * DOWN_CHANGES_MAX;
const BACKLOG_DIVISOR: usize = 8;

/// New segments alone are worth a message once the table has this many keys.
const SHARED_KEYS_MIN: usize = 1 << 10;

impl Region {
    /// Queues the updates that are due for the region's actors.
    pub(super) fn inform(&mut self, moment: Moment) {
        let known = Arc::new(self.known.clone());
        let confirmed = self.confirmed;
        for at in 0..self.actors.len() {
            if let Some((down, is_whole)) = self.down_for(at, moment, &known, confirmed) {
                let share = self.share_for(at, &down, is_whole);
                self.downs.push_back((at, down, share));
            }
        }
    }

    fn share_for(&mut self, at: usize, down: &Down, is_whole: bool) -> Share {
        let mut share = Share {
            clock_base_ms: self.clocks.correction().base_ms,
            ..Share::default()
        };
        // An actor that lags would have to keep its older rows beside the new segments.
        if down.known.is_none() {
            return share;
        }
        let generation = self.table.generation();
        let is_new = core::mem::replace(&mut self.actors[at].generation, generation) != generation;
        if is_whole {
            self.told_bytes.0 += self.table.all().map(|row| row.bytes() as u64).sum::<u64>();
            share.table = Some(Box::new(self.table.clone()));
        } else if is_new {
            share.segments = Some(self.table.segments());
        }
        share
    }

    /// An actor's next message, and whether the whole table takes the place of its changes.
    fn down_for(
        &mut self,
        at: usize,
        moment: Moment,
        known: &Arc<Vector>,
        confirmed: bool,
    ) -> Option<(Down, bool)> {
        let local = self.actors.get_mut(at)?;
        let is_early = local
            .sent_at
            .is_some_and(|sent| moment.now.since(sent) < GAP);
        if !local.has_joined || is_early || local.taken != local.number {
            return None;
        }
        let since = local.behind_since.unwrap_or(local.sent_through);
        let backlog_max = BACKLOG_KEYS_MAX.max(self.table.len() / BACKLOG_DIVISOR);
        let is_whole = local.number == 0 || self.table.count_after(since) > backlog_max;
        let (mut changes, through) = if is_whole {
            (Vec::new(), self.table.position())
        } else {
            news(&self.table, local)
        };
        let is_all = through == self.table.position();
        local.behind_since = (!is_all).then_some(since);
        let has_news = !changes.is_empty()
            || !local.drops.is_empty()
            || is_whole
            || *local.told != **known
            || local.shift.is_some()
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
            local.told = Arc::clone(known);
        }
        self.told_bytes.0 += changes.iter().map(Change::bytes).sum::<usize>() as u64;
        let shift = local.shift.take();
        if let Some(shift) = &shift
            && let Some(&origin) = shift.writers.get(&local.origin)
        {
            local.origin = origin;
        }
        let down = Down {
            start: local.start,
            number: local.number,
            changes,
            drops: core::mem::take(&mut local.drops),
            known: is_all.then(|| Arc::clone(known)),
            correction_ms: self.clocks.correction_ms(),
            shift,
            confirmed,
        };
        Some((down, is_whole))
    }
}

/// The next changes for an actor, and the position that they reach.
fn news(table: &Table, local: &Local) -> (Vec<Change>, u64) {
    let mut changes = Vec::new();
    for (position, row) in table.feed(local.sent_through) {
        if changes.len() == DOWN_CHANGES_MAX {
            return (changes, position - 1);
        }
        if row.stamp.origin != local.origin {
            changes.push(row.to_change());
        }
    }
    (changes, table.position())
}
