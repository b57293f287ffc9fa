//! Received packet numbers, and when to acknowledge them.
//!
//! The same set detects duplicates: a packet that is in it, or below its floor, is dropped.

use core::time::Duration;

use stdx::Instant;

use crate::v2::frame;
use crate::v2::ranges::Ranges;

/// The limit on stored ranges. Beyond it, the lowest is dropped and the floor rises to its end.
const RANGES_MAX: usize = 256;
/// This many ack-eliciting packets are acknowledged without delay.
const ACK_THRESHOLD: u32 = 2;

/// The set of received packet numbers.
#[derive(Debug)]
pub(crate) struct Received {
    ranges: Ranges,
    /// Everything below counts as received.
    floor: u64,
    /// When the highest one arrived.
    largest_at: Instant,
    /// Ack-eliciting packets received since the last acknowledgement.
    waiting: u32,
    /// The deadline for the next acknowledgement.
    due: Option<Instant>,
    /// Whether there are unacknowledged packets, so that an acknowledgement may be piggybacked.
    news: bool,
}

impl Received {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            ranges: Ranges::new(),
            floor: 0,
            largest_at: now,
            waiting: 0,
            due: None,
            news: false,
        }
    }

    /// Whether a packet is a duplicate, or too old to tell.
    // spec: LSP2-5.1
    pub(crate) fn is_known(&self, packet: u64) -> bool {
        packet < self.floor || self.ranges.contains(packet)
    }

    /// The largest packet number received.
    pub(crate) fn largest(&self) -> Option<u64> {
        self.ranges.last().map(|range| range.end - 1)
    }

    /// Records a new packet.
    // spec: LSP2-5.3
    pub(crate) fn insert(&mut self, now: Instant, packet: u64, eliciting: bool, delay: Duration) {
        let expected = self.ranges.last().map_or(0, |range| range.end);
        self.ranges.insert(packet..packet + 1);
        if self.ranges.len() > RANGES_MAX
            && let Some(lowest) = self.ranges.pop_first()
        {
            self.floor = lowest.end;
        }
        if packet >= expected {
            self.largest_at = now;
        }
        self.news = true;
        if !eliciting {
            return;
        }
        self.waiting += 1;
        let at_once = packet != expected || self.waiting >= ACK_THRESHOLD;
        let due = if at_once { now } else { now.after(delay) };
        self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
    }

    /// When an acknowledgement must be sent.
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Whether an acknowledgement may be piggybacked.
    pub(crate) const fn has_news(&self) -> bool {
        self.news && self.waiting > 0
    }

    /// Whether one must be sent now.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.due.is_some_and(|at| at <= now)
    }

    /// Appends an acknowledgement, and clears its deadline.
    pub(crate) fn put(&mut self, now: Instant, room: usize, packet: &mut Vec<u8>) {
        let micros = now.since(self.largest_at).as_micros();
        let micros = u64::try_from(micros).unwrap_or(u64::MAX);
        frame::put_ack(packet, &self.ranges, micros, room);
        self.waiting = 0;
        self.due = None;
        self.news = false;
    }

    /// Releases spare capacity.
    pub(crate) fn shrink(&mut self) {
        self.ranges.shrink();
    }

    pub(crate) fn check_invariants(&self) {
        self.ranges.check_invariants();
        assert!(self.ranges.len() <= RANGES_MAX, "ranges are bounded");
        assert_eq!(self.due.is_some(), self.waiting > 0, "who waits is answered");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(5);

    // spec: LSP2-5.3
    #[test]
    fn one_packet_waits_and_two_or_a_gap_do_not() {
        let now = Instant::EPOCH;
        let mut received = Received::new(now);
        received.insert(now, 0, true, DELAY);
        assert_eq!(received.due(), Some(now.after(DELAY)));
        received.insert(now, 1, true, DELAY);
        assert!(received.is_due(now));
        let mut packet = Vec::new();
        received.put(now, 100, &mut packet);
        assert_eq!(received.due(), None);
        received.insert(now, 2, false, DELAY);
        assert_eq!(received.due(), None, "nothing that wants an answer");
        received.insert(now, 4, true, DELAY);
        assert!(received.is_due(now), "a gap");
        received.check_invariants();
    }

    // spec: LSP2-5.1
    #[test]
    fn a_packet_counts_once_and_what_is_forgotten_counts_as_known() {
        let now = Instant::EPOCH;
        let mut received = Received::new(now);
        for packet in (0..2_000).step_by(2) {
            assert!(!received.is_known(packet));
            received.insert(now, packet, true, DELAY);
            assert!(received.is_known(packet));
            received.check_invariants();
        }
        assert!(!received.is_known(1_997));
        assert!(received.is_known(11), "too old to tell");
        // Only the last 256 ranges are tracked.
        assert!(!received.is_known(1_487) && received.is_known(1_485));
    }
}
