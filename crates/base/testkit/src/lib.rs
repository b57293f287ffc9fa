//! Internal: fixtures shared by the integration tests of all crates.
//!
//! They keep tests independent of machine load and of each other:
//!
//! * A test in real time asserts order and outcome under one generous [`DEADLINE`]. A time limit
//!   that is itself the subject is asserted in virtual time (module `clock`, feature `tokio`).
//! * A port that is bound later, or bound again after a restart, comes from [`free_ports`].
//! * A [`Process`] does not outlive its test.
//! * Third-party programs come from [`peers`], so that a missing one is never overlooked.
#![expect(clippy::missing_panics_doc, reason = "every fixture fails its test by panicking")]

#[cfg(feature = "tokio")]
mod async_client;
mod client;
#[cfg(feature = "tokio")]
pub mod clock;
mod disk;
pub mod http;
pub mod peers;
mod ports;
mod process;
mod redis;

use std::thread;
use std::time::{Duration, Instant};

#[cfg(feature = "tokio")]
pub use async_client::AsyncClient;
pub use client::{Client, show};
pub use disk::SmallDisk;
pub use ports::{free_address, free_ports};
pub use process::Process;
pub use redis::Redis;

/// How long a test waits for anything in real time. It is reached only when something is broken.
pub const DEADLINE: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// Polls a condition that has no event to wait for, until it holds or [`DEADLINE`] has passed.
#[track_caller]
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    loop {
        let before = start.elapsed();
        if holds() {
            return;
        }
        let waited = start.elapsed();
        assert!(waited < DEADLINE, "{what}: not within {DEADLINE:?}");
        thread::sleep(pause(waited, waited.saturating_sub(before)));
    }
}

/// The pause between two checks. In a long wait it grows with the cost of a check, because one that
/// starts a program would otherwise keep half a core busy.
fn pause(waited: Duration, check: Duration) -> Duration {
    (check * 4).min(waited / 10).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX)
}
