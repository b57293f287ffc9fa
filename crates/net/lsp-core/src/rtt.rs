//! Round-trip time estimation.
//!
//! The estimator of RFC 9002, section 5 (based on RFC 6298): a smoothed mean, a mean deviation, and
//! the minimum. Samples come only from messages that were sent once (Karn's rule), because the Ack
//! of a retransmitted message is ambiguous.

use core::time::Duration;

/// The timer granularity: the minimum margin over the smoothed RTT.
const GRANULARITY: Duration = Duration::from_millis(1);

/// Round-trip time of one connection.
#[derive(Clone, Debug)]
pub(crate) struct RttEstimator {
    latest: Duration,
    smoothed: Duration,
    deviation: Duration,
    min: Option<Duration>,
}

impl RttEstimator {
    pub(crate) fn new(initial: Duration) -> Self {
        Self { latest: initial, smoothed: initial, deviation: initial / 2, min: None }
    }

    /// Adds a sample.
    pub(crate) fn update(&mut self, sample: Duration) {
        self.latest = sample;
        let Some(min) = self.min else {
            self.min = Some(sample);
            self.smoothed = sample;
            self.deviation = sample / 2;
            return;
        };
        self.min = Some(min.min(sample));
        let error = self.smoothed.abs_diff(sample);
        self.deviation = (self.deviation * 3 + error) / 4;
        self.smoothed = (self.smoothed * 7 + sample) / 8;
    }

    /// Restarts from this sample after a path change.
    pub(crate) fn restart(&mut self, sample: Duration) {
        *self = Self::new(sample);
        self.update(sample);
    }

    /// The smoothed mean.
    pub(crate) const fn smoothed(&self) -> Duration {
        self.smoothed
    }

    /// The minimum RTT.
    pub(crate) const fn min(&self) -> Option<Duration> {
        self.min
    }

    /// The probe timeout (RFC 9002, section 6.2.1), at least 9/8 of the smoothed RTT.
    // spec: LSP-9.3
    pub(crate) fn probe_timeout(&self) -> Duration {
        let slack = (self.deviation * 4).max(self.smoothed / 8);
        self.smoothed + slack.max(GRANULARITY)
    }

    /// The time threshold for loss detection: 9/8 of an RTT (RFC 9002, section 6.1.2).
    // spec: LSP-9.2
    pub(crate) fn loss_delay(&self) -> Duration {
        let round = self.smoothed.max(self.latest);
        (round + round / 8).max(GRANULARITY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    // spec: LSP-9.1
    #[test]
    fn the_first_sample_replaces_the_assumption() {
        let mut rtt = RttEstimator::new(ms(333));
        assert!(rtt.probe_timeout() > ms(900));
        rtt.update(ms(50));
        assert_eq!(rtt.smoothed(), ms(50));
        assert_eq!(rtt.probe_timeout(), ms(150));
        assert_eq!(rtt.min(), Some(ms(50)));
    }

    // spec: LSP-9.2 LSP-9.3
    #[test]
    fn steady_samples_shrink_the_timers() {
        let mut rtt = RttEstimator::new(ms(333));
        for _ in 0..100 {
            rtt.update(ms(40));
        }
        assert_eq!(rtt.probe_timeout(), ms(45));
        assert_eq!(rtt.loss_delay(), ms(45));
    }
}
