//! Bounded-staleness reads, which any node serves locally: the bound on its lag, and how it is kept
//! tight while such reads arrive.
//!
//! A node that has requested a read index and applied it holds every write that was acknowledged
//! before the request. So the send time of its newest answered request, on its own clock, bounds
//! its staleness at any distance from the leader. That is a [`Proof`].
//!
//! Every linearizable read at a follower makes such a request. While bounded reads arrive, the node
//! also makes requests in the background, early enough that the next reads find a sufficient proof.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;

use parking_lot::Mutex;
use stdx::Instant;
use tokio::sync::Notify;

use crate::clock;

/// Every write that was acknowledged before this moment is applied here.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Proof(Instant);

impl Proof {
    /// An upper bound on the data's age, with a generous margin for a slow clock.
    pub(crate) fn age(self, now: Instant) -> Duration {
        let passed = now.since(self.0);
        passed + passed / DRIFT_PART
    }

    /// Whether the data is within the bound. Call it after reading the data.
    pub(crate) fn allows(self, now: Instant, bound: Duration) -> bool {
        self.age(now) <= bound
    }
}

/// The drift margin: a thousandth, twice the drift that lease clocks are allowed.
const DRIFT_PART: u32 = 1_000;

/// Background requests continue for this long after the last bounded read.
pub(crate) const DEMAND_SPAN: Duration = Duration::from_secs(10);

/// The bounds on the pause between requests.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The limit on read index requests in flight, for a distant leader.
pub(crate) const QUESTIONS_MAX: usize = 32;

/// How long a read without a proof waits for one, unless its bound is longer.
pub(crate) const PROOF_WAIT: Duration = Duration::from_secs(1);

/// The interval between requests: a quarter of the bound, so that a node whose round trip to the
/// leader is under three quarters of it always has a proof.
pub(crate) fn pause_for(bound: Duration) -> Duration {
    (bound / 4).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// A node's newest proof, and the demand for proofs.
#[derive(Debug)]
pub(crate) struct Staleness {
    /// The time of the newest proof in nanoseconds; zero if there is none.
    proven: AtomicU64,
    /// Counts clock disruptions, which invalidate earlier requests. Held while `proven` is changed.
    clock: Mutex<u64>,
    /// The time of the last bounded read, in nanoseconds.
    wanted: AtomicU64,
    /// The tightest recent bound, in nanoseconds.
    pub(crate) bound: AtomicU64,
    pub(crate) notifier: Notify,
}

/// A read index request in flight.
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
    /// Call this before sending a request to the leader.
    pub(crate) fn ask(&self) -> Question {
        let clock = *self.clock.lock();
        let asked = clock::now();
        Question { asked, clock }
    }

    /// Records that the leader's read index is applied here.
    pub(crate) fn answered(&self, question: Question) {
        let clock = self.clock.lock();
        if *clock == question.clock {
            let asked = question.asked.as_nanos();
            self.proven.fetch_max(asked, Ordering::AcqRel);
        }
    }

    /// Invalidates all proofs and requests after a clock disruption.
    pub(crate) fn forget(&self) {
        let mut clock = self.clock.lock();
        *clock += 1;
        self.proven.store(0, Ordering::Release);
    }

    pub(crate) fn proof(&self) -> Option<Proof> {
        let proven = self.proven.load(Ordering::Acquire);
        (proven != 0).then(|| Proof(Instant::from_nanos(proven)))
    }

    /// Records a read with this bound.
    pub(crate) fn want(&self, bound: Duration) {
        let bound = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
        if bound < self.bound.load(Ordering::Relaxed) {
            self.bound.fetch_min(bound, Ordering::Relaxed);
        }
        let now = clock::now();
        let before = Instant::from_nanos(self.wanted.load(Ordering::Relaxed));
        // A cache line that all readers write would cost more than the read itself.
        if now.since(before) > PAUSE_MAX {
            self.wanted.store(now.as_nanos(), Ordering::Relaxed);
            self.notifier.notify_one();
        }
    }

    pub(crate) fn is_wanted(&self) -> bool {
        let wanted = Instant::from_nanos(self.wanted.load(Ordering::Relaxed));
        wanted > Instant::EPOCH && clock::now().since(wanted) < DEMAND_SPAN
    }
}

#[cfg(test)]
mod tests {
    use group_core::Freshness;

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
