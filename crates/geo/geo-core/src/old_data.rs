//! What only old logs contain: corrections of the timestamps of a clock that was far ahead.
//!
//! Releases up to `cbb5205` logged such corrections, and log replay applies them. Each region made
//! its own, so a stale copy of a key can be later than the key: `replica::own` repairs that.

use std::collections::BTreeMap;

use crate::change::Entry;
use crate::stamp::{Origin, Stamp, Time};

/// A correction of timestamps.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Shift {
    /// Timestamps from this time on are in the future.
    pub from: Time,
    /// They move back by this many milliseconds.
    pub by_ms: u64,
    /// Clocks resume at this time, or later.
    pub resume: Time,
    /// Maps each affected origin to a new one, which no version vector covers yet.
    pub writers: BTreeMap<Origin, Origin>,
}

impl Shift {
    /// The corrected time.
    #[must_use]
    pub fn time(&self, time: Time) -> Time {
        if time < self.from {
            return time;
        }
        Time::from_raw(time.raw() - Time::of_millis(self.by_ms).raw().min(time.raw()))
    }

    /// The corrected stamp.
    #[must_use]
    pub fn stamp(&self, stamp: Stamp) -> Stamp {
        match self.writers.get(&stamp.origin) {
            Some(&origin) if stamp.time >= self.from => {
                Stamp { time: self.time(stamp.time), origin }
            }
            _ => stamp,
        }
    }

    /// Corrects an entry. Returns true if it changed.
    pub fn apply(&self, entry: &mut Entry) -> bool {
        let stamp = self.stamp(entry.stamp);
        if stamp == entry.stamp {
            return false;
        }
        entry.stamp = stamp;
        if entry.seen < self.from {
            // Still after what its writer had seen.
            entry.stamp.time = stamp.time.max(entry.seen.next());
        }
        entry.seen = self.time(entry.seen).min(entry.stamp.time);
        true
    }

    /// Corrects an entry that arrives after the correction, if one of the replaced origins wrote
    /// it. Other origins' timestamps may have become valid since.
    pub(crate) fn apply_late(&self, entry: &mut Entry) -> bool {
        let next = self.writers.get(&entry.stamp.origin);
        next.is_some_and(|next| next.life() == entry.stamp.origin.life()) && self.apply(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::Incarnation;

    fn entry(incarnation: u64, ms: u64, seen: u64) -> Entry {
        let time = Time::of_millis(ms);
        let origin = Origin::new(Incarnation::new(incarnation), 1);
        Entry { stamp: Stamp { time, origin }, seen: Time::of_millis(seen), value: None }
    }

    #[test]
    fn writes_keep_their_order_and_come_after_what_was_seen() {
        let (ours, next) = (Incarnation::new(1), 9);
        let writers = [1, 2].map(|incarnation| {
            (Origin::new(Incarnation::new(incarnation), 1), Origin::new(ours, next))
        });
        let shift = Shift {
            from: Time::of_millis(5_000),
            by_ms: 4_000,
            resume: Time::of_millis(1_500),
            writers: writers.into(),
        };
        let put = |mut entry: Entry| {
            let moved = shift.apply(&mut entry);
            (moved, entry.stamp.time.millis())
        };
        assert_eq!(put(entry(1, 4_999, 0)), (false, 4_999));
        assert_eq!(put(entry(1, 5_000, 0)), (true, 1_000));
        assert_eq!(put(entry(1, 5_001, 5_000)), (true, 1_001));
        assert_eq!(put(entry(1, 5_000, 1_200)), (true, 1_200));
        assert_eq!(put(entry(3, 9_000, 0)), (false, 9_000), "the writer is not affected");
        // It is idempotent.
        let mut moved = entry(1, 5_000, 0);
        assert!(shift.apply_late(&mut moved) && !shift.apply(&mut moved));
        assert!(!shift.apply_late(&mut entry(2, 9_000, 0)), "its time may have come");
    }
}
