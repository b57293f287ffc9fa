//! Gaps in a group's history that hide nothing from a reader.

use kv_core::{Change, Effect, Effects};
use stdx::LogIndex;

/// Tells whether a reset of a group's history took changes from a reader.
///
/// A reader that had caught up loses nothing by a reset.
#[derive(Clone, Copy, Debug, Default)]
pub struct Resets {
    applied: LogIndex,
    /// The last entry that changed a key or fired an event, or may have.
    changed: LogIndex,
    /// The last reset, and `changed` at that time.
    reset: (LogIndex, LogIndex),
}

impl Resets {
    /// Takes the effects of the next entry or snapshot.
    #[inline]
    pub fn record(&mut self, effects: &Effects) {
        let (index, mut changes) = (effects.index(), effects.iter());
        let is_change = |it| matches!(it, Effect::Changed(change) if change != Change::Cleared);
        if index != self.applied.next() || changes.any(is_change) || effects.has_keyspace_events() {
            self.changed = index;
        }
        if effects.events().any(|it| matches!(it, Effect::Reset)) {
            self.reset = (index, self.changed);
        }
        self.applied = index;
    }

    /// Whether the entries from `next` to just before `first` end with a reset, and have no other
    /// changes. `None` until they are all recorded.
    #[must_use]
    pub fn is_only_reset(&self, next: LogIndex, first: LogIndex) -> Option<bool> {
        let (reset, changed) = self.reset;
        (self.applied.next() >= first).then(|| reset.next() == first && changed < next)
    }
}
