//! Cluster time at this node, from its own clocks and its peers' clock reports.
//!
//! `kv_core::time` defines cluster time, and `kv_core::timekeeper` how a node estimates it. This
//! module reads the clocks, and identifies the nodes whose clocks are wrong.

use core::sync::atomic::{AtomicI64, Ordering};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_core::{ClockReport, ClusterTime, Timekeeper};
use parking_lot::Mutex;
use raft::Membership;
use stdx::{Instant, NodeId};

use crate::clock;

/// A node's estimate of cluster time, shared by all of its threads.
#[derive(Debug)]
pub(crate) struct Timekeeping {
    pub(crate) node: NodeId,
    timekeeper: Mutex<Timekeeper>,
    /// A copy of the engine's time, for callers that must not wait for an entry, or that hold a view:
    /// a second one deadlocks behind a waiting writer.
    published: Mutex<ClusterTime>,
    /// See [`crate::config::Config::clock_error_ms`].
    pub(crate) error_ms: Arc<AtomicI64>,
}

/// Both clocks of this node.
#[derive(Clone, Copy, Debug)]
struct Reading {
    now: Instant,
    date_ms: u64,
}

impl Timekeeping {
    pub(crate) fn new(node: NodeId, applied: ClusterTime, error_ms: Arc<AtomicI64>) -> Self {
        Self {
            node,
            timekeeper: Mutex::new(Timekeeper::new(node, clock::now(), applied)),
            published: Mutex::new(applied),
            error_ms,
        }
    }

    /// `None` if the clocks could not be read simultaneously: the wall clock would appear to jump.
    fn read(&self) -> Option<Reading> {
        let clock::Reading { now, wall, .. } = clock::reading()?;
        let date_ms = self.date_ms(wall);
        Some(Reading { now, date_ms })
    }

    fn date_ms(&self, wall_nanos: u64) -> u64 {
        let error_ms = self.error_ms.load(Ordering::Relaxed);
        (wall_nanos / 1_000_000).saturating_add_signed(error_ms)
    }

    /// This node's estimate of cluster time.
    pub(crate) fn now_ms(&self) -> u64 {
        self.timekeeper.lock().now_ms(clock::now())
    }

    /// The instant at which cluster time reaches `count_ms`; `now` if it already has.
    pub(crate) fn when(&self, now: Instant, count_ms: u64) -> Instant {
        self.timekeeper.lock().when(now, count_ms)
    }

    /// Records that entries up to this time were applied.
    pub(crate) fn applied(&self, time: ClusterTime) {
        self.timekeeper.lock().applied(clock::now(), time);
    }

    pub(crate) fn is_in_step(&self) -> bool {
        self.timekeeper.lock().is_in_step()
    }

    /// Records that this node leads; see [`Timekeeper::lead`].
    pub(crate) fn lead(&self, voters: &BTreeSet<NodeId>, applied: ClusterTime) {
        // The clocks are not read atomically: a pause in between slightly lengthens the uncounted
        // interval.
        let date_ms = self.date_ms(clock::wall_nanos());
        let mut timekeeper = self.timekeeper.lock();
        timekeeper.lead(clock::now(), date_ms, voters, applied);
    }

    /// Records that this node no longer leads.
    pub(crate) fn follow(&self) {
        self.timekeeper.lock().follow();
    }

    /// The corrected offset of the calendar from cluster time, if the current one is wrong.
    ///
    /// `None` while any member runs a version without calendar support, which could not apply it.
    pub(crate) fn correction(&self, members: &Membership, applied: ClusterTime) -> Option<i64> {
        let Reading { now, date_ms } = self.read()?;
        let timekeeper = self.timekeeper.lock();
        timekeeper.correction(now, date_ms, &members.voters, applied)
    }

    /// The clock report for peers; `None` if the clocks cannot be read.
    pub(crate) fn report(&self) -> Option<ClockReport> {
        let Reading { now, date_ms } = self.read()?;
        Some(self.timekeeper.lock().report(now, date_ms))
    }

    /// Records a peer's clock report.
    pub(crate) fn on_report(&self, from: NodeId, report: ClockReport) {
        self.timekeeper.lock().heard(clock::now(), from, report);
    }

    /// Publishes the time of the applied state.
    pub(crate) fn publish(&self, applied: ClusterTime) {
        *self.published.lock() = applied;
    }

    pub(crate) fn published(&self) -> ClusterTime {
        *self.published.lock()
    }

    /// The known offset of each node's wall clock from the cluster's, in milliseconds.
    pub(crate) fn errors(&self, voters: &BTreeSet<NodeId>) -> BTreeMap<NodeId, i64> {
        let applied = self.published();
        let Some(Reading { now, date_ms }) = self.read() else {
            return BTreeMap::new();
        };
        let timekeeper = self.timekeeper.lock();
        if !timekeeper.is_in_step() {
            return BTreeMap::new();
        }
        timekeeper.errors(now, date_ms, voters, applied)
    }
}

/// Formats a clock offset, such as `2 min 5 s ahead`.
#[must_use]
pub fn describe_error(ahead_ms: i64) -> String {
    // Rounded to the nearest second; more precision would not help.
    let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1_000;
    let units = [("d", 86_400, u64::MAX), ("h", 3_600, 24), ("min", 60, 60), ("s", 1, 60)];
    let parts = units.map(|(name, unit, most)| (seconds / unit % most, name));
    let parts = parts.iter().skip_while(|(count, _)| *count == 0).take(2);
    let parts = parts.filter(|(count, _)| *count > 0);
    let parts: Vec<_> = parts.map(|(count, name)| format!("{count} {name}")).collect();
    let size = parts.join(" ");
    let direction = if ahead_ms < 0 { "behind" } else { "ahead" };
    format!("{size} {direction}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_shown_in_the_largest_units() {
        for (ahead_ms, text) in [
            (1_499, "1 s ahead"),
            (-61_000, "1 min 1 s behind"),
            (3_599_999, "1 h ahead"),
            (-90_059_000, "1 d 1 h behind"),
        ] {
            assert_eq!(describe_error(ahead_ms), text);
        }
    }
}
