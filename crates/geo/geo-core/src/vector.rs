//! Version vectors: how far each writer's writes are known.

use crate::stamp::{Incarnation, Origin, Stamp, Time};

/// For each origin, the time up to which its writes are present or superseded.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Vector {
    /// Sorted by origin, without duplicates.
    times: Vec<(Origin, Time)>,
}

impl Vector {
    /// Whether a write is known.
    #[must_use]
    pub fn covers(&self, stamp: Stamp) -> bool {
        self.time(stamp.origin) >= stamp.time
    }

    /// The time up to which an origin's writes are known.
    #[must_use]
    pub fn time(&self, origin: Origin) -> Time {
        self.find(origin).map_or(Time::ZERO, |at| self.times[at].1)
    }

    /// Raises an origin's entry to at least `time`. Returns true if it changed.
    pub fn raise(&mut self, origin: Origin, time: Time) -> bool {
        if time == Time::ZERO {
            return false;
        }
        match self.find(origin) {
            Ok(at) => {
                let known = &mut self.times[at].1;
                let news = time > *known;
                *known = time.max(*known);
                news
            }
            Err(at) => {
                self.times.insert(at, (origin, time));
                true
            }
        }
    }

    /// Takes the pointwise maximum with `other`. Returns true if it changed.
    pub fn join(&mut self, other: &Self) -> bool {
        let mut news = false;
        for (origin, time) in other.iter() {
            news |= self.raise(origin, time);
        }
        news
    }

    /// Whether every entry is at least that of `other`.
    #[must_use]
    pub fn dominates(&self, other: &Self) -> bool {
        let mut others = other.iter();
        others.all(|(origin, time)| self.time(origin) >= time)
    }

    /// The entries that are later than those of `other`.
    #[must_use]
    pub fn beyond(&self, other: &Self) -> Self {
        let news = |&(origin, time): &(Origin, Time)| time > other.time(origin);
        Self { times: self.iter().filter(news).collect() }
    }

    /// The entries of one incarnation.
    #[must_use]
    pub fn of_life(&self, incarnation: Incarnation) -> Self {
        let start = self.find(Origin::new(incarnation, 0)).unwrap_or_else(|at| at);
        let times = self.times[start..].iter();
        Self {
            times: times.take_while(|(origin, _)| origin.life() == incarnation).copied().collect(),
        }
    }

    /// The entries, ordered by origin.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Origin, Time)> {
        self.times.iter().copied()
    }

    /// Whether it has no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    /// The index of an origin, or its insertion point.
    fn find(&self, origin: Origin) -> Result<usize, usize> {
        self.times.binary_search_by_key(&origin, |&(known, _)| known)
    }
}

impl FromIterator<(Origin, Time)> for Vector {
    fn from_iter<I: IntoIterator<Item = (Origin, Time)>>(items: I) -> Self {
        let mut vector = Self::default();
        for (origin, time) in items {
            vector.raise(origin, time);
        }
        vector
    }
}
