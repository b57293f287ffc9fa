//! Reclaims expired keys between the first actor's other work.

use std::sync::atomic::Ordering;

use actors::Context;
use geo_core::Incarnation;
use geo_redis::{Keyspace, Reclaimer};

use super::transaction::Transactions;
use super::{Mode, UNSENT_MAX};
use crate::actors::{Query, QueryMessage};

/// With this many records waiting for the disk, the sweep continues only at the next tick.
const RECORDS_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Sweep {
    /// One for each horizon, so that each passes all keys.
    reclaimers: [Reclaimer; 3],
    /// A tick has passed since the last step.
    pub(super) is_due: bool,
    pub(super) is_behind: bool,
}

impl Sweep {
    pub(super) fn new(incarnation: Incarnation, start: u64) -> Self {
        let reclaimer = Reclaimer::new(incarnation, start.saturating_sub(1));
        Self {
            reclaimers: core::array::from_fn(|_| reclaimer.clone()),
            is_due: false,
            is_behind: false,
        }
    }
}

impl Query {
    /// Takes a step if one is due. Returns true if the next should follow at once.
    pub(super) fn reclaim(&mut self, context: &Context<'_, QueryMessage>) -> bool {
        let has_room =
            || self.writing.len() < RECORDS_MAX && self.unsent.lock().len() < UNSENT_MAX / 4;
        let is_due = self.sweep.is_due || self.sweep.is_behind && has_room();
        if !is_due || self.refusal(Mode::Write).is_some() {
            return false;
        }
        (self.sweep.is_due, self.sweep.is_behind) = (false, false);
        for (at, horizon) in self.replica.horizons().clone().into_iter().enumerate() {
            let Some(horizon) = horizon else {
                continue;
            };
            let Transactions { staged, cursors, .. } = &mut self.transactions;
            let mut keys = Keyspace::new(&mut self.replica, staged, cursors, self.wall_ms);
            let progress = self.sweep.reclaimers[at].step(&mut keys, &horizon);
            let changes = keys.into_changes();
            if !changes.is_empty() {
                self.log(context, changes, None);
            }
            self.gauges.expired.fetch_add(progress.expired as u64, Ordering::Relaxed);
            self.sweep.is_behind |= progress.is_behind;
        }
        self.sweep.is_behind
    }
}
