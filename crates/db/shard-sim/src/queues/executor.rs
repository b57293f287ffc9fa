//! A node's executor. [`script_core`] makes its decisions, with the settings of a real node.
//!
//! A thread blocks while it fetches a record. A task cannot, so it rolls the job back, fetches the
//! missing record, and runs the job again with the same seed. A job's CPU time is drawn, and does
//! not include those fetches: a node reads its own replicas.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use kv_core::overlay::{Interrupt, Overlay, Source};
use kv_core::{Batch, Command, Reply, ReplyError, hash_slot};
use script_core::{
    Answer, Attempt, JobState, Needs, Round, Schedule, Stop, TIME_SLICE, Tokens, hash_key,
};
use shard_core::{Coordinator as _, KeyLocks, LockHolder, is_moving};
use stdx::{Instant, Prng};

use super::cluster::{Failure, RoutedCluster};
use super::containers::{batch_of, command, elements, require_success};
use super::scripts::Script;
use super::{QueueBug, Queues, SCRIPT_NODES};
use crate::coordinator::Router;
use crate::{lock, turn};

/// The CPU time of most jobs. One in twenty is slow.
const SHORT_MAX: Duration = Duration::from_millis(5);

pub(super) enum Work {
    Script(Script),
    /// An idempotent command whose keys are in several groups.
    Command(Batch),
}

pub(super) enum Outcome {
    /// The elements that a script has read.
    Seen(Vec<String>),
    Reply(Reply),
}

/// Where a job's client finds its answer.
pub(super) type Mailbox = Arc<Mutex<Option<Answer<Outcome, Failure>>>>;

pub(super) struct Job {
    pub(super) work: Arc<Work>,
    cpu_time: Duration,
    state: JobState,
    mailbox: Mailbox,
}

/// The reads that one job has made so far, and the next one that it needs.
#[derive(Default)]
struct Reads {
    replies: BTreeMap<Vec<u8>, Reply>,
    missing: Option<Batch>,
}

/// The interface of a running script.
pub(super) struct Host<'a> {
    queues: &'a Queues,
    overlay: &'a mut Overlay,
    reads: &'a mut Reads,
    prng: Prng,
}

impl Work {
    pub(super) fn declared_keys(&self) -> Vec<&[u8]> {
        let mut keys = Vec::new();
        match self {
            Self::Script(script) => {
                keys.extend(script.declared_keys().into_iter().map(str::as_bytes));
            }
            Self::Command(batch) => {
                batch.each().for_each(|(it, _)| it.for_each_key(&mut |key| keys.push(key)));
            }
        }
        keys
    }

    fn run(&self, host: &mut Host<'_>) -> Result<Outcome, Interrupt> {
        match self {
            Self::Script(script) => script.run(host).map(Outcome::Seen),
            Self::Command(batch) => {
                let (mut command, _) = batch.each().next().expect("it has a command");
                host.overlay.execute(host.reads, command.unwrapped()).map(Outcome::Reply)
            }
        }
    }
}

impl script_core::Job for Job {
    type Outcome = Outcome;

    fn state(&self) -> &JobState {
        &self.state
    }

    fn state_mut(&mut self) -> &mut JobState {
        &mut self.state
    }

    fn with_tokens(&self) -> Option<Command<'_>> {
        let Work::Command(batch) = &*self.work else { return None };
        batch.each().next().map(|(command, _)| command)
    }

    fn scripts(&self, _: &Outcome) -> usize {
        1
    }

    fn reply(outcome: &Outcome) -> Option<&Reply> {
        let Outcome::Reply(reply) = outcome else { return None };
        Some(reply)
    }

    fn outcome(reply: Reply) -> Outcome {
        Outcome::Reply(reply)
    }
}

impl AsRef<Needs> for Job {
    fn as_ref(&self) -> &Needs {
        &self.state.needs
    }
}

impl Source for Reads {
    fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
        let batch = batch_of(command);
        let reply = self.replies.get(batch.bytes()).cloned();
        if reply.is_none() {
            self.missing = Some(batch);
        }
        reply
    }
}

impl Host<'_> {
    /// Runs a command, and returns the elements in its reply.
    pub(super) fn call(&mut self, line: &str) -> Result<Vec<String>, Interrupt> {
        let command = command(line, self.prng.next_u64());
        let reply = self.overlay.execute(self.reads, &command)?;
        self.queues.check(require_success(line, &reply));
        Ok(elements(&reply))
    }
}

impl Queues {
    /// Queues work at a node.
    pub(super) fn submit(&self, node: usize, work: Arc<Work>) -> Mailbox {
        let state = JobState::new(work.declared_keys().into_iter().map(hash_key).collect());
        let cpu_time = self.draw(|it| match it.chance(1, 20) {
            true => 2 * TIME_SLICE,
            false => it.duration(Duration::ZERO..SHORT_MAX),
        });
        let mailbox = Mailbox::default();
        let job = Job { work, cpu_time, state, mailbox: Arc::clone(&mailbox) };
        self.wake(node, self.schedule(node, |it| it.push(job)));
        mailbox
    }

    /// Makes one attempt at an idempotent command whose keys are in several groups.
    pub(super) async fn execute_across(&self, batch: &Batch) -> Option<Reply> {
        let node = self.draw(|it| it.index(SCRIPT_NODES));
        let mailbox = self.submit(node, Arc::new(Work::Command(batch.clone())));
        let Answer::Committed(Outcome::Reply(reply)) = receive(&mailbox).await else {
            return None;
        };
        let has_failed = is_moving(&reply) || reply == Reply::Error(ReplyError::NotReached);
        self.ledger().summary.moves_across += u64::from(!has_failed);
        (!has_failed).then_some(reply)
    }

    fn schedule<T>(&self, node: usize, act: impl FnOnce(&mut Schedule<Job>) -> T) -> T {
        act(&mut self.ledger().schedules[node])
    }

    /// Starts a thread, which runs until it has no jobs. A job for which none is woken keeps its
    /// client waiting, so that the run does not end.
    fn wake(&self, node: usize, thread: Option<usize>) {
        if let Some(thread) = thread {
            let task = self.client(self.clone().serve(node, thread));
            lock(&self.world).background.push(Box::pin(task));
        }
    }

    async fn serve(self, node: usize, thread: usize) {
        let (mut round, mut overlay) = (Round::default(), Overlay::new(0, 0));
        loop {
            let now = self.now();
            let mut jobs = self.schedule(node, |it| it.take(thread, now));
            if jobs.is_empty() {
                return;
            }
            self.wake(node, self.schedule(node, |it| it.wake_from(0)));
            let router = Router::anywhere(&self.world);
            let cluster = RoutedCluster { queues: &self, router: &router };
            let locks = round.prepare(&cluster, &jobs).await;
            self.ledger().summary.reserving_rounds += u64::from(round.has_reservations());
            self.reset(&mut overlay);
            let holder = locks.as_ref().map(KeyLocks::holder);
            let reader = (&router, holder.as_ref());
            let mut ran = self.run_jobs(&mut round, &mut jobs, &mut overlay, reader).await;
            if !jobs.is_empty() {
                let kept: Vec<_> = ran.iter().map(|it| &it.0.state.needs).collect();
                assert!(self.schedule(node, |it| it.keep_only(thread, &kept, &mut jobs)));
                self.wake(node, self.schedule(node, |it| it.wake_from(0)));
            }
            let tokens = Tokens::of(&ran);
            let mut corrections = round.commit(&cluster, &cluster, &overlay, tokens, locks).await;
            if self.bug == Some(QueueBug::SharerAcknowledged) {
                corrections.iter_mut().for_each(|it| it.units.truncate(1));
            }
            round.settle(&cluster, &overlay, &mut ran, corrections, self.now());
            let conflicts = ran.iter().filter(|it| matches!(it.1, Err(Stop::Conflict))).count();
            self.ledger().summary.conflicts += conflicts as u64;
            let now = self.now();
            let retries = script_core::finish(&cluster, ran, now, |job, answer| {
                *job.mailbox.lock().expect("no task panics") = Some(answer);
            });
            self.schedule(node, |it| it.end_round(thread, retries, now));
        }
    }

    fn reset(&self, overlay: &mut Overlay) {
        let mut world = lock(&self.world);
        overlay.reset(world.date_ms(), world.prng.next_u64());
        if self.bug == Some(QueueBug::ClockOmitted) {
            overlay.omit_clocks();
        }
    }

    async fn run_jobs(
        &self,
        round: &mut Round,
        jobs: &mut VecDeque<Job>,
        overlay: &mut Overlay,
        reader: (&Router, Option<&LockHolder>),
    ) -> Vec<Attempt<Job, Failure>> {
        let (mut ran, mut now) = (Vec::new(), self.now());
        while let Some(mut job) = round.next_job(jobs, overlay, 0, now) {
            overlay.begin_unit();
            let (mut result, took) = (self.run(&job.work, overlay, reader).await, job.cpu_time);
            if took > TIME_SLICE && !job.state.needs.is_slow {
                result = Err(Stop::Preempted);
            }
            if let Err(stop) = &result {
                job.state.roll_back(overlay, stop);
            }
            now = now.after(took);
            ran.push(script_core::attempt(job, result, took));
        }
        ran
    }

    async fn run(
        &self,
        work: &Work,
        overlay: &mut Overlay,
        (router, holder): (&Router, Option<&LockHolder>),
    ) -> Result<Outcome, Stop<Failure>> {
        let (seed, mut reads) = (self.draw(Prng::next_u64), Reads::default());
        loop {
            let prng = Prng::from_seed(seed);
            let host = &mut Host { queues: self, overlay: &mut *overlay, reads: &mut reads, prng };
            match work.run(host) {
                Ok(outcome) => return Ok(outcome),
                Err(Interrupt::Conflict) => return Err(Stop::Conflict),
                Err(_) => overlay.roll_back(),
            }
            let read = reads.missing.take().ok_or(Failure::Unwritten)?;
            let reply = match holder {
                Some(holder) => read_locked(router, holder, &read).await,
                None => router.run(&read).await,
            };
            reads.replies.insert(read.bytes().to_vec(), reply.ok_or(Failure::Unwritten)?);
        }
    }

    fn now(&self) -> Instant {
        lock(&self.world).now
    }
}

/// Waits for a job's answer.
pub(super) async fn receive(mailbox: &Mailbox) -> Answer<Outcome, Failure> {
    loop {
        turn().await;
        let answer = mailbox.lock().expect("no task panics").take();
        if let Some(answer) = answer {
            return answer;
        }
    }
}

/// Reads past a round's own locks, or else as any client does.
async fn read_locked(router: &Router, holder: &LockHolder, batch: &Batch) -> Option<Reply> {
    let (read, _) = batch.each().next()?;
    let group = router.holder(hash_slot(read.first_key()?), 0);
    let answer = router.ask(group, batch_of(&holder.request(&read))).await.ok()?.pop()?;
    match LockHolder::reply(&read, answer) {
        Some(reply) => Some(reply),
        None => router.run(batch).await,
    }
}
