//! Tracks cluster time between entries, and chooses the leader's timestamps. Cluster time is a
//! monotonic *count* of milliseconds and a *calendar*, its offset to wall-clock time.
//!
//! Nodes exchange clock readings when they connect and every second. From these and its own clocks,
//! each node derives:
//!
//! * the count, which a new leader continues from its predecessor with its own monotonic clock;
//! * the date that a majority agrees on, to which the leader corrects the calendar;
//! * which nodes have a wrong wall clock.
//!
//! The agreed date is an interval, from the latest date that a majority's clocks have reached to
//! the earliest that a majority's clocks have not passed. If all clocks are known, this is the
//! median. No single clock can move either end past another clock.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use stdx::{Instant, NodeId};

use crate::time::ClusterTime;

/// The interval at which nodes exchange clock reports, and leaders check the calendar.
pub const REPORT_PERIOD: Duration = Duration::from_secs(1);

/// The calendar's largest deviation from the agreed date before it is corrected. Message delays
/// make other nodes' clocks appear late by the length of the delay.
pub const CALENDAR_ERROR_MS: i64 = 500;

/// The clock offset beyond which a node is reported.
pub const ASTRAY_MS: u64 = 1_000;

/// The number of recent reports that are compared. The least delayed one is the most accurate.
const REPORTS_KEPT: usize = 4;

/// Reports older than this are ignored.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);

/// A node's clock readings, as sent to its peers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClockReport {
    /// Its wall clock, in milliseconds since 1970.
    pub date_ms: u64,
    /// The count, if it knows it.
    pub count_ms: Option<u64>,
    /// Whether it leads, so that its count is the cluster's.
    pub leads: bool,
}

/// The last few offsets of another clock from this node's.
#[derive(Clone, Debug, Default)]
struct Differences(VecDeque<i64>);

impl Differences {
    fn add(&mut self, difference_ms: i64) {
        if self.0.len() == REPORTS_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(difference_ms);
    }

    /// The most accurate offset: delays only ever make a clock appear late.
    fn truest(&self) -> i64 {
        self.0.iter().copied().max().unwrap_or_default()
    }
}

#[derive(Clone, Debug)]
struct Peer {
    /// Its wall clock minus this node's monotonic clock.
    dates: Differences,
    reported_at: Instant,
}

/// One node's estimate of cluster time.
#[derive(Clone, Debug)]
pub struct Timekeeper {
    node: NodeId,
    /// The count minus this node's monotonic clock.
    ahead_ms: i64,
    /// Whether that offset comes from a leader; otherwise uncounted time has passed.
    in_step: bool,
    leads: bool,
    /// The last leader, and the offsets of its count.
    leader: Option<(NodeId, Differences)>,
    peers: BTreeMap<NodeId, Peer>,
}

/// The interval of dates that a majority agrees on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Agreed {
    reached_ms: i64,
    not_passed_ms: i64,
}

impl Timekeeper {
    /// Starts from the node's last applied time.
    #[must_use]
    pub fn new(node: NodeId, now: Instant, applied: ClusterTime) -> Self {
        Self {
            node,
            ahead_ms: signed(applied.now_ms()) - millis(now),
            in_step: false,
            leads: false,
            leader: None,
            peers: BTreeMap::new(),
        }
    }

    /// This node's estimate of the count.
    #[must_use]
    pub fn now_ms(&self, now: Instant) -> u64 {
        unsigned(millis(now) + self.ahead_ms)
    }

    /// The instant at which the count reaches `count_ms`; `now` if it already has.
    #[must_use]
    pub fn when(&self, now: Instant, count_ms: u64) -> Instant {
        let left = count_ms.saturating_sub(self.now_ms(now));
        now.after(Duration::from_millis(left))
    }

    /// Records the time of an applied entry.
    pub fn applied(&mut self, now: Instant, time: ClusterTime) {
        self.ahead_ms = self.ahead_ms.max(signed(time.now_ms()) - millis(now));
    }

    /// This node's report for its peers.
    #[must_use]
    pub fn report(&self, now: Instant, date_ms: u64) -> ClockReport {
        ClockReport { date_ms, count_ms: self.in_step.then(|| self.now_ms(now)), leads: self.leads }
    }

    /// Handles a peer's report.
    pub fn heard(&mut self, now: Instant, from: NodeId, report: ClockReport) {
        let here = millis(now);
        self.peers.retain(|_, peer| now.since(peer.reported_at) <= REPORT_AGE_MAX);
        let peer = self
            .peers
            .entry(from)
            .or_insert_with(|| Peer { dates: Differences::default(), reported_at: now });
        peer.reported_at = now;
        peer.dates.add(signed(report.date_ms) - here);
        let Some(count_ms) = report.count_ms.filter(|_| !self.leads) else {
            return;
        };
        let ahead_ms = signed(count_ms) - here;
        if report.leads {
            let leader = self.leader.take().filter(|(leader, _)| *leader == from);
            let (_, mut counts) = leader.unwrap_or_else(|| (from, Differences::default()));
            counts.add(ahead_ms);
            self.ahead_ms = counts.truest();
            self.leader = Some((from, counts));
        } else if !self.in_step {
            self.ahead_ms = self.ahead_ms.max(ahead_ms);
        }
        self.in_step = true;
    }

    /// Whether a leader can continue the count immediately. If not, it must apply everything that
    /// earlier leaders may have committed, and then call [`Self::lead`], before it stamps anything.
    #[must_use]
    pub const fn is_in_step(&self) -> bool {
        self.in_step
    }

    /// Called when this node becomes leader: its count is now the cluster's. If no leader counted
    /// for a while, the elapsed time is what a majority's clocks agree on.
    pub fn lead(
        &mut self,
        now: Instant,
        date_ms: u64,
        voters: &BTreeSet<NodeId>,
        applied: ClusterTime,
    ) {
        self.applied(now, applied);
        if !self.in_step {
            let agreed = self.agreed(now, date_ms, voters);
            // Without the reports of a majority, the leader's own clock decides.
            let date_ms = agreed.map_or_else(|| signed(date_ms), |agreed| agreed.reached_ms);
            let count_ms = applied.count_at(date_ms);
            self.ahead_ms = self.ahead_ms.max(count_ms.saturating_sub(millis(now)));
            self.in_step = true;
        }
        self.leads = true;
    }

    /// Called when this node stops leading.
    pub fn follow(&mut self) {
        self.leads = false;
        self.leader = None;
    }

    /// The corrected offset of the calendar from the count, if it is wrong now.
    #[must_use]
    pub fn correction(
        &self,
        now: Instant,
        date_ms: u64,
        voters: &BTreeSet<NodeId>,
        applied: ClusterTime,
    ) -> Option<i64> {
        let agreed = self.agreed(now, date_ms, voters)?;
        let count_ms = self.now_ms(now).max(applied.now_ms());
        let shown_ms = signed(applied.date_of(count_ms));
        let right_ms = agreed.clamp(shown_ms);
        (right_ms.abs_diff(shown_ms) > CALENDAR_ERROR_MS.unsigned_abs())
            .then(|| right_ms - signed(count_ms))
    }

    /// The offset of each reporting node's wall clock from the cluster's; positive if it is ahead.
    #[must_use]
    pub fn errors(
        &self,
        now: Instant,
        date_ms: u64,
        voters: &BTreeSet<NodeId>,
        applied: ClusterTime,
    ) -> BTreeMap<NodeId, i64> {
        let count_ms = self.now_ms(now).max(applied.now_ms());
        let shown_ms = signed(applied.date_of(count_ms));
        let agreed = self.agreed(now, date_ms, voters);
        let right_ms = agreed.map_or(shown_ms, |agreed| agreed.clamp(shown_ms));
        self.dates(now, date_ms).map(|(node, date_ms)| (node, date_ms - right_ms)).collect()
    }

    /// The current wall clock of each node, as far as it is known.
    fn dates(&self, now: Instant, date_ms: u64) -> impl Iterator<Item = (NodeId, i64)> {
        let here = millis(now);
        let fresh = move |peer: &Peer| now.since(peer.reported_at) <= REPORT_AGE_MAX;
        let peers = self.peers.iter().filter(move |(_, peer)| fresh(peer));
        peers
            .map(move |(node, peer)| (*node, here + peer.dates.truest()))
            .chain([(self.node, signed(date_ms))])
    }

    /// The agreed interval; `None` if the clocks of fewer than a majority are known.
    fn agreed(&self, now: Instant, date_ms: u64, voters: &BTreeSet<NodeId>) -> Option<Agreed> {
        let dates = self.dates(now, date_ms);
        let mut dates: Vec<i64> =
            dates.filter(|(node, _)| voters.contains(node)).map(|(_, date_ms)| date_ms).collect();
        dates.sort_unstable();
        let majority = voters.len() / 2 + 1;
        let reached = dates.len().checked_sub(majority)?;
        Some(Agreed { reached_ms: dates[reached], not_passed_ms: dates[majority - 1] })
    }
}

impl Agreed {
    fn clamp(self, date_ms: i64) -> i64 {
        // With fewer than all clocks the interval may be wide; it is never empty.
        date_ms.clamp(self.reached_ms, self.not_passed_ms)
    }
}

/// Small enough that sums and differences cannot overflow.
const MILLIS_MAX: i64 = i64::MAX / 4;

fn signed(millis: u64) -> i64 {
    i64::try_from(millis).map_or(MILLIS_MAX, |millis| millis.min(MILLIS_MAX))
}

fn unsigned(millis: i64) -> u64 {
    u64::try_from(millis).unwrap_or(0)
}

fn millis(now: Instant) -> i64 {
    signed(now.as_nanos() / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::from_nanos(5_000_000_000);

    /// The agreed interval among `voters` voters. The first date is this node's own.
    fn agreed(voters: u64, dates: &[u64]) -> Option<(i64, i64)> {
        let mut timekeeper = Timekeeper::new(NodeId::new(1), NOW, ClusterTime::default());
        for (id, date_ms) in (2..).zip(&dates[1..]) {
            let report = ClockReport { date_ms: *date_ms, count_ms: None, leads: false };
            timekeeper.heard(NOW, NodeId::new(id), report);
        }
        let voters = (1..=voters).map(NodeId::new).collect();
        let agreed = timekeeper.agreed(NOW, dates[0], &voters)?;
        Some((agreed.reached_ms, agreed.not_passed_ms))
    }

    #[test]
    fn a_majority_agrees_on_what_no_single_clock_can_move() {
        assert_eq!(agreed(1, &[7]), Some((7, 7)));
        assert_eq!(agreed(3, &[100, 900, 110]), Some((110, 110)));
        assert_eq!(agreed(3, &[100, 0, 110]), Some((100, 100)));
        // One node is down: either remaining clock may be the wrong one.
        assert_eq!(agreed(3, &[100, 900]), Some((100, 900)));
        assert_eq!(agreed(3, &[100]), None);
        assert_eq!(agreed(4, &[1, 2, 3, 4]), Some((2, 3)));
        assert_eq!(agreed(5, &[5, 1, 900, 4, 3]), Some((4, 4)));
        assert_eq!(agreed(2, &[5, 6, 900]), Some((5, 6)), "learners have no say");
    }
}
