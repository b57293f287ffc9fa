//! Returns the memory of checkpoints and bursts of writes to the system.
//!
//! The allocator releases free memory only in the course of allocating, so an idle node would keep
//! its peak size. And with transparent huge pages, Linux refills what was released in the
//! background. They save CPU time while the heap grows, so they are forbidden only in between.

use core::pin::pin;
use core::time::Duration;

use tokio::time::{MissedTickBehavior, interval, timeout};

const INTERVAL: Duration = Duration::from_millis(100);

/// A node that takes longer to start is loading data.
const EMPTY_START: Duration = Duration::from_millis(500);

/// The fewest applied bytes in an interval of a burst.
const BURST_BYTES_MIN: u64 = 64 << 10;

/// A burst ends after this many intervals with fewer.
const BURST_END: u32 = 20;

/// Detects the beginning and the end of bursts. A warm-up counts as one.
struct Bursts {
    applied_bytes: u64,
    quiet_intervals: u32,
}

/// Runs the start of a node so that an empty one stays small: 10 MB of heap instead of 40 MB.
///
/// Each thread takes a page for every size class that it uses. Such pages are mostly empty, but
/// wholly resident if they lie in a huge page, or in the freed buffer of the log's recovery.
pub(super) async fn start_small<T>(start: impl Future<Output = T>) -> T {
    let mut start = pin!(start);
    allocator::allow_huge_pages(false);
    allocator::release_without_delay(true);
    let quick = timeout(EMPTY_START, &mut start).await;
    allocator::release_without_delay(false);
    if let Ok(started) = quick {
        return started;
    }
    allocator::allow_huge_pages(true);
    start.await
}

/// Runs forever. `applied_bytes` counts those of the log entries with data. Configurations must
/// not count: adding a thousand groups writes 200 MB of them, and leaves the heap mostly empty.
pub(super) async fn manage(applied_bytes: impl Fn() -> u64) {
    let (mut bursts, mut ticks) = (Bursts::NONE, interval(INTERVAL));
    allocator::allow_huge_pages(false);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Some(is_burst) = bursts.observe(applied_bytes(), engine::is_warming_up()) {
            allocator::allow_huge_pages(is_burst);
        }
        allocator::release_free_memory();
    }
}

impl Bursts {
    const NONE: Self = Self {
        applied_bytes: 0,
        quiet_intervals: BURST_END,
    };

    /// Ends an interval. Returns `Some(true)` if a burst begins, and `Some(false)` if one ends.
    const fn observe(&mut self, applied_bytes: u64, is_loading: bool) -> Option<bool> {
        let was_burst = self.quiet_intervals < BURST_END;
        self.quiet_intervals = match applied_bytes.saturating_sub(self.applied_bytes) {
            BURST_BYTES_MIN.. => 0,
            _ if is_loading => 0,
            _ => self.quiet_intervals.saturating_add(1),
        };
        self.applied_bytes = applied_bytes;
        let is_burst = self.quiet_intervals < BURST_END;
        if is_burst == was_burst {
            None
        } else {
            Some(is_burst)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_outlasts_a_short_pause() {
        let (mut bursts, mut total) = (Bursts::NONE, 0);
        let changes = (0..100).filter_map(|nth| {
            total += match nth == 5 || nth == 5 + BURST_END {
                true => BURST_BYTES_MIN,
                false => 100,
            };
            Some((nth, bursts.observe(total, nth == 80)?))
        });
        let expected = [(5, true), (5 + 2 * BURST_END, false), (80, true)];
        assert_eq!(changes.collect::<Vec<_>>(), expected);
    }
}
