//! Counts the keys in bounded steps, so that `DBSIZE` and `INFO` do not stall a large store's actor.

use crate::keyspace::Keyspace;
use crate::scan::{Cursors, Position};
use crate::view::{View, has_only_values};

/// Names that one step examines.
const STEP_NAMES: usize = 1_024;

/// The numbers of keys, and of those that have an expiry.
type Counts = (usize, usize);

/// The progress of a count of the keys.
#[derive(Debug, Default)]
pub struct KeyCount {
    /// `None` before the first step.
    position: Option<Position>,
    counts: Counts,
}

/// The count for a plain `INFO`, if one is running, and the result of the last.
#[derive(Debug, Default)]
pub(crate) struct Census {
    running: Option<KeyCount>,
    last: Counts,
}

impl View<'_> {
    /// The number of keys, and of those that have an expiry. Unless all are strings without an
    /// expiry, this examines every key.
    #[must_use]
    pub fn key_counts(self) -> (usize, usize) {
        let mut count = KeyCount::default();
        loop {
            if let Some(counts) = self.count_more(&mut count) {
                return counts;
            }
        }
    }

    /// One step of [`key_counts`](Self::key_counts). The last returns the result.
    pub fn count_more(self, count: &mut KeyCount) -> Option<(usize, usize)> {
        if count.position.is_none() && has_only_values(self) {
            return Some((self.value_count(), 0));
        }
        let (keys, expiring) = &mut count.counts;
        count.position =
            self.scan(count.position.take().unwrap_or_default(), STEP_NAMES, |key, _| {
                *keys += 1;
                *expiring += usize::from(self.deadline(key).is_some());
            });
        count.position.is_none().then_some(count.counts)
    }
}

impl Cursors {
    /// Whether a count of the keys is running.
    #[must_use]
    pub const fn is_counting(&self) -> bool {
        self.census.running.is_some()
    }
}

impl Keyspace<'_> {
    /// As [`View::key_counts`] if one step can count the store. Otherwise
    /// it starts a count, and returns the result of the last or, if larger, of this one so far.
    pub fn recent_key_counts(&mut self) -> (usize, usize) {
        if self.cursors.census.running.is_none() || has_only_values(self.view()) {
            self.cursors.census.running = Some(KeyCount::default());
            self.continue_count();
        }
        let Census { running, last } = &self.cursors.census;
        running.as_ref().map_or(*last, |it| (*last).max(it.counts))
    }

    /// Takes the next step of a running count.
    pub fn continue_count(&mut self) {
        let Some(mut count) = self.cursors.census.running.take() else {
            return;
        };
        match self.view().count_more(&mut count) {
            Some(counts) => self.cursors.census.last = counts,
            None => self.cursors.census.running = Some(count),
        }
    }
}
