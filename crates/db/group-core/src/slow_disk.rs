//! Detects a disk that responds much more slowly than those of the other members.

use core::time::Duration;

use stdx::{Instant, LogIndex};

/// A faster write never counts as slow: users do not notice it, and CPU load can cause as much.
const SLOW_MIN: Duration = Duration::from_millis(100);

/// A write is slow if it takes this many times as long as on a majority of the others.
const SLOW_FACTOR: u32 = 4;

/// The disk is slow once slow writes outnumber fast ones by this many.
const SLOW_WRITES_MAX: u32 = 20;

/// The least time between two transfers for a slow disk: the others may be no faster.
const TRANSFER_PERIOD: Duration = Duration::from_secs(30);

/// How long this node then reports itself unfit to lead: a slow disk shows only under a leader's
/// load.
const UNFIT_PERIOD: Duration = Duration::from_secs(300);

/// Compares a leader's disk with those of its followers.
///
/// The leader compares a write's local fsync latency with its commit latency, when the followers
/// alone formed the quorum. Theirs includes the round trip, so a disk that loses by far is
/// certainly slower than those of a majority. This needs no extra message, and does nothing where a
/// slow disk costs nothing: when all are slow, or this one is needed for the quorum anyway.
#[derive(Debug, Default)]
pub(crate) struct SlowDisk {
    sample: Option<Sample>,
    slow_writes: u32,
    /// No transfer before this time.
    rests_until: Instant,
    /// This node is unfit to lead until then.
    unfit_until: Instant,
}

/// The write that is being timed.
#[derive(Clone, Copy, Debug)]
struct Sample {
    last: LogIndex,
    since: Instant,
    /// Its latency on the followers.
    others: Option<Duration>,
}

/// The positions of a leader's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogProgress {
    pub(crate) last: LogIndex,
    /// On this node's disk.
    pub(crate) durable: LogIndex,
    pub(crate) committed: LogIndex,
}

impl SlowDisk {
    /// Observes the log after any change. Returns true if leadership should be transferred.
    pub(crate) fn observe(&mut self, now: Instant, log: LogProgress) -> bool {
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
            self.sample = Some(Sample { last: log.last, since: now, others: None });
        }
        let give_away = self.slow_writes >= SLOW_WRITES_MAX && now >= self.rests_until;
        if give_away {
            self.slow_writes = 0;
            self.rests_until = now.after(TRANSFER_PERIOD);
            self.unfit_until = now.after(UNFIT_PERIOD);
        }
        give_away
    }

    /// Whether this node may tell leaders that it could lead.
    pub(crate) fn is_fit(&self, now: Instant) -> bool {
        now >= self.unfit_until
    }

    /// Discards the sample: a follower has nothing to compare with.
    pub(crate) const fn forget(&mut self) {
        self.sample = None;
        self.slow_writes = 0;
    }

    /// Latencies between slow and fast leave the score unchanged, so that a borderline disk does
    /// not flap.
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

    /// A leader that issues writes sequentially.
    #[derive(Default)]
    struct Writes {
        disk: SlowDisk,
        millis: u64,
        last: u64,
    }

    impl Writes {
        /// One write. Returns true if leadership should be transferred.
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
                    // The faster majority commits, with or without this node.
                    committed: done(others.min(own)),
                };
                give_away |= self.disk.observe(at(began + passed), log);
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
        // The transfer failed, or leadership came back: it is not repeated at once.
        let again = writes.writes_until_given_away(200, 10);
        assert_eq!(again, Some(150), "after 30 s");
    }

    #[test]
    fn a_disk_that_is_as_slow_as_the_others_or_fast_enough_does_not() {
        assert_eq!(Writes::default().writes_until_given_away(500, 400), None);
        assert_eq!(Writes::default().writes_until_given_away(90, 1), None);
        // The other nodes can't commit without this one.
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
