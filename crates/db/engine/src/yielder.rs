//! Cooperative yielding for long background work.
//!
//! A write wakes a dozen threads, each of which may find a checkpoint or a backup running and wait
//! for the end of its time slice: that tripled the p99 of writes. A lower priority would cause
//! priority inversion, since a checkpoint could be preempted while it holds the engine's lock. So
//! the work yields the CPU itself, where it holds no lock.

use std::thread;
use std::time::{Duration, Instant};

/// The work between two yields.
const WORK_INTERVAL: Duration = Duration::from_micros(100);

/// Other threads get at most this multiple of the time that the work takes. On a busy machine each
/// yield costs a whole time slice.
const YIELD_SHARE_MAX: u32 = 3;

/// Yields the CPU periodically.
#[derive(Debug)]
pub struct Yielder {
    /// The time of the next yield.
    due: Instant,
}

impl Default for Yielder {
    fn default() -> Self {
        Self { due: Instant::now() + WORK_INTERVAL }
    }
}

impl Yielder {
    /// Call this often, without holding a lock that other threads need.
    pub fn yield_if_due(&mut self) {
        let offered = Instant::now();
        if offered >= self.due {
            thread::yield_now();
            let back = Instant::now();
            self.due = back + WORK_INTERVAL.max((back - offered) / YIELD_SHARE_MAX);
        }
    }
}
