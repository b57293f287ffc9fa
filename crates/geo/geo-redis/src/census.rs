//! Counts the keys in bounded steps, so that `INFO` does not stall the actor in a large store.

use crate::keyspace::Keyspace;
use crate::scan::{Cursors, Position};
use crate::view::has_only_values;

/// Names that one step examines.
const STEP_NAMES: usize = 1_024;

/// The numbers of keys, and of those that have an expiry.
type Counts = (usize, usize);

/// The current count, if one is running, and the result of the last.
#[derive(Debug, Default)]
pub(crate) struct Census {
    running: Option<(Position, Counts)>,
    last: Counts,
}

impl Cursors {
    /// Whether a count of the keys is running. Internal.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_counting(&self) -> bool {
        self.census.running.is_some()
    }
}

impl Keyspace<'_> {
    /// As [`View::key_counts`](crate::View::key_counts) if one step can count the store. Otherwise
    /// it starts a count, and returns the result of the last or, if larger, of this one so far.
    /// Internal.
    #[doc(hidden)]
    pub fn recent_key_counts(&mut self) -> (usize, usize) {
        if has_only_values(self.view()) {
            self.cursors.census = Census { running: None, last: self.view().key_counts() };
            return self.cursors.census.last;
        }
        if self.cursors.census.running.is_none() {
            self.cursors.census.running = Some(Default::default());
            self.continue_count();
        }
        let Census { running, last } = &self.cursors.census;
        running.as_ref().map_or(*last, |(_, counts)| (*last).max(*counts))
    }

    /// Takes the next step of a running count. Internal.
    #[doc(hidden)]
    pub fn continue_count(&mut self) {
        let Some((position, (mut keys, mut expiring))) = self.cursors.census.running.take() else {
            return;
        };
        let view = self.view();
        let next = view.scan(position, STEP_NAMES, |key, _| {
            keys += 1;
            expiring += usize::from(view.deadline(key).is_some());
        });
        match next {
            Some(position) => self.cursors.census.running = Some((position, (keys, expiring))),
            None => self.cursors.census.last = (keys, expiring),
        }
    }
}
