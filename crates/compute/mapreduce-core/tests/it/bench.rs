//! A job with a journal that never fails, and workers that are closures.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mapreduce_core::{
    Action, Assignment, AttemptId, Batch, Config, Consumed, Digest, Event, FromWorker, Heard, Held,
    Job, MapDone, Outcome, Plan, Progress, Receipt, ReduceDone, Report, Stage, Tally, ToWorker,
    WorkerId,
};
use stdx::Instant;

pub(crate) const PLAN: Plan = Plan { maps: 3, reduces: 2, seed: 1 };

/// The job, and what it sent.
pub(crate) struct Bench {
    pub(crate) job: Job,
    pub(crate) now: Instant,
    pub(crate) sent: VecDeque<(WorkerId, ToWorker)>,
    pub(crate) events: Vec<Event>,
    pub(crate) receipt: Option<Receipt>,
    pub(crate) journal: Vec<Batch>,
    /// The attempts running on each worker.
    pub(crate) running: BTreeMap<WorkerId, BTreeSet<AttemptId>>,
}

impl Bench {
    pub(crate) fn new(config: Config) -> Self {
        let now = Instant::from_nanos(1_000_000_000);
        let mut bench = Self {
            job: Job::open(config, PLAN, &[], 7, now),
            now,
            sent: VecDeque::new(),
            events: Vec::new(),
            receipt: None,
            journal: Vec::new(),
            running: BTreeMap::new(),
        };
        bench.settle();
        bench
    }

    /// Executes the job's actions.
    pub(crate) fn settle(&mut self) {
        while let Some(action) = self.job.poll_action() {
            match action {
                Action::Send { worker, message } => self.sent.push_back((worker, message)),
                Action::Journal { seq, batch } => {
                    self.journal.push(batch);
                    self.job.on_journaled(self.now, seq);
                }
                Action::Publish(receipt) => {
                    self.receipt = Some(*receipt);
                    self.job.on_published(self.now, Ok(()));
                }
                Action::Tell(event) => self.events.push(event),
                Action::Remove { .. } | Action::Ended(_) => {}
            }
        }
    }

    /// Starts a new coordinator from the journal.
    pub(crate) fn take_over(&mut self, config: Config) {
        self.job = Job::open(config, PLAN, &self.journal, 8, self.now);
        self.sent.clear();
        self.events.clear();
        self.settle();
    }

    pub(crate) fn say(&mut self, worker: u64, message: FromWorker) -> Heard {
        let epoch = self.job.epoch();
        let handled = self.job.on_message(self.now, WorkerId(worker), epoch, message);
        self.settle();
        handled
    }

    pub(crate) fn register(&mut self, worker: u64, slots: u32) {
        self.register_with(worker, slots, Vec::new());
    }

    pub(crate) fn register_with(&mut self, worker: u64, slots: u32, held: Vec<Held>) {
        self.say(worker, FromWorker::Register { slots, held });
    }

    /// Reports an attempt's progress from a worker.
    pub(crate) fn progress(&mut self, worker: u64, attempt: AttemptId, progress: Progress) {
        let running = vec![(attempt, progress)];
        self.say(worker, FromWorker::Status { running });
    }

    /// A worker's state in the job's view.
    pub(crate) fn state(&self, worker: u64) -> String {
        let workers = self.job.view().workers;
        let found = workers.into_iter().find(|it| it.worker == WorkerId(worker));
        found.expect("it was there once").state
    }

    pub(crate) fn wait(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.job.on_timeout(self.now);
        self.settle();
    }

    /// The assignments sent since the last call.
    pub(crate) fn assigned(&mut self) -> Vec<(u64, Assignment)> {
        let sent = core::mem::take(&mut self.sent);
        let assigned = sent.into_iter().filter_map(|(worker, message)| match message {
            ToWorker::Assign(assignment) => Some((worker.0, assignment)),
            _ => None,
        });
        assigned.collect()
    }

    /// Runs until the job ends: every second, each worker sends a heartbeat and then handles its
    /// messages.
    pub(crate) fn run(
        &mut self,
        workers: &[u64],
        mut hear: impl FnMut(&mut Self, u64, ToWorker),
    ) -> Outcome {
        let most = Duration::from_secs(24 * 3600);
        let start = self.now;
        while self.job.outcome().is_none() {
            assert!(self.now.since(start) < most, "it never ends: {:#?}", self.job.view());
            self.wait(Duration::from_secs(1));
            for worker in workers {
                let running = self.running.entry(WorkerId(*worker)).or_default();
                let running = running.iter().map(|attempt| (*attempt, 0.0.into())).collect();
                self.say(*worker, FromWorker::Status { running });
            }
            // Messages sent in response wait for the next round, so that time advances.
            for (worker, message) in core::mem::take(&mut self.sent) {
                let running = self.running.entry(worker).or_default();
                match &message {
                    ToWorker::Assign(assignment) => _ = running.insert(assignment.attempt),
                    ToWorker::Cancel { attempt } | ToWorker::Discard { attempt } => {
                        running.remove(attempt);
                    }
                    _ => {}
                }
                hear(self, worker.0, message);
            }
        }
        self.job.outcome().unwrap().clone()
    }

    /// Reports an assignment as completed by a worker.
    pub(crate) fn finish(&mut self, worker: u64, assignment: &Assignment) {
        self.finish_with(worker, assignment.attempt, report(assignment));
    }

    pub(crate) fn finish_with(&mut self, worker: u64, attempt: AttemptId, report: Report) {
        let running = self.running.entry(WorkerId(worker)).or_default();
        running.remove(&attempt);
        self.say(worker, FromWorker::Finished { attempt, report });
    }
}

/// An honest report.
pub(crate) fn report(assignment: &Assignment) -> Report {
    let tally =
        Tally { records: 1, bytes: 1, digest: Digest(u128::from(assignment.task.index) + 1) };
    match assignment.task.stage {
        Stage::Map => Report::Map(MapDone {
            input: tally,
            extents: vec![tally; PLAN.reduces as usize],
            ..MapDone::default()
        }),
        Stage::Reduce => Report::Reduce(ReduceDone {
            output: tally,
            file: assignment.attempt.to_string(),
            consumed: assignment
                .sources
                .iter()
                .map(|source| Consumed {
                    map: source.map,
                    records: source.tally.records,
                    digest: source.tally.digest,
                })
                .collect(),
            ..ReduceDone::default()
        }),
    }
}
