//! Tells whether a connection is loaded: whether a message may wait in it long enough to matter.
//!
//! Its task writes in turns, each of which takes the whole queue. A turn is *heavy* if it is large,
//! or if the socket does not take it quickly.

use core::time::Duration;
use std::time::Instant;

/// A turn of this size takes 100 ms at 80 Mbit/s.
const HEAVY_BYTES_MIN: usize = 1 << 20;

/// A smaller turn that takes this long waits for the link.
const HEAVY_TIME_MIN: Duration = Duration::from_millis(20);

/// The time for which bytes that the socket has taken may stay in the buffers of the network.
const BUFFERED_MAX: Duration = Duration::from_secs(2);

/// The recent turns of one connection.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// The start and the bytes of the current turn.
    turn: Option<(Instant, usize)>,
    /// The end of the latest heavy turn, and the longest one in its series.
    heavy: Option<(Instant, Duration)>,
}

impl Load {
    pub(super) const fn begin_turn(&mut self, now: Instant, bytes: usize) {
        self.turn = Some((now, bytes));
    }

    pub(super) fn end_turn(&mut self, now: Instant) {
        if let Some(took) = self.age_if_heavy(now) {
            self.heavy = Some((now, took.max(self.longest(now).unwrap_or_default())));
        }
        self.turn = None;
    }

    /// If the connection is loaded, the longest time for which a message that has not arrived yet
    /// can have been in flight. It waits for one turn, and is written in the next.
    pub(super) fn transit_time(&self, now: Instant, queued_bytes: usize) -> Option<Duration> {
        let (age, longest) = (self.age_if_heavy(now), self.longest(now));
        let is_loaded = queued_bytes >= HEAVY_BYTES_MIN || age.is_some() || longest.is_some();
        is_loaded.then(|| age.unwrap_or_default() + longest.unwrap_or_default() * 2 + BUFFERED_MAX)
    }

    fn age_if_heavy(&self, now: Instant) -> Option<Duration> {
        let (began, bytes) = self.turn?;
        let age = now.duration_since(began);
        (bytes >= HEAVY_BYTES_MIN || age >= HEAVY_TIME_MIN).then_some(age)
    }

    /// The longest turn of the series that lasts at least until the current turn began.
    fn longest(&self, now: Instant) -> Option<Duration> {
        let (ended, longest) = self.heavy?;
        let until = self.turn.map_or(now, |(began, _)| began);
        (until.duration_since(ended) <= BUFFERED_MAX).then_some(longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transit_time_covers_a_message_that_waits_behind_a_heavy_turn() {
        let (start, mut load) = (Instant::now(), Load::default());
        let at = |ms| start + Duration::from_millis(ms);
        load.begin_turn(at(0), 100);
        load.end_turn(at(1));
        assert_eq!(load.transit_time(at(1), 100), None);
        assert!(load.transit_time(at(1), HEAVY_BYTES_MIN).is_some());
        // The message is queued at 10 ms.
        let covers = |load: &Load, ms: u64| {
            load.transit_time(at(ms), 0).is_some_and(|it| it >= Duration::from_millis(ms - 10))
        };
        load.begin_turn(at(10), HEAVY_BYTES_MIN);
        assert!(covers(&load, 10) && covers(&load, 9_000));
        load.end_turn(at(9_000));
        load.begin_turn(at(9_000), 100);
        assert!(covers(&load, 15_000));
        load.end_turn(at(15_000));
        assert!(covers(&load, 17_000));
        assert_eq!(load.transit_time(at(17_001), 0), None);
    }
}
