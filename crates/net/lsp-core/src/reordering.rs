//! Adaptive reordering thresholds for loss detection.
//!
//! A reordered message looks lost for a while. How long to wait depends on the path, so it is
//! learned, as in RACK (RFC 8985, section 7.2). A duplicate Ack reveals a spurious retransmission,
//! and both thresholds grow a little; consecutive losses without one shrink them. They shrink much
//! more slowly than they grow, because spurious retransmissions are revealed only a round trip
//! after a whole window of them.

use core::time::Duration;

/// The initial packet threshold: later transmissions acknowledged before one counts as lost.
const PACKETS_MIN: u64 = 3;
/// The maximum that reordering doubles it to. Then only the time threshold applies.
const PACKETS_MAX: u64 = 3 << 14;
/// The limit on the extra reordering delay, in sixteenths of an RTT: one RTT.
const SIXTEENTHS_MAX: u32 = 16;
/// After this many losses without a spurious retransmission, both thresholds shrink by a step.
const QUIET_LOSSES: u64 = 64;

/// The thresholds of one connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reordering {
    packets: u64,
    sixteenths: u32,
    quiet_losses: u64,
}

impl Reordering {
    pub(crate) const fn new() -> Self {
        Self { packets: PACKETS_MIN, sixteenths: 0, quiet_losses: 0 }
    }

    /// Raises the thresholds after a spurious retransmission.
    // spec: LSP-9.2
    pub(crate) fn on_needless(&mut self) {
        self.quiet_losses = 0;
        self.packets = (self.packets * 2).min(PACKETS_MAX);
        self.sixteenths = (self.sixteenths + 1).min(SIXTEENTHS_MAX);
    }

    /// Records messages that were declared lost.
    pub(crate) fn on_losses(&mut self, losses: u64) {
        self.quiet_losses += losses;
        if self.quiet_losses >= QUIET_LOSSES {
            self.quiet_losses = 0;
            self.packets = (self.packets / 2).max(PACKETS_MIN);
            self.sixteenths = self.sixteenths.saturating_sub(1);
        }
    }

    /// The packet threshold: later transmissions acknowledged before one counts as lost.
    pub(crate) const fn packets(&self) -> u64 {
        self.packets
    }

    /// The extra time to wait for an acknowledgement, to allow for reordering.
    pub(crate) fn extra_delay(&self, round_trip: Duration) -> Duration {
        round_trip * self.sixteenths / 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // spec: LSP-9.2
    #[test]
    fn thresholds_grow_with_needless_retransmissions_and_shrink_without() {
        let round = Duration::from_millis(160);
        let mut reordering = Reordering::new();
        assert_eq!(reordering.packets(), 3);
        assert_eq!(reordering.extra_delay(round), Duration::ZERO);
        reordering.on_needless();
        assert_eq!(reordering.packets(), 6);
        assert_eq!(reordering.extra_delay(round), Duration::from_millis(10));
        for _ in 0..1_000 {
            reordering.on_needless();
        }
        assert_eq!(reordering.packets(), PACKETS_MAX);
        assert_eq!(reordering.extra_delay(round), round);
        reordering.on_losses(63);
        reordering.on_needless();
        reordering.on_losses(63);
        assert_eq!(reordering.packets(), PACKETS_MAX, "a needless one among them");
        reordering.on_losses(1);
        assert_eq!(reordering.packets(), PACKETS_MAX / 2);
        for _ in 0..100 {
            reordering.on_losses(64);
        }
        assert_eq!(reordering.packets(), 3);
        assert_eq!(reordering.extra_delay(round), Duration::ZERO);
    }
}
