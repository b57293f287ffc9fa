//! Passes changes from a region to its query actors, one message in flight for each.

use std::sync::Arc;

use crate::change::Change;
use crate::message::Down;
use crate::region::{GAP, Moment, Region};
use crate::vector::Vector;

/// Changes in one message to an actor.
const DOWN_CHANGES_MAX: usize = 1 << 16;
/// The same while it starts: nobody waits for it to answer in between.
const FIRST_CHANGES_MAX: usize = 1 << 20;

impl Region {
    /// Tells the region's actors what is new.
    pub(super) fn inform(&mut self, moment: Moment) {
        let known = Arc::new(self.known.clone());
        let confirmed = self.confirmed;
        for at in 0..self.actors.len() {
            if let Some(down) = self.down_for(at, moment, &known, confirmed) {
                self.downs.push_back((at, down));
            }
        }
    }

    fn down_for(
        &mut self,
        at: usize,
        moment: Moment,
        known: &Arc<Vector>,
        confirmed: bool,
    ) -> Option<Down> {
        let local = self.actors.get_mut(at)?;
        let is_early = local
            .sent_at
            .is_some_and(|sent| moment.now.since(sent) < GAP);
        if !local.has_joined || is_early || local.taken != local.number {
            return None;
        }
        let max = if local.number == 0 {
            FIRST_CHANGES_MAX
        } else {
            DOWN_CHANGES_MAX
        };
        let mut changes = Vec::new();
        let mut through = self.feed.last();
        for (position, change) in self.feed.after(local.sent_through, &self.table) {
            if changes.len() == max {
                through = position - 1;
                break;
            }
            changes.extend(
                change
                    .filter(|change| change.entry.stamp.origin != local.origin)
                    .cloned(),
            );
        }
        let is_all = through == self.feed.last();
        let has_news = !changes.is_empty()
            || !local.drops.is_empty()
            || local.number == 0
            || *local.told != **known
            || local.shift.is_some()
            || local.was_confirmed != confirmed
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
        Some(Down {
            start: local.start,
            number: local.number,
            changes,
            drops: core::mem::take(&mut local.drops),
            known: is_all.then(|| Arc::clone(known)),
            correction_ms: self.clocks.correction_ms(),
            shift,
            confirmed,
        })
    }
}
