//! Detects a disk that responds much more slowly than those of the other members.

use core::time::Duration;

use stdx::{Instant, LogIndex};

/// A write that is durable sooner than this is never called slow: people don't notice, and a busy
/// processor does as much.
const SLOW_MIN: Duration = Duration::from_millis(100);

/// A write is slow if it took so many times as long as a majority of the others needed.
const SLOW_FACTOR: u32 = 4;

/// So many slow writes, less those that were not, mean a slow disk.
const SLOW_WRITES_MAX: u32 = 20;

/// Leadership is given away at most so often for this: the others may be no better tomorrow.
const HAND_OVER_PERIOD: Duration = Duration::from_secs(30);

/// For so long after that this node tells leaders that it is not fit to lead: a slow disk shows only
/// under a leader's load.
const UNFIT_PERIOD: Duration = Duration::from_secs(300);

/// A leader's own disk beside those of its followers.
///
/// The leader compares how long a write took to be durable here with how long it took to be
/// committed, if the others alone were enough for that. Their time includes the way there and back,
/// so a disk that loses this race by far is certainly slower than those of a majority. Nothing has
/// to be measured or sent for it, and where a slow disk costs nothing (all are slow, or this
/// one is needed anyhow) nothing happens.
#[derive(Debug, Default)]
pub(crate) struct SlowDisk {
    sample: Option<Sample>,
    slow_writes: u32,
    /// No hand-over before this.
    rests_until: Instant,
    /// Others should lead until then.
    unfit_until: Instant,
}

/// One write that is being watched.
#[derive(Clone, Copy, Debug)]
struct Sample {
    last: LogIndex,
    since: Instant,
    /// How long it took the others.
    others: Option<Duration>,
}

/// How far a leader's log is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogProgress {
    pub(crate) last: LogIndex,
    /// On this node's disk.
    pub(crate) durable: LogIndex,
    pub(crate) committed: LogIndex,
}

impl SlowDisk {
    /// Looks at a leader's log, whenever something changed. True if somebody else should lead.
    pub(crate) fn look(&mut self, now: Instant, log: LogProgress) -> bool {
        if let Some(sample) = &mut self.sample {
            let took = now.since(sample.since);
            if log.committed >= sample.last {
                sample.others.get_or_insert(took);
            }
            if log.durable >= sample.last {
                let others = sample.others.unwrap_or(took);
                self.sample = None;
                self.judge(took, others);
            }
        }
        if self.sample.is_none() && log.last > log.durable {
            self.sample = Some(Sample {
                last: log.last,
                since: now,
                others: None,
            });
        }
        let give_away = self.slow_writes >= SLOW_WRITES_MAX && now >= self.rests_until;
        if give_away {
            self.slow_writes = 0;
            self.rests_until = now.after(HAND_OVER_PERIOD);
            self.unfit_until = now.after(UNFIT_PERIOD);
        }
        give_away
    }

    /// Whether this node may tell leaders that it could lead.
    pub(crate) fn is_fit(&self, now: Instant) -> bool {
        now >= self.unfit_until
    }

    /// This node doesn't lead: there is nothing to compare with.
    pub(crate) const fn forget(&mut self) {
        self.sample = None;
        self.slow_writes = 0;
    }

    /// Between slow and fast nothing changes, so that a disk at the border isn't both in turns.
    fn judge(&mut self, own: Duration, others: Duration) {
        if own >= SLOW_MIN && own >= others * SLOW_FACTOR {
            self.slow_writes = (self.slow_writes + 1).min(SLOW_WRITES_MAX);
        } else if own < SLOW_MIN / 2 || own < others * SLOW_FACTOR / 2 {
            self.slow_writes = self.slow_writes.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    /// A leader that makes writes one after the other.
    #[derive(Default)]
    struct Writes {
        disk: SlowDisk,
        millis: u64,
        last: u64,
    }

    impl Writes {
        /// One write; true if leadership is to be given away.
        fn write(&mut self, own: u64, others: u64) -> bool {
            let began = self.millis;
            let before = self.last;
            self.last += 1;
            let mut steps = [0, own, others.min(own)];
            steps.sort_unstable();
            let mut give_away = false;
            for passed in steps {
                let done = |after| LogIndex::new(if passed >= after { self.last } else { before });
                let log = LogProgress {
                    last: LogIndex::new(self.last),
                    durable: done(own),
                    // A majority without this node, or with it.
                    committed: done(others.min(own)),
                };
                give_away |= self.disk.look(at(began + passed), log);
            }
            self.millis = began + own;
            give_away
        }

        fn writes_until_given_away(&mut self, own: u64, others: u64) -> Option<u32> {
            (1..=1_000).find(|_| self.write(own, others))
        }
    }

    #[test]
    fn a_disk_that_is_slower_than_a_majority_by_far_gives_leadership_away() {
        let mut writes = Writes::default();
        assert_eq!(writes.writes_until_given_away(200, 10), Some(20));
        // Nobody took it, or it came back: not again at once.
        let again = writes.writes_until_given_away(200, 10);
        assert_eq!(again, Some(150), "after 30 s");
    }

    #[test]
    fn a_disk_that_is_as_slow_as_the_others_or_fast_enough_does_not() {
        assert_eq!(Writes::default().writes_until_given_away(500, 400), None);
        assert_eq!(Writes::default().writes_until_given_away(90, 1), None);
        // The others can't commit without this one.
        assert_eq!(Writes::default().writes_until_given_away(500, 900), None);
    }

    #[test]
    fn now_and_then_a_slow_write_is_nothing() {
        let mut writes = Writes::default();
        for _ in 0..500 {
            assert!(!writes.write(1_000, 1));
            assert!(!writes.write(1, 1));
        }
    }

    #[test]
    fn at_the_border_nothing_changes() {
        let mut writes = Writes::default();
        for _ in 0..19 {
            assert!(!writes.write(200, 10));
        }
        for _ in 0..100 {
            assert!(!writes.write(80, 10));
        }
        assert!(writes.write(200, 10), "all that was counted still counts");
    }
}
