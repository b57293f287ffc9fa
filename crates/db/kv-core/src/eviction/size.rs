//! The size of a group that counts towards `maxmemory`, also while it works off a flush.
//!
//! Bytes are not counted by database, so a group that still has flushed records cannot tell their
//! bytes from those that stay. Counting them would evict keys for nothing. Ignoring them would let
//! the data grow without a bound. So they are reported apart, and a [`FlushGuard`] bounds the sum.

use core::time::Duration;

use stdx::Instant;

use super::{Limit, RECORD_BYTES, SLACK_PART, STALL_MAX};
use crate::machine::StateMachine;

/// Writes wait this long for a flush to free space, before keys are evicted instead.
const PATIENCE: Duration = Duration::from_millis(500);

/// The size of one group, or of all.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DataSize {
    /// The bytes that certainly count.
    pub bytes: u64,
    /// Further bytes, of which an unknown part belongs to flushed keys.
    pub doubtful_bytes: u64,
}

impl DataSize {
    /// The size of a group, from the bytes that it stores in its own slots and the keys that it
    /// serves.
    #[must_use]
    pub fn of(machine: &StateMachine, stored_bytes: u64, keys: u64) -> Self {
        let is_flushing = machine.remap().is_some_and(|it| it.dropped() > 0);
        let doubtful_bytes = if is_flushing { stored_bytes } else { 0 };
        Self { bytes: keys * RECORD_BYTES + stored_bytes - doubtful_bytes, doubtful_bytes }
    }
}

/// Keeps all stored bytes within the limit and its slack while some of them are doubtful.
#[derive(Clone, Copy, Debug, Default)]
pub struct FlushGuard {
    /// The bytes by which they already overran the limit when the flush began.
    inherited_bytes: Option<u64>,
    waiting_since: Option<Instant>,
    /// Waiting has not helped, so the doubtful bytes count until the flush ends.
    counts_all: bool,
}

impl FlushGuard {
    /// Notes a measurement of all groups. Returns true if writes must wait for the flush.
    pub fn update(&mut self, limit: Limit, size: DataSize, can_evict: bool, now: Instant) -> bool {
        if size.doubtful_bytes == 0 {
            *self = Self::default();
            return false;
        }
        let stored_bytes = size.bytes + size.doubtful_bytes;
        let overrun_bytes = limit.excess(stored_bytes).saturating_sub(limit.bytes / SLACK_PART);
        if overrun_bytes <= *self.inherited_bytes.get_or_insert(overrun_bytes) {
            self.waiting_since = None;
            return false;
        }
        let waited = now.since(*self.waiting_since.get_or_insert(now));
        self.counts_all |= waited >= if can_evict { PATIENCE } else { STALL_MAX };
        !self.counts_all
    }

    /// The size that is compared with the limit.
    #[must_use]
    pub fn counted_bytes(&self, size: DataSize) -> u64 {
        let inherited_bytes = self.inherited_bytes.unwrap_or(0);
        match self.counts_all {
            true => size.bytes + size.doubtful_bytes.saturating_sub(inherited_bytes),
            false => size.bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is a pause in milliseconds and the doubtful bytes, then whether writes wait and
    /// the counted size. The limit is 1,000 bytes, of which 100 are certain.
    fn check(can_evict: bool, steps: &[(u64, u64, bool, u64)]) {
        let (mut guard, mut now) = (FlushGuard::default(), Instant::from_nanos(0));
        let limit = Limit { bytes: 1_000, ..Limit::default() };
        for &(pause_ms, doubtful_bytes, waits, counted_bytes) in steps {
            now = now.after(Duration::from_millis(pause_ms));
            let size = DataSize { bytes: 100, doubtful_bytes };
            let found = (guard.update(limit, size, can_evict, now), guard.counted_bytes(size));
            assert_eq!(found, (waits, counted_bytes), "{doubtful_bytes} after {pause_ms} ms");
        }
    }

    #[test]
    fn writes_that_outrun_a_flush_wait_for_it_and_then_cause_evictions() {
        let waits = [(0, 900, false, 100), (10, 1_001, true, 100), (490, 1_001, true, 100)];
        let freed = [(5, 1_000, false, 100), (10, 1_200, true, 100), (499, 1_150, true, 100)];
        let counts = [(1, 1_150, false, 1_250), (10, 800, false, 900), (10, 0, false, 100)];
        check(true, &[&waits[..], &freed, &counts, &[(10, 900, false, 100)]].concat());
    }

    #[test]
    fn without_eviction_writes_wait_much_longer_before_they_are_refused() {
        let waits = [(0, 900, false, 100), (10, 1_200, true, 100), (4_999, 1_200, true, 100)];
        check(false, &[&waits[..], &[(1, 1_200, false, 1_300)]].concat());
    }

    #[test]
    fn a_flush_of_data_beyond_the_limit_admits_writes_at_once() {
        let steps = [(0, 5_000, false, 100), (99, 4_000, false, 100), (10, 5_001, true, 100)];
        check(true, &[&steps[..], &[(500, 5_001, false, 1_101)]].concat());
    }
}
