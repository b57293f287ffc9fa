//! Returns the memory of checkpoints and bursts of writes to the system.
//!
//! The allocator releases free memory only in the course of allocating, so an idle node would keep
//! its peak size. And with transparent huge pages, Linux refills what was released in the
//! background. They save CPU time while the heap grows, so they are forbidden only in between.

use core::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

const INTERVAL: Duration = Duration::from_millis(500);

/// The fewest applied bytes in an interval of a burst.
const BURST_BYTES_MIN: u64 = 256 << 10;

/// A burst ends after this many intervals with fewer.
const BURST_END: u32 = 4;

/// Detects the beginning and the end of bursts. A start counts as one.
#[derive(Default)]
struct Bursts {
    applied_bytes: u64,
    quiet_intervals: u32,
}

/// Runs forever. `applied_bytes` counts those of the node's log entries.
pub(super) async fn manage(applied_bytes: impl Fn() -> u64) {
    let (mut bursts, mut ticks) = (Bursts::default(), interval(INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Some(is_burst) = bursts.observe(applied_bytes()) {
            allocator::allow_huge_pages(is_burst);
        }
        allocator::release_free_memory();
    }
}

impl Bursts {
    /// Ends an interval. Returns `Some(true)` if a burst begins, and `Some(false)` if one ends.
    const fn observe(&mut self, applied_bytes: u64) -> Option<bool> {
        let was_burst = self.quiet_intervals < BURST_END;
        self.quiet_intervals = match applied_bytes.saturating_sub(self.applied_bytes) {
            BURST_BYTES_MIN.. => 0,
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
        let (mut bursts, mut total) = (Bursts::default(), 0);
        let megabytes = [0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0];
        let changes = megabytes.into_iter().enumerate().filter_map(|(nth, it)| {
            total += (it << 20) + 100;
            Some((nth, bursts.observe(total)?))
        });
        let expected = [(3, false), (5, true), (13, false)];
        assert_eq!(changes.collect::<Vec<_>>(), expected);
    }
}
