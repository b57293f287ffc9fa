//! A pool with scripted workers: the assignment of ranges, and the acceptance of results.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use miner_core::{
    Action, CheckId, Claim, ClientId, Config, JobRecord, Nonces, Pool, Progress, RangeId,
    Submission, Takes, WorkerId,
};
use miner_kernels::{Best, Message, Problem};
use stdx::Instant;

/// A worker's assignment.
struct Asked {
    range: RangeId,
    message: String,
    nonces: Nonces,
}

struct ByHand {
    pool: Pool,
    now: Instant,
    asked: BTreeMap<u64, VecDeque<Asked>>,
    checks: VecDeque<CheckId>,
    /// The progress last reported to each client.
    done: BTreeMap<u64, u128>,
    saved: Vec<JobRecord>,
}

impl ByHand {
    fn new(config: Config) -> Self {
        Self {
            pool: Pool::new(config, 1),
            now: Instant::EPOCH,
            asked: BTreeMap::new(),
            checks: VecDeque::new(),
            done: BTreeMap::new(),
            saved: Vec::new(),
        }
    }

    fn submit(&mut self, client: u64, message: &str, count: u64) {
        let submission = Submission {
            message: message.to_owned(),
            upper: count - 1,
            progress: Progress::Wanted,
            ..Submission::default()
        };
        let client = ClientId::new(client);
        self.pool.submit(self.now, client, submission).unwrap();
        self.take_actions();
    }

    fn join(&mut self, worker: u64, speed: Option<f64>) {
        let id = WorkerId::new(worker);
        let joined = self.pool.on_worker_joined(self.now, id, speed, Takes::Messages);
        assert_eq!(joined, Ok(()));
        self.take_actions();
    }

    fn take_actions(&mut self) {
        self.pool.check_invariants();
        while let Some(action) = self.pool.poll_action() {
            match action {
                Action::Assign { worker, range, message, nonces, .. } => {
                    let message = message.to_string();
                    let asked = Asked { range, message, nonces };
                    self.asked.entry(worker.get()).or_default().push_back(asked);
                }
                Action::Cancel { worker, range } => {
                    let asked = self.asked.entry(worker.get()).or_default();
                    asked.retain(|asked| asked.range != range);
                }
                Action::Check { check, .. } => self.checks.push_back(check),
                Action::Progress { client, done, .. } => {
                    self.done.insert(client.get(), done);
                }
                Action::Save(record) => self.saved.push(record),
                Action::Drop { .. } | Action::Answer { .. } | Action::Forget { .. } => {}
            }
        }
    }

    fn pass(&mut self, duration: Duration) {
        self.now = self.now.after(duration);
        self.pool.on_timeout(self.now);
        self.take_actions();
    }

    /// A worker answers its first range with the hash of the first nonce.
    fn answer(&mut self, worker: u64) -> Asked {
        let asked = self.asked.get_mut(&worker).unwrap().pop_front().unwrap();
        let nonce = asked.nonces.first();
        let claim = Claim {
            range: Some(asked.range),
            best: Best { hash: Message::new(asked.message.as_bytes()).hash(nonce), nonce },
            minima: Vec::new(),
        };
        self.pool.on_result(self.now, WorkerId::new(worker), &claim);
        self.take_actions();
        asked
    }

    /// Completes the oldest check, as passed or failed.
    fn check(&mut self, passes: bool) {
        let check = self.checks.pop_front().unwrap();
        let hash = if passes { u64::MAX } else { 0 };
        self.pool.on_checked(self.now, check, Best { hash, nonce: 0 });
        self.take_actions();
    }
}

/// All results are checked, and a result of any length proves its worker.
fn checks_all() -> Config {
    Config { check_one_in: 1, proof_nonces: 1, ..Config::default() }
}

/// A lost worker's earlier results count, except in the job whose check shows that it lied.
#[test]
fn a_lost_worker_is_in_doubt_only_where_a_check_is_open() {
    let mut it = ByHand::new(checks_all());
    let interval = Config::default().progress_interval;
    it.submit(1, "long", 10_000);
    it.join(1, Some(1_000.0));
    let long = it.answer(1);
    assert_eq!(long.message, "long");
    it.check(true);
    // More urgent than the remainder of the long job.
    it.submit(2, "short", 200);
    let short = loop {
        let asked = it.answer(1);
        if asked.message == "short" {
            break asked;
        }
        it.check(true);
    };
    it.check(true);
    it.pass(interval);
    let before = it.done.clone();
    assert!(before[&1] >= long.nonces.count());
    assert_eq!(before[&2], short.nonces.count());

    assert_eq!(it.answer(1).message, "short");
    it.pool.on_worker_lost(it.now, WorkerId::new(1));
    it.check(false);
    it.pass(interval);
    assert_eq!(it.done[&1], before[&1], "what it did for the other counts");
    assert_eq!(it.done[&2], 0, "and this is done again");
}

/// An original worker doesn't say which range it answers.
#[test]
fn only_a_worker_of_ours_is_asked_for_the_same_nonces_twice() {
    for (speed, ranges) in [(Some(1e6), 2), (None, 1)] {
        let mut it = ByHand::new(Config::default());
        for client in [1, 2] {
            it.submit(client, "the same", 100);
        }
        it.join(1, speed);
        assert_eq!(it.asked[&1].len(), ranges);
    }
}

/// The older record of such a job stays valid.
#[test]
fn a_job_in_too_many_parts_is_not_saved() {
    for (parts, is_saved) in [(16_383, true), (16_384, false)] {
        let mut it = ByHand::new(Config::default());
        let nonces = |first, last| Nonces::new(first, last).unwrap();
        let record = JobRecord {
            key: "k".to_owned(),
            problem: Problem::Cmu,
            message: "m".to_owned(),
            nonces: nonces(0, 2 * parts),
            todo: (0..parts).map(|at| nonces(2 * at, 2 * at)).collect(),
            best: Some(Best { hash: 1, nonce: 1 }),
        };
        it.pool.restore(it.now, record.clone()).unwrap();
        it.join(1, Some(1_000.0));
        it.answer(1);
        it.pass(Config::default().save_interval);
        let expected: &[JobRecord] = if is_saved { &[record] } else { &[] };
        assert!(it.saved == expected, "{parts} parts");
    }
}

/// The limit applies as long as there is other work.
#[test]
fn at_most_four_workers_are_given_the_same_range() {
    let mut it = ByHand::new(Config::default());
    it.submit(1, "m", 1_000_000);
    for worker in 1..=5 {
        it.join(worker, Some(1_000.0));
        // The worker stays silent, so that the next one gets the same range.
        it.pass(Duration::from_secs(2));
    }
    let first = |worker| it.asked[&worker][0].nonces;
    assert_eq!([2, 3, 4].map(first), [first(1); 3]);
    assert_ne!(first(5), first(1));
}

#[test]
fn a_worker_is_given_ranges_until_they_fill_the_range_span() {
    // The range span equals 600 nonces.
    for (count, jobs) in [(300, 2), (299, 3)] {
        let mut it = ByHand::new(Config::default());
        for (client, message) in [(1, "a"), (2, "b"), (3, "c")] {
            it.submit(client, message, count);
        }
        it.join(1, Some(1_000.0));
        let asked = it.asked[&1].iter().map(|asked| &*asked.message);
        assert_eq!(asked.collect::<BTreeSet<_>>().len(), jobs);
    }
}

#[test]
fn a_worker_holds_32_ranges_at_most() {
    let mut it = ByHand::new(Config::default());
    for client in 1..=40 {
        it.submit(client, &client.to_string(), 1);
    }
    it.join(1, Some(1e6));
    assert_eq!(it.asked[&1].len(), 32);
}

#[test]
fn of_a_proven_worker_so_many_results_are_checked_and_no_more_at_once() {
    for (check_one_in, checks) in [(0, 0), (1, 16)] {
        let mut it = ByHand::new(Config { check_one_in, ..checks_all() });
        it.submit(1, "m", 1_000_000);
        it.join(1, Some(1_000.0));
        it.answer(1);
        it.check(true);
        for _ in 0..20 {
            it.answer(1);
        }
        assert_eq!(it.checks.len(), checks);
    }
}

#[test]
fn a_worker_is_proven_by_a_result_that_is_long_enough() {
    for (count, is_proven) in [(99, false), (100, true)] {
        let mut it =
            ByHand::new(Config { check_one_in: 0, proof_nonces: 100, ..Config::default() });
        it.submit(1, "first", count);
        it.join(1, None);
        assert_eq!(it.answer(1).nonces.count(), u128::from(count));
        it.check(true);
        it.submit(2, "second", 10);
        it.answer(1);
        assert_eq!(it.checks.len(), usize::from(!is_proven));
        if !is_proven {
            it.check(false);
        }
        assert_eq!(it.pool.counters().caught, u64::from(!is_proven));
    }
}

#[test]
fn what_was_sent_just_now_is_not_taken_back() {
    for (millis, is_taken) in [(19, false), (20, true)] {
        let mut it = ByHand::new(Config::default());
        it.submit(1, "long", 1_000_000);
        it.join(1, Some(1_000.0));
        it.pass(Duration::from_millis(millis));
        it.submit(2, "short", 10);
        assert_eq!(it.pool.counters().preempted > 0, is_taken);
        let waits = it.asked[&1].iter().any(|asked| asked.message == "short");
        assert_eq!(waits, is_taken);
    }
}
