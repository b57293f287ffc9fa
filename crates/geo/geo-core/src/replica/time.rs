//! A replica's view of the write clock, and the pace of its hybrid logical clock.

use crate::moment::{AHEAD_MAX_MS, Moment, monotonic_ms, signed};
use crate::planted::planted;
use crate::replica::Replica;
use crate::share::Horizon;
use crate::stamp::{Stamp, Time};

/// The write clock stands still rather than going back by up to this much. A clock that is further
/// ahead of it runs by itself.
const SLACK_MS: u64 = 1_000;

/// Nanoseconds per raw unit of a clock that runs by itself: about half the speed of real time.
const AHEAD_UNIT_NANOS: u128 = 32;

impl Replica {
    /// Takes a reading of the clocks, and cancels a step of the wall clock. Call it before reading
    /// or writing with that reading's `wall_ms`.
    pub fn on_time(&mut self, moment: Moment) {
        self.correction_ms = self.correction.at(moment);
        let mut time_ms = self.reference_ms(moment.wall_ms);
        if let Some((then, before_ms)) = self.timed {
            let never_goes_back = planted!(self.identity, TimeNeverGoesBack);
            if never_goes_back || before_ms.saturating_sub(time_ms) <= SLACK_MS {
                time_ms = time_ms.max(before_ms);
            }
            if planted!(self.identity, SuspensionIgnored) {
                let elapsed_ms = monotonic_ms(moment.now) - monotonic_ms(then);
                time_ms = before_ms.saturating_add_signed(elapsed_ms);
            }
            self.correction_ms = signed(time_ms) - signed(moment.wall_ms);
            // After stamps from a clock that was ahead, a plain hybrid logical clock would only
            // count, and the busier region would win every conflict until real time caught up.
            let last = self.clock.last();
            if last.millis() > time_ms.saturating_add(SLACK_MS) {
                let units = moment.now.since(then).as_nanos() / AHEAD_UNIT_NANOS;
                let units = u64::try_from(units).unwrap_or(0);
                self.clock.observe(Time::from_raw(last.raw().saturating_add(units)));
            }
        }
        self.timed = Some((moment.now, time_ms));
    }

    /// The write clock at a reading of the wall clock.
    #[must_use]
    pub const fn reference_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add_signed(self.correction_ms)
    }

    /// The time by which keys expire at a reading of the wall clock: that reading.
    #[must_use]
    #[inline]
    pub fn expiry_ms(&self, wall_ms: u64) -> u64 {
        if planted!(self.identity, TimeNeverGoesBack) {
            self.reference_ms(wall_ms)
        } else {
            wall_ms
        }
    }

    /// The earliest time of its next write.
    #[must_use]
    pub fn next_time(&self, wall_ms: u64) -> Time {
        self.clock.last().next().max(Time::of_millis(self.reference_ms(wall_ms)))
    }

    /// Whether a write can be stamped after a session's time. If that is far ahead of every known
    /// stamp, the session's writes must arrive first: a client can put any time in its token.
    #[must_use]
    pub fn can_follow(&self, wall_ms: u64, after: Time) -> bool {
        let limit = Time::of_millis(self.reference_ms(wall_ms).saturating_add(AHEAD_MAX_MS));
        after <= limit.max(self.clock.last()) || self.known.iter().any(|(_, time)| after <= time)
    }

    /// What it may reclaim, if it is the region's first actor: the horizon for all keys, and the
    /// one for the keys that no absent region has.
    #[must_use]
    pub const fn horizons(&self) -> &[Option<Horizon>; 3] {
        &self.horizons
    }

    /// Whether the region's version vector has reached this replica with a write.
    #[must_use]
    pub fn knows(&self, stamp: Stamp) -> bool {
        self.known.covers(stamp)
    }
}
