//! Exponential backoff with a deadline.

use core::time::Duration;

use tokio::time::{Instant, sleep};

/// The first backoff before a refused command is retried; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(1);

const PAUSE_MAX: Duration = Duration::from_millis(16);

/// A pause that grows, up to an end.
pub(crate) struct Backoff {
    pause: Duration,
    until: Instant,
}

impl Backoff {
    pub(super) fn new(span: Duration) -> Self {
        Self {
            pause: PAUSE_MIN,
            until: Instant::now() + span,
        }
    }

    /// Waits a little; false if the time is over.
    pub(super) async fn wait(&mut self) -> bool {
        if Instant::now() >= self.until {
            return false;
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        true
    }
}

/// How often a group's leader looks for what was left half done.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
