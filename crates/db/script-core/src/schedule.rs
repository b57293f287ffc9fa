//! Assigns jobs to threads, so that concurrent rounds declare no common key.
//!
//! A round *claims* the keys of its jobs until it has committed. Claims only avoid conflicts: the
//! commit still compares versions, also those of undeclared keys.

use core::hash::BuildHasher as _;
use core::time::Duration;
use std::collections::VecDeque;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use stdx::Instant;

use crate::retry::Retries;

/// The least default number of concurrent rounds. With two, one runs while the other commits.
pub const ROUNDS_MIN: usize = 2;

/// After a conflict on an undeclared key, ordinary rounds run one at a time for this long.
const SERIAL_TIME: Duration = Duration::from_secs(1);

/// The key of the jobs that declare none.
pub(crate) const UNDECLARED: u64 = 0;

/// The most jobs of one round.
const JOBS_MAX: usize = 1_024;

/// A round leaves unrelated jobs to other threads only once its own declare this many keys. Fewer
/// would not pay for a wake-up and a commit.
const SHARE_MIN: usize = 128;

/// The capacity that the table of claims keeps.
const CLAIMS_KEPT: usize = 4_096;

/// What the schedule knows of a job.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    /// The hashes of its keys, with repetitions.
    pub keys: Vec<u64>,
    /// It gets a round of its own.
    pub is_slow: bool,
    /// The attempts that have lost a conflict.
    pub conflicts: u32,
}

/// What a thread is doing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum State {
    /// It waits to be woken.
    Idle,
    /// It is about to call [`Schedule::take`].
    Awake,
    /// It runs an ordinary round.
    Running,
    /// It runs one slow job, or is stalled.
    Slow,
}

/// The waiting jobs of a node, and its threads.
#[derive(Debug)]
pub struct Schedule<J> {
    /// Each connection has one job at most.
    pub waiting: VecDeque<J>,
    /// The thread of each claimed key. Nothing depends on its order.
    claims: HashMap<u64, usize>,
    /// The state of each thread.
    pub threads: Vec<State>,
    /// The limit on ordinary rounds, and the separate one on slow rounds.
    pub rounds_max: usize,
    /// Only one ordinary round may run.
    is_serial: bool,
    /// See [`SERIAL_TIME`].
    serial_until: Instant,
}

impl<J: AsRef<Needs>> Schedule<J> {
    /// A schedule without jobs or threads.
    #[must_use]
    pub fn new(rounds_max: usize) -> Self {
        let (waiting, claims, threads) = Default::default();
        Self {
            waiting,
            claims,
            threads,
            rounds_max,
            is_serial: false,
            serial_until: Instant::EPOCH,
        }
    }

    /// Queues a job, and returns the thread to wake for it.
    pub fn push(&mut self, job: J) -> Option<usize> {
        self.waiting.push_back(job);
        self.wake_from(self.waiting.len() - 1)
    }

    /// The thread to wake, or to start, if a job from this position on may be able to run.
    pub fn wake_from(&mut self, first: usize) -> Option<usize> {
        let may_run = |needs: &Needs| {
            self.room(needs.is_slow) > 0
                && !needs.keys.iter().any(|it| self.claims.contains_key(it))
        };
        let mut jobs = self.waiting.range(first..).map(J::as_ref);
        if self.threads.contains(&State::Awake) || !jobs.any(may_run) {
            return None;
        }
        if !self.threads.contains(&State::Idle) {
            self.threads.push(State::Idle);
        }
        let thread = self.threads.iter().position(|it| *it == State::Idle)?;
        self.threads[thread] = State::Awake;
        Some(thread)
    }

    /// The jobs of a thread's next round. If there are none, the thread is idle.
    pub fn take(&mut self, thread: usize, now: Instant) -> VecDeque<J> {
        self.is_serial = now < self.serial_until;
        let (room, slow_room) = (self.room(false), self.room(true));
        let declared: usize = self.waiting.iter().map(|it| it.as_ref().keys.len()).sum();
        let mut share = declared.div_ceil(room.max(1)).max(SHARE_MIN);
        // No job overtakes another on a key, unless that one waits for a slow round.
        let mut wanted = HashSet::<u64>::default();
        let mut taken = VecDeque::with_capacity(self.waiting.len().min(JOBS_MAX));
        self.threads[thread] = State::Idle;
        for _ in 0..self.waiting.len() {
            let Some(job) = self.waiting.pop_front() else { break };
            let needs = job.as_ref();
            let (mut is_related, mut is_blocked) = (false, false);
            let mut waits_long = needs.is_slow && slow_room == 0;
            for key in &needs.keys {
                let owner = self.claims.get(key).copied();
                is_related |= owner == Some(thread);
                is_blocked |= owner.is_some_and(|it| it != thread) || wanted.contains(key);
                waits_long |= owner.is_some_and(|it| self.threads[it] == State::Slow);
            }
            let fits = match self.threads[thread] {
                State::Idle | State::Awake => needs.is_slow || room > 0,
                State::Running => !needs.is_slow && (is_related || share > 0),
                State::Slow => false,
            };
            if fits && !is_blocked && !waits_long && taken.len() < JOBS_MAX {
                share = share.saturating_sub(needs.keys.len());
                self.claim(thread, needs);
                taken.push_back(job);
            } else {
                wanted.extend(needs.keys.iter().filter(|_| !waits_long));
                self.waiting.push_back(job);
            }
        }
        taken
    }

    /// Reduces a thread's round to some jobs, and gives the `rest` back. Returns false, and does
    /// nothing, if that would make one slow round too many.
    pub fn keep_only(&mut self, thread: usize, kept: &[&Needs], rest: &mut VecDeque<J>) -> bool {
        if kept.iter().any(|it| it.is_slow) && self.room(true) == 0 {
            return false;
        }
        self.release(thread, rest);
        kept.iter().for_each(|needs| self.claim(thread, needs));
        true
    }

    /// Releases the keys of a thread's round, and queues its retries.
    pub fn end_round(&mut self, thread: usize, mut retries: Retries<J>, now: Instant) {
        self.release(thread, &mut retries.front);
        self.waiting.extend(retries.back);
        if retries.has_undeclared_keys {
            self.serial_until = now.after(SERIAL_TIME);
        }
    }

    /// Reduces a round that waits for a long command to some of its keys, and makes it a slow one
    /// if there is room.
    pub fn stall(&mut self, thread: usize, mut keys: Vec<u64>) {
        keys.retain(|key| self.claims.get(key) == Some(&thread));
        self.release(thread, &mut VecDeque::new());
        self.claim(thread, &Needs { keys, is_slow: self.room(true) > 0, conflicts: 0 });
    }

    /// Adds a job to a thread's round.
    fn claim(&mut self, thread: usize, needs: &Needs) {
        self.threads[thread] = if needs.is_slow { State::Slow } else { State::Running };
        // That two scripts declare nothing is too little reason for a long wait.
        let is_lenient = needs.is_slow && needs.conflicts == 0;
        for key in needs.keys.iter().filter(|key| !is_lenient || **key != UNDECLARED) {
            self.claims.insert(*key, thread);
        }
    }

    /// Ends a thread's round, and puts some of its jobs back at the front.
    fn release(&mut self, thread: usize, jobs: &mut VecDeque<J>) {
        self.threads[thread] = State::Awake;
        self.claims.retain(|_, owner| *owner != thread);
        self.claims.shrink_to(CLAIMS_KEPT);
        jobs.drain(..).rev().for_each(|job| self.waiting.push_front(job));
    }

    /// The number of rounds of one kind that may start.
    fn room(&self, is_slow: bool) -> usize {
        let state = if is_slow { State::Slow } else { State::Running };
        let limit = if self.is_serial && !is_slow { 1 } else { self.rounds_max };
        limit.saturating_sub(self.threads.iter().filter(|it| **it == state).count())
    }
}

/// Stands for a key in scheduling. A collision only orders two unrelated jobs.
#[must_use]
pub fn hash_key(key: &[u8]) -> u64 {
    FixedState::default().hash_one(key)
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    const NOW: Instant = Instant::EPOCH;

    fn job(keys: &[u64], is_slow: bool) -> Box<Needs> {
        Box::new(Needs { keys: keys.to_vec(), is_slow, conflicts: 0 })
    }

    #[test]
    fn a_job_is_overtaken_only_while_it_waits_for_a_slow_round() {
        for is_slow in [false, true] {
            let mut schedule = Schedule::new(2);
            assert_eq!(schedule.push(job(&[1], is_slow)), Some(0));
            assert_eq!(schedule.take(0, NOW).len(), 1);
            assert_eq!(schedule.push(job(&[1, 2], false)), None);
            assert_eq!(schedule.push(job(&[2], false)), Some(1));
            assert_eq!(schedule.take(1, NOW).len(), usize::from(is_slow));
        }
    }

    #[test]
    fn unrelated_jobs_are_spread_over_the_threads_and_related_ones_are_not() {
        for (distinct, expected) in [(800, 200), (1, 800)] {
            let mut schedule = Schedule::new(4);
            let woken = (0..800).filter_map(|key| schedule.push(job(&[key % distinct], false)));
            assert_eq!(woken.count(), 1);
            assert_eq!(schedule.take(0, NOW).len(), expected);
        }
    }

    #[test]
    fn in_any_interleaving_rounds_share_no_key_and_no_job_is_stranded() {
        for seed in 0..200 {
            let mut random = Prng::from_seed(seed);
            let mut schedule = Schedule::<Box<Needs>>::new(1 + random.index(3));
            let (mut rounds, mut ended) =
                (vec![VecDeque::<Box<Needs>>::new(); 2 * schedule.rounds_max], 0);
            let mut pushed = 0;
            while ended < 60 {
                schedule.is_serial ^= random.chance(1, 20);
                schedule.serial_until = NOW.after(SERIAL_TIME * u32::from(schedule.is_serial));
                let thread = random.index(rounds.len());
                match schedule.threads.get(thread).copied() {
                    _ if pushed < 60 && random.chance(1, 3) => {
                        let keys = [(); 2].map(|()| 1 + random.below(12));
                        schedule.push(job(&keys, random.chance(1, 6)));
                        pushed += 1;
                    }
                    Some(State::Awake) => {
                        let taken = schedule.take(thread, NOW);
                        for key in taken.iter().flat_map(|it| &it.keys) {
                            let has_key = |it: &Needs| it.keys.contains(key);
                            assert!(
                                !rounds.iter().flatten().map(Box::as_ref).any(has_key),
                                "{seed}"
                            );
                        }
                        assert!(taken.len() == 1 || taken.iter().all(|it| !it.is_slow), "{seed}");
                        if !taken.is_empty() {
                            schedule.wake_from(0);
                        }
                        rounds[thread] = taken;
                    }
                    Some(State::Running | State::Slow) if random.chance(1, 4) => {
                        ended += rounds[thread].drain(1..).count();
                        schedule.stall(thread, rounds[thread][0].keys.clone());
                        schedule.wake_from(0);
                    }
                    Some(State::Running | State::Slow) => {
                        let count = 1 + random.index(rounds[thread].len());
                        ended += rounds[thread].drain(..count).count();
                        schedule.release(thread, &mut rounds[thread]);
                    }
                    Some(State::Idle) | None => {}
                }
                let is_asleep = schedule.threads.iter().all(|it| *it == State::Idle);
                assert!(!is_asleep || schedule.waiting.is_empty(), "{seed}");
                assert!(schedule.threads.len() <= rounds.len(), "{seed}");
            }
        }
    }
}
