//! Exponential backoff with a deadline.

use core::time::Duration;

use tokio::time::{Instant, sleep};

/// The first backoff before a refused command is retried; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(1);

const PAUSE_MAX: Duration = Duration::from_millis(16);

/// The most by which a deadline is prolonged: it outlasts a script that holds locks, and its commit.
const PROLONGED_MAX: Duration = Duration::from_secs(600);

/// Delays between retries, until a deadline.
pub(crate) struct Backoff {
    delays: stdx::Backoff,
    until: Instant,
    prolonged: Duration,
}

impl Backoff {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            delays: stdx::Backoff::new(PAUSE_MIN, PAUSE_MAX),
            until: Instant::now() + timeout,
            prolonged: Duration::ZERO,
        }
    }

    /// Moves a deadline that is near, if the cause of the retries is known to be temporary.
    pub(crate) fn prolong_if(&mut self, is_temporary: impl FnOnce() -> bool) {
        let now = Instant::now();
        if self.until < now + PERIOD && self.prolonged < PROLONGED_MAX && is_temporary() {
            let until = self.until.max(now) + PERIOD;
            (self.prolonged, self.until) = (self.prolonged + (until - self.until), until);
        }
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
pub(crate) const PERIOD: Duration = Duration::from_secs(1);
