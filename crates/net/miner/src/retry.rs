//! Reconnection with exponential backoff and a deadline.

use std::time::{Duration, Instant};

use stdx::Backoff;

/// The initial and the maximum backoff. It doubles after each attempt.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A connection that lasted this long resets the backoff and the deadline.
const GOOD: Duration = Duration::from_secs(10);

/// The reconnection attempts of a client or worker.
#[derive(Debug)]
pub(crate) struct Retry {
    /// How long after the loss to keep trying.
    timeout: Duration,
    lost: Option<Instant>,
    backoff: Backoff,
}

impl Retry {
    pub(crate) const fn new(timeout: Duration) -> Self {
        Self { timeout, lost: None, backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX) }
    }

    /// Records the loss of a connection that lasted for `lasted`. One that the server closes
    /// immediately does not count as a recovery.
    pub(crate) fn on_lost(&mut self, lasted: Duration) {
        if lasted >= GOOD {
            self.lost = None;
            self.backoff.reset();
        }
    }

    /// The delay before the next attempt; `None` once the deadline has passed.
    pub(crate) fn next(&mut self) -> Option<Duration> {
        let lost = *self.lost.get_or_insert_with(Instant::now);
        if lost.elapsed() >= self.timeout {
            return None;
        }
        Some(self.backoff.advance())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_and_resets_after_a_stable_connection() {
        let mut retry = Retry::new(Duration::from_secs(60));
        let pauses = |retry: &mut Retry, count: usize| {
            let pauses = (0..count).filter_map(|_| retry.next());
            pauses.map(|pause| pause.as_millis()).collect::<Vec<_>>()
        };
        let growing = [200, 400, 800, 1_600, 3_200, 5_000, 5_000];
        assert_eq!(pauses(&mut retry, 7), growing);
        retry.on_lost(Duration::from_millis(3));
        assert_eq!(pauses(&mut retry, 1), [5_000]);
        retry.on_lost(GOOD);
        assert_eq!(pauses(&mut retry, 2), [200, 400]);
        assert_eq!(Retry::new(Duration::ZERO).next(), None);
    }
}
