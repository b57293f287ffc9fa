//! The two clocks of a node.
//!
//! Elections, leases and deadlines use a monotonic clock that includes suspend time, because a
//! lease must expire even while the machine sleeps. The wall clock is used only to agree on a date;
//! see `timekeeping`.

pub(crate) mod bounded;
pub(crate) mod watch;

use core::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use stdx::Instant;

pub(crate) use watch::Reading;

/// The current time on the monotonic clock of leases and elections, common to all threads.
pub(crate) fn now() -> Instant {
    // Boot time, not monotonic time: it counts suspension, and costs the same (vDSO).
    Instant::from_nanos(nanos(ClockId::Boottime))
}

fn nanos(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).expect("time since a beginning is not negative");
    let nanos = u64::try_from(time.tv_nsec).expect("nanoseconds are not negative");
    seconds * 1_000_000_000 + nanos
}

/// The maximum spread of clock readings that count as simultaneous.
const READING_SPAN: Duration = Duration::from_micros(100);
const READING_ATTEMPTS: usize = 3;

/// Reads all clocks simultaneously; `None` if this thread was preempted in every attempt.
pub(crate) fn reading() -> Option<Reading> {
    (0..READING_ATTEMPTS).find_map(|_| {
        let before = now();
        let raw = nanos(ClockId::MonotonicRaw);
        let wall = wall_nanos();
        let now = now();
        (now.since(before) <= READING_SPAN).then_some(Reading { now, raw, wall })
    })
}

/// Nanoseconds since 1970; zero before.
pub(crate) fn wall_nanos() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Milliseconds since 1970; zero before. May jump.
pub(crate) fn wall_ms() -> u64 {
    wall_nanos() / 1_000_000
}
