//! The compaction backlog of data beyond memory, and the write throttle that bounds it.
//!
//! Every write of such data first looks its key up in all runs. If writers outrun compaction, each
//! of them gets slower, and the next compaction of level 0 needs ever more free space. A checkpoint
//! that waited for compaction would stall writes until they time out, so they pause briefly and
//! often instead.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Writes are throttled above this backlog, which is twice the threshold of compaction.
const UNTHROTTLED_RUNS_MAX: u64 = 16;

/// Each further run pauses writes for one more slice of every period, but never for all. A slice is
/// longer than the interval at which a node polls a saturated engine.
const SLICE: Duration = Duration::from_millis(8);
const PERIOD_SLICES: u128 = 16;

/// The size of level 0, readable without the LSM's lock.
pub(crate) struct Backlog {
    is_beyond_memory: AtomicBool,
    runs: AtomicU64,
    epoch: Instant,
}

impl Backlog {
    pub(crate) fn new() -> Self {
        Self {
            is_beyond_memory: AtomicBool::new(false),
            runs: AtomicU64::new(0),
            epoch: Instant::now(),
        }
    }

    pub(crate) fn set_beyond_memory(&self, is_beyond_memory: bool) {
        self.is_beyond_memory.store(is_beyond_memory, Ordering::Relaxed);
    }

    pub(crate) fn set_runs(&self, runs: u64) {
        self.runs.store(runs, Ordering::Relaxed);
    }

    /// The runs of level 0, where large ones count as several. `None` if the data fits in memory.
    pub(crate) fn runs(&self) -> Option<u64> {
        self.is_beyond_memory.load(Ordering::Relaxed).then(|| self.runs.load(Ordering::Relaxed))
    }

    /// Whether writes should pause at this instant.
    pub(crate) fn pauses_writes(&self) -> bool {
        self.pauses_at(|| self.epoch.elapsed())
    }

    fn pauses_at(&self, elapsed: impl FnOnce() -> Duration) -> bool {
        let excess = u128::from(self.runs().unwrap_or(0).saturating_sub(UNTHROTTLED_RUNS_MAX));
        excess > 0
            && (1..=excess).contains(&(elapsed().as_millis() / SLICE.as_millis() % PERIOD_SLICES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_with_the_backlog_but_never_stop_writes() {
        let backlog = Backlog::new();
        let paused_slices = |runs| {
            backlog.set_runs(runs);
            (100..116_u32).filter(|nth| backlog.pauses_at(|| SLICE * *nth)).count()
        };
        assert_eq!(paused_slices(128), 0);
        backlog.set_beyond_memory(true);
        assert_eq!([0, 16, 17, 24, 31, 128].map(paused_slices), [0, 0, 1, 8, 15, 15]);
    }
}
