//! Detects writes that a session has seen but that were lost with a region or its disk.
//!
//! A write is lost if its process is not running as a member, and no member has the write after a
//! barrier that began after the session was presented. Sessions then stop waiting for it. The
//! version vector is left alone, so the write is still accepted if its region returns after all.

use crate::moment::Moment;
use crate::region::barrier::Barrier;
use crate::region::{Region, barrier};
use crate::share::{LOST_WRITERS_MAX, LostWrites};
use crate::stamp::Incarnation;
use crate::vector::Vector;

#[derive(Debug, Default)]
pub(super) struct Inquiry {
    queued: Vector,
    current: Option<(Vector, Barrier)>,
    lost: Vector,
}

impl Region {
    /// Takes writes that sessions are waiting for, and returns those that are known to be lost.
    /// The others are investigated, so a later call may return them.
    pub fn on_missing(&mut self, missing: &Vector) -> Option<LostWrites> {
        let mut lost = LostWrites::default();
        for (origin, time) in missing.beyond(&self.known).iter() {
            let current = self.inquiry.current.as_ref();
            // A solitary region that has never heard of a writer may itself have lost its data.
            let is_unrelated = self.known.of_life(origin.life()).is_empty() && self.is_solitary();
            if self.inquiry.lost.time(origin) >= time {
                lost.seen.raise(origin, time);
                lost.survived.raise(origin, self.known.time(origin));
            } else if !self.is_running(origin.life())
                && !is_unrelated
                && current.is_none_or(|(writes, _)| writes.time(origin) < time)
                && self.inquiry.queued.iter().len() < LOST_WRITERS_MAX
            {
                self.inquiry.queued.raise(origin, time);
            }
        }
        (!lost.seen.is_empty()).then_some(lost)
    }

    pub(super) fn is_running(&self, incarnation: Incarnation) -> bool {
        incarnation == self.config.life
            || self.peers.values().any(|peer| peer.incarnation == Some(incarnation))
    }
}

pub(super) fn inquire(hub: &mut Region, moment: Moment) {
    if !hub.confirmed {
        return;
    }
    let Some((writes, mut barrier)) = hub.inquiry.current.take() else {
        if !hub.inquiry.queued.is_empty() {
            let writes = core::mem::take(&mut hub.inquiry.queued);
            hub.inquiry.current = Some((writes, barrier::begin(hub, moment)));
        }
        return;
    };
    if !barrier.is_passed(&hub.peers, &hub.known) {
        hub.inquiry.current = Some((writes, barrier));
        return;
    }
    if hub.inquiry.lost.iter().len() > LOST_WRITERS_MAX {
        hub.inquiry.lost = Vector::default();
    }
    for (origin, time) in writes.beyond(&hub.known).iter() {
        if !hub.is_running(origin.life()) {
            hub.inquiry.lost.raise(origin, time);
        }
    }
}

/// Unblocks tombstones that arrived without their writer's vector entry, because a transfer was
/// cut short. If the writer has lost its data, that entry never comes. No member has any of the
/// writes before such a tombstone that this region lacks, so it counts them as known.
pub(super) fn adopt_orphans(hub: &mut Region, tombstones: &Vector) {
    if let Some(lost) = hub.on_missing(tombstones) {
        hub.log_changes(Vec::new(), Some(lost.seen));
    }
}
