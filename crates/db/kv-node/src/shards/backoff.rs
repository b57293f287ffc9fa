//! Exponential backoff with a deadline.

use core::time::Duration;

use tokio::time::{Instant, sleep};

/// The first backoff before a refused command is retried; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(1);

const PAUSE_MAX: Duration = Duration::from_millis(16);

/// Delays between retries, until a deadline.
pub(crate) struct Backoff {
    delays: stdx::Backoff,
    until: Instant,
}

impl Backoff {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { delays: stdx::Backoff::new(PAUSE_MIN, PAUSE_MAX), until: Instant::now() + timeout }
    }

    /// Waits before a retry; false once the deadline has passed.
    pub(crate) async fn wait(&mut self) -> bool {
        if Instant::now() >= self.until {
            return false;
        }
        sleep(self.delays.advance()).await;
        true
    }
}

/// The interval at which a group's leader checks for unfinished work.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
