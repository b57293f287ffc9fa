//! Bounded-staleness reads, which any node serves locally: the bound on its lag, and how it is kept
//! tight while such reads arrive.
//!
//! A node that asked the leader for a read index, and has applied it, holds every write that was
//! acknowledged before it asked. So the moment of its newest answered question, by its own clock,
//! bounds how far it lags behind, whatever the distance. That is a [`Proof`].
//!
//! Every linearizable read at a follower is such a question. While bounded reads are asked for, the
//! node asks by itself, too: early enough that the next reads find a proof that will do.

pub(crate) mod reads;

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;

use parking_lot::Mutex;
use stdx::Instant;
use tokio::sync::Notify;

use crate::clock;

/// The staleness that a read accepts.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Freshness {
    /// It shows every write that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// It shows every write that was acknowledged longer ago than this.
    Within(Duration),
    /// The node's local state, however stale.
    Any,
}

/// Every write that was acknowledged before this moment is applied here.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Proof(Instant);

impl Proof {
    /// How old the data is at most. Clocks may be slow, by more than any sane one is.
    pub(crate) fn age(self, now: Instant) -> Duration {
        let passed = now.since(self.0);
        passed + passed / DRIFT_PART
    }

    /// Whether an answer may be given; to be asked after the data was looked at.
    pub(crate) fn allows(self, now: Instant, bound: Duration) -> bool {
        self.age(now) <= bound
    }
}

/// A thousandth: clocks that leases are measured with may be off by half of that.
const DRIFT_PART: u32 = 1_000;

/// Questions go on for so long after the last read that wanted them.
const DEMAND_SPAN: Duration = Duration::from_secs(10);

/// Pauses between questions.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Between two attempts of a new node to find a leader that answers it.
const SETTLE_PAUSE: Duration = Duration::from_millis(100);

/// The limit on read index requests in flight, for a distant leader.
const QUESTIONS_MAX: usize = 32;

/// How long a read without a proof waits for one, unless its bound is longer.
const PROOF_WAIT: Duration = Duration::from_secs(1);

/// How long after a question the next one is asked: a quarter of the bound, so that any node that is
/// nearer to the leader than three quarters of it always has a proof.
fn pause_for(bound: Duration) -> Duration {
    (bound / 4).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// What a node can prove, and what is wanted of it.
#[derive(Debug)]
pub(crate) struct Staleness {
    /// The moment of the newest proof in nanoseconds; zero: there is none.
    proven: AtomicU64,
    /// Counts how often the clock was found to be wrong: older questions prove nothing then. Held
    /// while `proven` is changed.
    clock: Mutex<u64>,
    /// When a bounded read last came, in nanoseconds.
    wanted: AtomicU64,
    /// The tightest bound of late, in nanoseconds.
    bound: AtomicU64,
    notifier: Notify,
}

/// A question to the leader that isn't answered yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question {
    asked: Instant,
    clock: u64,
}

impl Default for Staleness {
    fn default() -> Self {
        Self {
            proven: AtomicU64::new(0),
            clock: Mutex::default(),
            wanted: AtomicU64::new(0),
            bound: AtomicU64::new(u64::MAX),
            notifier: Notify::new(),
        }
    }
}

impl Staleness {
    /// To be called before the leader is asked.
    pub(crate) fn ask(&self) -> Question {
        let clock = *self.clock.lock();
        let asked = clock::now();
        Question { asked, clock }
    }

    /// The leader's answer is applied here.
    pub(crate) fn answered(&self, question: Question) {
        let clock = self.clock.lock();
        if *clock == question.clock {
            let asked = question.asked.as_nanos();
            self.proven.fetch_max(asked, Ordering::AcqRel);
        }
    }

    /// Nothing that was measured until now is worth anything.
    pub(crate) fn forget(&self) {
        let mut clock = self.clock.lock();
        *clock += 1;
        self.proven.store(0, Ordering::Release);
    }

    pub(crate) fn proof(&self) -> Option<Proof> {
        let proven = self.proven.load(Ordering::Acquire);
        (proven != 0).then(|| Proof(Instant::from_nanos(proven)))
    }

    /// A read with this bound came.
    pub(crate) fn want(&self, bound: Duration) {
        let bound = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
        if bound < self.bound.load(Ordering::Relaxed) {
            self.bound.fetch_min(bound, Ordering::Relaxed);
        }
        let now = clock::now();
        let before = Instant::from_nanos(self.wanted.load(Ordering::Relaxed));
        // A line of memory that all readers write to would cost more than the read.
        if now.since(before) > PAUSE_MAX {
            self.wanted.store(now.as_nanos(), Ordering::Relaxed);
            self.notifier.notify_one();
        }
    }

    fn is_wanted(&self) -> bool {
        let wanted = Instant::from_nanos(self.wanted.load(Ordering::Relaxed));
        wanted > Instant::EPOCH && clock::now().since(wanted) < DEMAND_SPAN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_proof_ages_a_little_faster_than_the_clock() {
        let proof = Proof(Instant::from_nanos(5_000_000));
        let at = |millis| Instant::from_nanos(5_000_000).after(ms(millis));
        assert_eq!(proof.age(at(0)), Duration::ZERO);
        assert_eq!(proof.age(at(1_000)), ms(1_001));
        assert!(proof.allows(at(999), ms(1_000)));
        assert!(!proof.allows(at(1_000), ms(1_000)));
    }

    #[test]
    fn the_strictest_wish_comes_first() {
        let mut wishes = [
            Freshness::Any,
            Freshness::Within(ms(2)),
            Freshness::Linearizable,
            Freshness::Within(ms(1)),
        ];
        wishes.sort_unstable();
        assert_eq!(wishes[0], Freshness::Linearizable);
        assert_eq!(wishes[1..3], [1, 2].map(|it| Freshness::Within(ms(it))));
    }

    #[test]
    fn questions_come_often_enough_for_the_bound() {
        assert_eq!(pause_for(ms(500)), ms(125));
        assert_eq!(pause_for(ms(1)), PAUSE_MIN);
        assert_eq!(pause_for(Duration::from_secs(3_600)), PAUSE_MAX);
    }

    #[test]
    fn a_question_counts_from_when_it_was_asked() {
        let staleness = Staleness::default();
        assert_eq!(staleness.proof(), None);
        let (first, second) = (staleness.ask(), staleness.ask());
        staleness.answered(second);
        staleness.answered(first);
        assert_eq!(staleness.proof(), Some(Proof(second.asked)));
    }

    #[test]
    fn a_clock_that_was_wrong_proves_nothing() {
        let staleness = Staleness::default();
        let question = staleness.ask();
        staleness.answered(question);
        staleness.forget();
        assert_eq!(staleness.proof(), None);
        staleness.answered(question);
        assert_eq!(staleness.proof(), None, "it was asked before");
        staleness.answered(staleness.ask());
        assert!(staleness.proof().is_some());
    }
}
