//! Hybrid logical clocks and writer IDs: the total order of writes.

use core::fmt;

/// The bits of a [`Time`] that hold the logical counter.
const COUNTER_BITS: u32 = 16;

/// A hybrid logical clock value (Kulkarni et al., 2014): milliseconds since 1970, and a logical
/// counter.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Time(u64);

impl Time {
    /// The earliest time.
    pub const ZERO: Self = Self(0);

    /// A time from its raw representation.
    #[must_use]
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// The first time in a millisecond.
    #[must_use]
    pub const fn of_millis(millis: u64) -> Self {
        Self(millis << COUNTER_BITS)
    }

    /// The raw representation.
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0
    }

    /// Its milliseconds since 1970.
    #[must_use]
    pub const fn millis(self) -> u64 {
        self.0 >> COUNTER_BITS
    }

    /// Its successor.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.millis(), self.0 & ((1 << COUNTER_BITS) - 1))
    }
}

/// A writer ID: one incarnation of one actor. The upper 48 bits are the [`Incarnation`] of its process,
/// which is random, so IDs are never reused.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Origin(u64);

impl Origin {
    /// Writer `number` of an incarnation.
    #[must_use]
    pub const fn new(incarnation: Incarnation, number: u16) -> Self {
        Self(incarnation.0 << 16 | number as u64)
    }

    /// An origin from its raw representation.
    #[must_use]
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// The raw representation.
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0
    }

    /// The incarnation that it belongs to.
    #[must_use]
    pub const fn life(self) -> Incarnation {
        Incarnation(self.0 >> 16)
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}", self.life(), self.0 & 0xffff)
    }
}

/// An incarnation: one run of a region's process.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Incarnation(u64);

impl Incarnation {
    /// An incarnation, from the lower 48 bits of a random number.
    #[must_use]
    pub const fn new(random: u64) -> Self {
        Self(random & ((1 << 48) - 1))
    }

    /// The raw representation.
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The timestamp of one write. The later time wins; ties go to the larger origin.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Stamp {
    /// The hybrid logical clock value.
    pub time: Time,
    /// The writer.
    pub origin: Origin,
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{:?}", self.time, self.origin)
    }
}

/// A hybrid logical clock: never behind the wall clock, or any time that it has observed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    last: Time,
}

impl Clock {
    /// A clock that resumes after `last`.
    #[must_use]
    pub const fn after(last: Time) -> Self {
        Self { last }
    }

    /// A time later than all earlier ones.
    pub fn tick(&mut self, wall_ms: u64) -> Time {
        self.last = self.last.next().max(Time::of_millis(wall_ms));
        self.last
    }

    /// Makes all future values later than `time`.
    pub fn observe(&mut self, time: Time) {
        self.last = self.last.max(time);
    }

    /// The latest time that it has issued or observed.
    #[must_use]
    pub const fn last(self) -> Time {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_never_runs_back() {
        let mut clock = Clock::default();
        let mut last = Time::ZERO;
        for wall in [5, 5, 9, 3, 3, 10] {
            let time = clock.tick(wall);
            assert!(time > last && time.millis() >= wall);
            last = time;
        }
        clock.observe(Time::of_millis(50));
        assert!(clock.tick(11) > Time::of_millis(50));
    }
}
