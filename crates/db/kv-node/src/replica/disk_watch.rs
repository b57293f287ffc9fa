//! Detects a hung disk.
//!
//! The cores decide whether the disk is fit for a leader: `raft` detects a stalled write,
//! `group-core` a disk that is full or much slower than its peers'. This module detects a disk that
//! no longer responds at all.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;

use stdx::Instant;

use crate::clock;

/// The grace period for a log thread that appears to hang: the whole process or machine may have
/// been paused.
const HANG_CONFIRMATION: Duration = Duration::from_secs(1);

/// The start time of the log thread's current disk call.
#[derive(Debug, Default)]
pub(crate) struct DiskCalls {
    /// In nanoseconds of the node's clock; zero between calls.
    since: AtomicU64,
}

impl DiskCalls {
    /// Runs a call that may block on the disk.
    pub(crate) fn watched<T>(&self, call: impl FnOnce() -> T) -> T {
        self.since.store(clock::now().as_nanos().max(1), Ordering::Relaxed);
        let result = call();
        self.since.store(0, Ordering::Relaxed);
        result
    }

    pub(crate) fn since(&self) -> Option<Instant> {
        let since = self.since.load(Ordering::Relaxed);
        (since != 0).then(|| Instant::from_nanos(since))
    }
}

/// Detects a call that never returns.
#[derive(Debug, Default)]
pub(crate) struct Hang {
    /// The start of the overdue call, and when it was first detected.
    suspect: Option<(Instant, Instant)>,
}

impl Hang {
    /// Checks the call in progress. Returns true if it hangs.
    pub(crate) fn check(&mut self, now: Instant, call: Option<Instant>, limit: Duration) -> bool {
        let Some(since) = call.filter(|since| now.since(*since) >= limit) else {
            self.suspect = None;
            return false;
        };
        match self.suspect {
            Some((suspect, seen)) if suspect == since => now.since(seen) >= HANG_CONFIRMATION,
            _ => {
                self.suspect = Some((since, now));
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    #[test]
    fn a_call_that_does_not_come_back_is_a_hang_and_a_process_that_stood_still_is_not() {
        let limit = Duration::from_secs(60);
        let mut hang = Hang::default();
        assert!(!hang.check(at(59_000), Some(at(0)), limit));
        assert!(!hang.check(at(60_000), Some(at(0)), limit));
        assert!(!hang.check(at(60_900), Some(at(0)), limit));
        assert!(hang.check(at(61_000), Some(at(0)), limit));

        // The process was paused for an hour; then the call returns, and another one begins.
        let mut hang = Hang::default();
        assert!(!hang.check(at(3_600_000), Some(at(0)), limit));
        assert!(!hang.check(at(3_600_100), None, limit));
        assert!(!hang.check(at(3_601_100), Some(at(3_601_000)), limit));
    }
}
