//! Returns the memory of checkpoints and bursts of writes to the system.
//!
//! The allocator releases free memory only in the course of allocating, so an idle node would keep
//! its peak size. And with transparent huge pages, Linux refills what was released in the
//! background. Huge pages save CPU time while the heap grows, so they are disabled only between
//! bursts.

use core::pin::pin;
use core::time::Duration;

use kv_node::node::Handle;
use tokio::time::{MissedTickBehavior, interval, timeout};

const INTERVAL: Duration = Duration::from_millis(100);

/// A node that takes longer to start is loading data.
const EMPTY_START: Duration = Duration::from_millis(500);

/// The fewest applied bytes in an interval of a burst.
const BURST_BYTES_MIN: u64 = 64 << 10;

/// A burst ends after this many intervals with fewer.
const BURST_END: u32 = 20;

/// After a burst, the node's threads release their cached memory at this period, and this often:
/// checkpoints and the watch history free theirs seconds later.
const TRIM_PERIOD: u32 = 10;
const TRIM_COUNT: u32 = 30;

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

/// Runs forever. Only log entries with data count towards a burst: adding a thousand groups writes
/// 200 MB of configurations, and leaves the heap mostly empty.
pub(super) async fn manage(node: &Handle) {
    let (mut bursts, mut ticks) = (Bursts::NONE, interval(INTERVAL));
    allocator::allow_huge_pages(false);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let applied_bytes = node.monitor().applied_bytes();
        if let Some(is_burst) = bursts.observe(applied_bytes, engine::is_warming_up()) {
            allocator::allow_huge_pages(is_burst);
        }
        allocator::release_free_memory();
        if bursts.is_trim_due() {
            node.admin().run_on_threads(allocator::release_free_memory);
        }
    }
}

impl Bursts {
    const NONE: Self = Self { applied_bytes: 0, quiet_intervals: BURST_END };

    const fn is_trim_due(&self) -> bool {
        match self.quiet_intervals.checked_sub(BURST_END) {
            Some(since) => since % TRIM_PERIOD == 0 && since / TRIM_PERIOD < TRIM_COUNT,
            None => false,
        }
    }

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
        if is_burst == was_burst { None } else { Some(is_burst) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_are_left_alone_during_a_burst_and_long_after_it() {
        let mut bursts = Bursts::NONE;
        let due: Vec<u32> = (0..1_000)
            .filter(|nth| {
                bursts.observe(0, *nth <= 100);
                bursts.is_trim_due()
            })
            .collect();
        let expected = (0..TRIM_COUNT).map(|nth| 100 + BURST_END + nth * TRIM_PERIOD);
        assert_eq!(due, expected.collect::<Vec<_>>());
    }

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
