//! Randomized jobs end with a consistent receipt, and match their golden fingerprints. After an
//! intended change, `cargo xtask bless -p mapreduce-core` records them again.
//!
//! Workers finish tasks, fail, report failed fetches, leave and return, and coordinators take over,
//! all in a seeded order.

use core::fmt::Write as _;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use expect_test::expect_file;
use mapreduce_core::{
    Action, Assignment, AttemptId, Batch, Config, Digest, Failure, FromWorker, Heard, Held,
    HeldState, Job, Outcome, Report, TaskId, ToWorker, WorkerId, check_receipt,
};
use stdx::{Fingerprint, Instant, Prng};

use crate::bench::{PLAN, report};

/// A simulated worker that mostly follows its assignments.
#[derive(Default)]
struct Hand {
    inbox: VecDeque<ToWorker>,
    running: BTreeMap<AttemptId, Assignment>,
    outputs: BTreeMap<AttemptId, TaskId>,
    knows_us: bool,
}

struct World {
    prng: Prng,
    config: Config,
    now: Instant,
    job: Job,
    journal: Vec<Batch>,
    /// The batch in flight.
    writing: Option<(u64, Batch)>,
    hands: BTreeMap<WorkerId, Hand>,
    /// The fingerprint of all the job's actions.
    print: Fingerprint,
}

impl World {
    fn draw(seed: u64) -> Self {
        let mut prng = Prng::from_seed(seed);
        let config = Config {
            lease: Duration::from_secs(2 + prng.below(9)),
            stall: Duration::from_secs(5 + prng.below(30)),
            deadline: Some(Duration::from_secs(300)),
            skip_max: u32::try_from(prng.below(3)).unwrap(),
            bench_after: 2,
            fetch_failures_max: 2,
            audit_permille: [0, 300, 1_000][prng.index(3)],
            backup_blind: Duration::from_secs(3),
            ..Config::default()
        };
        let now = Instant::from_nanos(1_000_000_000);
        let mut world = Self {
            job: Job::open(config.clone(), PLAN, &[], 1, now),
            prng,
            config,
            now,
            journal: Vec::new(),
            writing: None,
            hands: BTreeMap::new(),
            print: Fingerprint::default(),
        };
        for worker in 1..=3 {
            world.hands.insert(WorkerId(worker), Hand::default());
        }
        world
    }

    fn note(&mut self, what: &impl core::fmt::Debug) {
        self.print.add(format!("{what:?}").as_bytes());
    }

    /// Executes the job's actions; a batch write may be delayed.
    fn settle(&mut self) {
        loop {
            while let Some(action) = self.job.poll_action() {
                self.note(&action);
                match action {
                    Action::Send { worker, message } => {
                        if let Some(hand) = self.hands.get_mut(&worker) {
                            hand.inbox.push_back(message);
                        }
                    }
                    Action::Journal { seq, batch } => {
                        assert_eq!(seq, self.journal.len() as u64, "one place after the other");
                        assert!(self.writing.replace((seq, batch)).is_none(), "one at a time");
                    }
                    Action::Publish(receipt) => {
                        check_receipt(&receipt).unwrap();
                        self.job.on_published(self.now, Ok(()));
                    }
                    Action::Remove { .. } | Action::Tell(_) | Action::Ended(_) => {}
                }
            }
            if self.writing.is_none() || self.prng.chance(1, 3) {
                return;
            }
            self.write();
        }
    }

    fn write(&mut self) {
        if let Some((seq, batch)) = self.writing.take() {
            self.journal.push(batch);
            self.job.on_journaled(self.now, seq);
        }
    }

    fn step(&mut self) {
        match self.prng.below(150) {
            0 => self.take_over(),
            1..4 => self.leave(),
            4..50 => {
                let millis = [1, 40, 400, 2_000][self.prng.index(4)];
                self.now = self.now.after(Duration::from_millis(millis));
                self.job.on_timeout(self.now);
                let view = (self.job.view(), self.job.poll_timeout());
                self.note(&view);
            }
            _ => self.act(),
        }
        self.settle();
    }

    /// Another coordinator reads the journal, with or without the batch that was in flight.
    fn take_over(&mut self) {
        if self.prng.chance(1, 2) {
            self.write();
        }
        self.writing = None;
        let owner = self.job.epoch().0 + 1;
        self.job = Job::open(self.config.clone(), PLAN, &self.journal, owner, self.now);
        for hand in self.hands.values_mut() {
            hand.knows_us = false;
            hand.inbox.clear();
        }
    }

    /// Breaks a worker's connection; the worker may reconnect or be replaced.
    fn leave(&mut self) {
        let worker = self.random_worker();
        self.job.on_disconnected(self.now, worker);
        let mut hand = self.hands.remove(&worker).unwrap_or_default();
        (hand.knows_us, hand.inbox) = (false, VecDeque::new());
        if self.prng.chance(1, 3) {
            let next = WorkerId(worker.0 + 3);
            self.hands.insert(next, Hand::default());
        } else {
            self.hands.insert(worker, hand);
        }
    }

    fn random_worker(&mut self) -> WorkerId {
        let at = self.prng.index(self.hands.len());
        *self.hands.keys().nth(at).expect("less than there are")
    }

    /// A worker handles its messages and sends one.
    fn act(&mut self) {
        let worker = self.random_worker();
        let hand = self.hands.get_mut(&worker).expect("it is there");
        if !hand.knows_us {
            hand.knows_us = true;
            let held = |(attempt, task): (AttemptId, TaskId), state| Held { attempt, task, state };
            let running = hand.running.values().map(|it| (it.attempt, it.task));
            let running = running.map(|it| held(it, HeldState::Running));
            let outputs = hand.outputs.iter().map(|(attempt, task)| (*attempt, *task));
            let outputs = outputs.map(|it| held(it, HeldState::Output));
            let held = running.chain(outputs).collect();
            let slots = 1 + u32::try_from(worker.0 % 3).unwrap();
            return self.say(worker, FromWorker::Register { slots, held });
        }
        while let Some(message) = hand.inbox.pop_front() {
            hand.hear(message);
        }
        let some = self.prng.index(hand.running.len().max(1));
        let order = hand.running.values().nth(some).cloned();
        let message = match (order, self.prng.below(1_000)) {
            (_, 0..3) => FromWorker::Draining,
            (Some(order), 3..550) => self.finish(&order),
            (Some(order), 550..620) => self.fail(&order),
            (Some(order), 620..700) if !order.sources.is_empty() => {
                let source = order.sources[self.prng.index(order.sources.len())];
                FromWorker::FetchFailed {
                    attempt: order.attempt,
                    map: source.map,
                    source: source.attempt,
                }
            }
            _ => {
                let attempts: Vec<AttemptId> =
                    self.hands[&worker].running.keys().copied().collect();
                let running = attempts.into_iter().map(|attempt| {
                    let part = f64::from(u32::try_from(self.prng.below(11)).unwrap()) / 10.0;
                    (attempt, part.into())
                });
                FromWorker::Status { running: running.collect() }
            }
        };
        self.say(worker, message);
    }

    /// One report in a hundred is wrong.
    fn finish(&mut self, order: &Assignment) -> FromWorker {
        let mut report = report(order);
        if let Report::Map(done) = &mut report {
            done.skipped.clone_from(&order.skip);
            if self.prng.chance(1, 100) {
                done.extents[0].digest = Digest(7);
            }
        }
        let attempt = order.attempt;
        FromWorker::Finished { attempt, report }
    }

    fn fail(&mut self, order: &Assignment) -> FromWorker {
        let message = "no".to_owned();
        let failure = if self.prng.chance(1, 2) {
            Failure::Worker { message }
        } else {
            Failure::User {
                record: self.prng.chance(2, 3).then(|| self.prng.below(2)),
                message,
                certain: self.prng.chance(1, 20),
            }
        };
        let attempt = order.attempt;
        FromWorker::Failed { attempt, failure }
    }

    fn say(&mut self, worker: WorkerId, message: FromWorker) {
        let epoch = self.job.epoch();
        let handled = self.job.on_message(self.now, worker, epoch, message);
        self.note(&handled);
        if let (Heard::Unregistered, Some(hand)) = (handled, self.hands.get_mut(&worker)) {
            hand.knows_us = false;
        }
    }
}

impl Hand {
    fn hear(&mut self, message: ToWorker) {
        match message {
            ToWorker::Assign(order) => _ = self.running.insert(order.attempt, order),
            ToWorker::Accepted { attempt } => {
                if let Some(order) = self.running.remove(&attempt) {
                    self.outputs.insert(attempt, order.task);
                }
            }
            ToWorker::Cancel { attempt } | ToWorker::Discard { attempt } => {
                self.running.remove(&attempt);
                self.outputs.remove(&attempt);
            }
            ToWorker::Moved { attempt, source } => {
                if let Some(order) = self.running.get_mut(&attempt) {
                    order.sources.retain(|other| other.map != source.map);
                    order.sources.push(source);
                    order.sources.sort_by_key(|source| source.map);
                }
            }
            ToWorker::Released | ToWorker::Close => *self = Self::default(),
            ToWorker::Welcome => {}
        }
    }
}

#[test]
fn drawn_jobs_end_as_they_did() {
    let mut page = String::new();
    let mut succeeded = 0;
    for seed in 0..80 {
        let mut world = World::draw(seed);
        let mut steps = 0;
        while world.job.outcome().is_none() {
            world.step();
            steps += 1;
            assert!(steps < 20_000, "seed {seed}: {:#?}", world.job.view());
        }
        let (print, epoch) = (world.print, world.job.epoch());
        let outcome = match world.job.outcome() {
            Some(Outcome::Failed(error)) => error.to_string(),
            _ => "succeeded".to_owned(),
        };
        succeeded += u32::from(outcome == "succeeded");
        writeln!(page, "seed {seed}: {print}, {epoch}, {outcome}").unwrap();
    }
    assert!((20..80).contains(&succeeded), "{succeeded} succeeded");
    expect_file!["../testdata/drawn.txt"].assert_eq(&page);
}
