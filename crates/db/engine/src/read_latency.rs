//! Tells whether look-ups on disk wait for the device, or are served by the page cache.
//!
//! The estimate is a leaky bucket, which all engines of a process share as they do the device.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A look-up that is faster on average costs less than handing it to another thread.
const FAST_MICROS: u64 = 30;

/// The disk is slow from this excess on. The maximum takes a few thousand fast look-ups to drain.
const SLOW_EXCESS_MICROS: u64 = 2_000;
const EXCESS_MICROS_MAX: u64 = 100_000;

/// The time that recent look-ups took beyond [`FAST_MICROS`] each. A lost update is harmless.
static EXCESS_MICROS: AtomicU64 = AtomicU64::new(0);

/// Whether recent look-ups on disk were slow enough to be worth another thread.
#[inline]
#[must_use]
pub fn is_disk_slow() -> bool {
    EXCESS_MICROS.load(Ordering::Relaxed) >= SLOW_EXCESS_MICROS
}

pub(crate) fn record(took: Duration) {
    let before = EXCESS_MICROS.load(Ordering::Relaxed);
    let after = excess_after(before, took);
    if after != before {
        EXCESS_MICROS.store(after, Ordering::Relaxed);
    }
}

fn excess_after(excess: u64, took: Duration) -> u64 {
    let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    excess.saturating_add(took).saturating_sub(FAST_MICROS).min(EXCESS_MICROS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_slow_and_the_page_cache_is_not() {
        let is_slow = |excess, micros: &[u64]| {
            let reads = micros.iter().cycle().take(5_000).map(|it| Duration::from_micros(*it));
            reads.fold(excess, excess_after) >= SLOW_EXCESS_MICROS
        };
        assert!(is_slow(0, &[100, 3]));
        assert!(!is_slow(excess_after(0, Duration::MAX), &[10, 3]));
    }
}
