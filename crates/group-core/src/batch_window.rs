//! The batch window: how long submissions accumulate before they become an entry.
//!
//! An entry costs every node a dozen wake-ups and an fsync, regardless of its size, so the next
//! batch accumulates while one is in flight. Closed-loop clients that were answered by the same
//! entry send their next requests at about the same time, so the window stays open while those keep
//! arriving.

use core::time::Duration;

use stdx::Instant;

/// Submissions of so many bytes are worth an entry of their own at once.
pub const GATHERED_BYTES_MAX: usize = 64 << 10;

/// How long nobody may come before the rest is no longer waited for: half of what an entry takes,
/// within these bounds.
const PAUSE_MIN: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(1);

/// An entry that takes up to so many times [`Config::entry_delay`] is waited for.
///
/// [`Config::entry_delay`]: crate::Config::entry_delay
const NEAR: u32 = 4;

/// How long submissions may be held back.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    /// How long an entry takes until it is applied, smoothed.
    entry: Duration,
}

impl Patience {
    /// An entry was applied so long after it was proposed.
    pub(crate) fn applied(&mut self, took: Duration) {
        self.entry = (self.entry * 7 + took) / 8;
    }

    /// How long clients that were answered may take to ask again.
    pub(crate) fn pause(self) -> Duration {
        (self.entry / 2).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    /// The longest wait, if `delay` is what is configured.
    ///
    /// Where the other nodes are near, an entry takes hardly longer than its fsync. The next one would
    /// only wait for the same disks, so it may as well gather until the first is applied, and its
    /// clients are back. Where they are far away, several must be under way at once.
    pub(crate) fn wait_max(self, delay: Duration) -> Duration {
        if self.entry <= delay * NEAR {
            delay.max(self.entry * 2)
        } else {
            delay
        }
    }
}

/// Submissions that are waited for after others were answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Comeback {
    /// So many submissions would be all.
    count: usize,
    /// How many were there at the last look.
    seen: usize,
    pause: Duration,
    /// The next look: if nobody has come by then, nobody is waited for.
    look: Instant,
}

impl Comeback {
    /// `answered` clients were answered while the submissions of `held` others were waiting.
    pub(crate) fn new(now: Instant, answered: usize, held: usize, pause: Duration) -> Self {
        Self {
            count: answered + held,
            seen: held,
            pause,
            look: now.after(pause),
        }
    }

    /// What is still to be waited for now that `held` submissions are there: nothing once all
    /// have come, or nobody has for a while.
    pub(crate) fn look(self, now: Instant, held: usize) -> Option<Self> {
        if held >= self.count {
            None
        } else if now < self.look {
            Some(self)
        } else {
            (held > self.seen).then(|| Self {
                seen: held,
                look: now.after(self.pause),
                ..self
            })
        }
    }

    /// How many are missing beside the `held` ones.
    pub(crate) const fn missing(&self, held: usize) -> usize {
        self.count.saturating_sub(held)
    }

    /// When [`Self::look`] wants to be called.
    pub(crate) const fn next_look(&self) -> Instant {
        self.look
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_waited_for_where_the_others_are_near() {
        let ms = Duration::from_millis;
        let mut patience = Patience::default();
        assert_eq!(patience.wait_max(ms(1)), ms(1));
        for _ in 0..100 {
            patience.applied(ms(3));
        }
        let wait = patience.wait_max(ms(1));
        assert!(wait > ms(5) && wait <= ms(6), "{wait:?}");
        assert_eq!(patience.wait_max(Duration::ZERO), Duration::ZERO);
        for _ in 0..100 {
            patience.applied(ms(30));
        }
        assert_eq!(patience.wait_max(ms(1)), ms(1));
    }

    #[test]
    fn whoever_comes_back_is_waited_for_until_nobody_comes() {
        let start = Instant::from_nanos(1_000_000);
        let comeback = Comeback::new(start, 3, 2, PAUSE_MAX);
        assert_eq!(comeback.missing(2), 3);
        let soon = start.after(PAUSE_MAX / 2);
        assert!(comeback.look(soon, 2).is_some(), "not yet time to look");
        let first = start.after(PAUSE_MAX);
        assert!(comeback.look(first, 2).is_none(), "nobody came");
        let second = comeback.look(first, 3).expect("one came");
        assert_eq!(second.next_look(), first.after(PAUSE_MAX));
        assert!(second.look(second.next_look(), 3).is_none(), "no more came");
        assert!(comeback.look(soon, 5).is_none(), "all are there");
    }
}
