//! Hybrid logical clocks and writer IDs: the total order of writes.

use core::fmt;

/// Bits of a [`Time`] that count what was written in one millisecond.
const COUNTER_BITS: u32 = 16;

/// A moment of a hybrid logical clock (Kulkarni et al., 2014): milliseconds since 1970, and a counter that
/// keeps the order where the milliseconds don't.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Time(u64);

impl Time {
    /// Before everything.
    pub const ZERO: Self = Self(0);

    /// The number that it is stored as.
    #[must_use]
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// The first moment of a millisecond.
    #[must_use]
    pub const fn of_millis(millis: u64) -> Self {
        Self(millis << COUNTER_BITS)
    }

    /// The number that it is stored as.
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0
    }

    /// Its milliseconds since 1970.
    #[must_use]
    pub const fn millis(self) -> u64 {
        self.0 >> COUNTER_BITS
    }

    /// The moment after it.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{}",
            self.millis(),
            self.0 & ((1 << COUNTER_BITS) - 1)
        )
    }
}

/// Who writes: one actor, from one start to its end. The upper 48 bits are the life of its region's process,
/// a random number drawn at every start, so that no two lives are ever taken for one.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Origin(u64);

impl Origin {
    /// Writer `number` of a life.
    #[must_use]
    pub const fn new(life: Life, number: u16) -> Self {
        Self(life.0 << 16 | number as u64)
    }

    /// The number that it is stored as.
    #[must_use]
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// The number that it is stored as.
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0
    }

    /// The life that it belongs to.
    #[must_use]
    pub const fn life(self) -> Life {
        Life(self.0 >> 16)
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}", self.life(), self.0 & 0xffff)
    }
}

/// One run of a region's process.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Life(u64);

impl Life {
    /// A life, of the lower 48 bits of a random number.
    #[must_use]
    pub const fn new(random: u64) -> Self {
        Self(random & ((1 << 48) - 1))
    }

    /// The number.
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0
    }
}

impl fmt::Debug for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The mark of one write. The later one wins; of two at the same time, the one of the larger origin.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Stamp {
    /// The hybrid logical clock value.
    pub time: Time,
    /// By whom.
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
    /// A clock that goes on after `last`.
    #[must_use]
    pub const fn after(last: Time) -> Self {
        Self { last }
    }

    /// A moment later than all before.
    pub fn tick(&mut self, wall_ms: u64) -> Time {
        self.last = self.last.next().max(Time::of_millis(wall_ms));
        self.last
    }

    /// Makes all future values later than `time`.
    pub fn observe(&mut self, time: Time) {
        self.last = self.last.max(time);
    }

    /// The latest moment that it has given or seen.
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
