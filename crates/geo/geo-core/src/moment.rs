//! Readings of the clocks, and their offset from the write clock.

use core::time::Duration;

use stdx::Instant;

/// Of two clocks that are further apart, one is wrong.
pub const AHEAD_MAX_MS: u64 = 10_000;

/// A larger change of the wall clock is a step.
pub(crate) const STEP_MS: i64 = 1_000;

/// The error of a measured offset: half of the longest round trip that counts.
const OFFSET_ERROR_MS: u64 = 2_000;

/// A reading of the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// The monotonic clock.
    pub now: Instant,
    /// The wall clock, in milliseconds since 1970. It may be wrong.
    pub wall_ms: u64,
}

/// The offset that turns the wall clock into the write clock. It is never negative.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Correction {
    pub(crate) ms: i64,
    /// The wall clock's [base](base_of) for which the offset holds, if known.
    pub(crate) base_ms: Option<i64>,
}

impl Correction {
    /// The offset at a moment, after a step of the wall clock since.
    ///
    /// A step back is cancelled. A step forward may be a suspension, which is time that has passed,
    /// so it counts in full unless it is the size of the offset: then the slow clock was set.
    pub(crate) fn at(self, moment: Moment) -> i64 {
        match self.base_ms.map(|base| base_of(moment) - base) {
            Some(step) if step < -STEP_MS => self.ms.saturating_sub(step),
            Some(step) if step > STEP_MS && step.abs_diff(self.ms) <= OFFSET_ERROR_MS => 0,
            _ => self.ms,
        }
    }
}

/// The wall clock less the monotonic clock. It changes when the wall clock steps.
pub(crate) fn base_of(moment: Moment) -> i64 {
    signed(moment.wall_ms) - monotonic_ms(moment.now)
}

pub(crate) fn monotonic_ms(now: Instant) -> i64 {
    millis(now.since(Instant::EPOCH))
}

pub(crate) fn signed(millis: u64) -> i64 {
    i64::try_from(millis).unwrap_or(i64::MAX)
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
