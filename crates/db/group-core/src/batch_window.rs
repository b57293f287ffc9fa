//! The batch window: how long submissions accumulate before they become an entry.
//!
//! An entry costs every node a dozen wake-ups and an fsync, regardless of its size, so the next
//! batch accumulates while one is in flight. Closed-loop clients that were answered by the same
//! entry send their next requests at about the same time, so the window stays open while those keep
//! arriving.

use core::time::Duration;

use stdx::Instant;

/// A batch of this size is proposed without waiting.
pub const GATHERED_BYTES_MAX: usize = 64 << 10;

/// The idle gap that closes the window: half of an entry's latency, within these bounds.
const PAUSE_MIN: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(1);

/// The idle gap is at least this long per answered client, because a frontend writes all replies
/// before it reads the next request.
const REPLY_TIME: Duration = Duration::from_micros(20);

/// Entries whose latency is at most this multiple of [`Config::entry_delay`] are waited for.
///
/// [`Config::entry_delay`]: crate::Config::entry_delay
const NEAR: u32 = 4;

/// An entry takes no further submission once it has this many commands. Replies leave entry by
/// entry, so the frontends work while the rest of the batch is applied. The entries of a batch
/// still share one fsync.
pub(crate) const ENTRY_COMMANDS_TARGET: usize = 200;

/// Commands that take this long to apply gain more from overlapping with the next fsync than the
/// additional fsyncs cost. Writes to large collections do; `SET` and `LPUSH` do not.
const SLOW_COMMAND: Duration = Duration::from_micros(1);

/// The time that a request takes outside the log: in the frontend, the sockets and the client.
const REQUEST_TIME: Duration = Duration::from_micros(20);

/// Fewer submissions would not repay the CPU time of an additional entry.
const SUBMISSIONS_TARGET_MIN: usize = 24;

/// The timing of the batch window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WindowTiming {
    /// The smoothed latency from proposing an entry to applying it.
    entry: Duration,
    /// The time to apply a command of a large entry. It rises slowly and falls at once, because a
    /// long sample may include a preemption.
    command: Duration,
}

impl WindowTiming {
    /// Records the latency of an entry.
    pub(crate) fn applied(&mut self, took: Duration) {
        self.entry = (self.entry * 7 + took) / 8;
    }

    /// Records how long the state machine took for an entry.
    pub(crate) fn executed(&mut self, commands: usize, took: Duration) {
        if commands >= ENTRY_COMMANDS_TARGET / 2 {
            let each = took / u32::try_from(commands).unwrap_or(u32::MAX);
            self.command = each.min((self.command * 3 + each) / 4);
        }
    }

    /// Whether this many queued commands are proposed without waiting for the entries in flight.
    pub(crate) fn overlaps(self, commands: usize) -> bool {
        commands >= ENTRY_COMMANDS_TARGET && self.command >= SLOW_COMMAND
    }

    /// The submissions that are worth an entry although more are expected: serving that many takes
    /// as long as a commit, so the two overlap. With a slow disk, all clients still share a sync.
    pub(crate) fn submissions_target(self) -> usize {
        let served = self.entry.as_nanos() / REQUEST_TIME.as_nanos();
        usize::try_from(served).unwrap_or(usize::MAX).max(SUBMISSIONS_TARGET_MIN)
    }

    /// How long answered clients may take to send their next request.
    pub(crate) fn pause(self) -> Duration {
        (self.entry / 2).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    /// The longest wait, given the configured `delay`.
    ///
    /// With nearby peers an entry takes hardly longer than its fsync. The next one would wait for
    /// the same disks, so it may as well accumulate until the first is applied and its clients are
    /// back. With distant peers, several entries must be in flight.
    pub(crate) fn wait_max(self, delay: Duration) -> Duration {
        if self.entry <= delay * NEAR { delay.max(self.entry * 2) } else { delay }
    }
}

/// An open batch window, waiting for the next requests of clients that were just answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchWindow {
    /// The number of submissions that closes the window.
    count: usize,
    /// The number at the last check.
    seen: usize,
    pause: Duration,
    /// The next check. The window closes if no submission has arrived by then.
    check_at: Instant,
}

impl BatchWindow {
    /// Opens a window after `answered` clients got replies while `held` submissions were queued.
    pub(crate) fn new(now: Instant, answered: usize, held: usize, pause: Duration) -> Self {
        let replying = REPLY_TIME * u32::try_from(answered).unwrap_or(u32::MAX);
        let pause = pause.max(replying.min(PAUSE_MAX));
        Self { count: answered + held, seen: held, pause, check_at: now.after(pause) }
    }

    /// The window now that `held` submissions are queued. `None` once all have arrived, or none has
    /// for a while.
    pub(crate) fn check(self, now: Instant, held: usize) -> Option<Self> {
        if held >= self.count {
            None
        } else if now < self.check_at {
            Some(self)
        } else {
            (held > self.seen).then(|| Self { seen: held, check_at: now.after(self.pause), ..self })
        }
    }

    /// The window that waits for no more than `count` submissions.
    pub(crate) fn at_most(self, count: usize) -> Self {
        Self { count: self.count.min(count), ..self }
    }

    /// The number of submissions still expected.
    pub(crate) const fn missing(&self, held: usize) -> usize {
        self.count.saturating_sub(held)
    }

    /// The time at which [`Self::check`] is due.
    pub(crate) const fn next_check(&self) -> Instant {
        self.check_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_commit_waits_for_all_of_many_clients() {
        for (took, missing) in [(REQUEST_TIME, SUBMISSIONS_TARGET_MIN), (REQUEST_TIME * 200, 100)] {
            let mut timing = WindowTiming::default();
            (0..100).for_each(|_| timing.applied(took));
            let window = BatchWindow::new(Instant::EPOCH, 100, 0, timing.pause());
            assert_eq!(window.at_most(timing.submissions_target()).missing(0), missing);
        }
    }

    #[test]
    fn entries_are_waited_for_where_the_others_are_near() {
        let ms = Duration::from_millis;
        let mut timing = WindowTiming::default();
        assert_eq!(timing.wait_max(ms(1)), ms(1));
        for _ in 0..100 {
            timing.applied(ms(3));
        }
        let wait = timing.wait_max(ms(1));
        assert!(wait > ms(5) && wait <= ms(6), "{wait:?}");
        assert_eq!(timing.wait_max(Duration::ZERO), Duration::ZERO);
        for _ in 0..100 {
            timing.applied(ms(30));
        }
        assert_eq!(timing.wait_max(ms(1)), ms(1));
    }

    #[test]
    fn the_window_stays_open_while_the_replies_are_written() {
        for (answered, pause) in [(2, PAUSE_MIN), (20, REPLY_TIME * 20), (usize::MAX, PAUSE_MAX)] {
            let window = BatchWindow::new(Instant::EPOCH, answered, 0, PAUSE_MIN);
            assert_eq!(window.next_check(), Instant::EPOCH.after(pause));
        }
    }

    #[test]
    fn the_window_stays_open_while_submissions_arrive() {
        let start = Instant::from_nanos(1_000_000);
        let window = BatchWindow::new(start, 3, 2, PAUSE_MAX);
        assert_eq!(window.missing(2), 3);
        let soon = start.after(PAUSE_MAX / 2);
        assert!(window.check(soon, 2).is_some(), "not yet time to check");
        let first = start.after(PAUSE_MAX);
        assert!(window.check(first, 2).is_none(), "nobody came");
        let second = window.check(first, 3).expect("one came");
        assert_eq!(second.next_check(), first.after(PAUSE_MAX));
        assert!(second.check(second.next_check(), 3).is_none(), "no more came");
        assert!(window.check(soon, 5).is_none(), "all are there");
    }
}
