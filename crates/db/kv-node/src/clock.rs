//! The two clocks of a node.
//!
//! Everything that the protocol measures (elections, leases, deadlines) runs on a monotonic clock
//! that goes on while the machine sleeps, because a lease that slept through its end must be over.
//! The time of day only helps to agree on a date; see `timekeeping`.

pub(crate) mod watch;

use core::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use stdx::Instant;

pub(crate) use watch::Reading;

/// Now, on the clock that leases and elections use. All threads of a process see the same clock.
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

/// How far apart the readings of several clocks may be to count as taken at one moment.
const READING_SPAN: Duration = Duration::from_micros(100);
const READING_ATTEMPTS: usize = 3;

/// All clocks at one moment; `None` if this thread was interrupted each time.
pub(crate) fn reading() -> Option<Reading> {
    (0..READING_ATTEMPTS).find_map(|_| {
        let before = now();
        let raw = nanos(ClockId::MonotonicRaw);
        let wall = wall_nanos();
        let now = now();
        (now.since(before) <= READING_SPAN).then_some(Reading { now, raw, wall })
    })
}

/// Zero before 1970.
pub(crate) fn wall_nanos() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or(Duration::ZERO);
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Milliseconds since 1970; zero before. May jump.
pub(crate) fn wall_ms() -> u64 {
    wall_nanos() / 1_000_000
}
