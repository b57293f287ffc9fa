//! A thread's loop: reserve, run, commit, answer or retry.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join;
use kv_core::Batch;
use kv_core::overlay::Overlay;
use kv_node::api::push::Message;
use kv_node::api::{Database, Freshness, ReplyBatch, Staging};
use resp::Decoder;
use script_core::{Answer, Cluster as _, Listings, Needs, Retries, Round, Tokens, distinct_keys};

use super::cluster::{Locks, NodeCluster};
use super::declared::for_each_key;
use super::host::{Host, Node, Stop};
use super::job::Attempt;
use super::observer::CommitObserver;
use super::pool::Worker;
use super::requests::Runner;
use super::scripts::Scripts;
use super::stall::{answer_early, needs_busy_group, unless_stalled};
use super::timer::{Others, Timer};
use super::{Job, Outcome, StepReply, Work};
use crate::error::{CommandError, FromNode as _};
use crate::session::Frontend;
use crate::{limits, random};

/// A job with more bytes of messages is left to its connection, which sends them in pieces.
const ORDERED_BYTES_MAX: usize = 1 << 20;

/// The keys that one round fetches in advance, and their bytes.
const PRELOADED_MAX: (usize, usize) = (4_096, 1 << 20);

struct Rounds {
    worker: Rc<Worker>,
    host: Rc<RefCell<Host>>,
    scripts: Scripts,
    /// The jobs of the round that have not run.
    jobs: VecDeque<Job>,
    round: Round,
    /// An empty overlay, whose memory the next round uses.
    spare: Option<Overlay>,
    /// The round's decoder of requests, while no job uses it.
    decoder: Option<Decoder>,
}

/// Runs jobs until the frontend is dropped.
pub(super) fn serve(worker: &Rc<Worker>) {
    let host = Rc::new(RefCell::new(Host::new()));
    let mut rounds = Rounds {
        worker: Rc::clone(worker),
        scripts: Scripts::new(Rc::clone(&host), worker.switch()),
        host,
        jobs: VecDeque::new(),
        round: Round::default(),
        spare: None,
        decoder: None,
    };
    while let Some(jobs) = worker.next_round() {
        rounds.jobs = jobs;
        let frontend = Arc::clone(&rounds.jobs[0].frontend);
        rounds.round(&frontend);
    }
}

impl Rounds {
    fn round(&mut self, frontend: &Arc<Frontend>) {
        let database = frontend.handle.database();
        let cluster = NodeCluster(database);
        let mut locks = self.worker.runtime.block_on(self.round.prepare(&cluster, &self.jobs));
        self.host.borrow_mut().memory = locks.as_mut().and_then(|it| it.memory.take());
        let is_sharded = database.is_sharded();
        let may_split =
            is_sharded && !self.round.has_reservations() && !self.jobs[0].state.needs.is_slow;
        let is_busy = || may_split && database.reads(Freshness::Any).is_busy(None);
        // Sharded keys are read after the barriers of their own groups.
        let barrier = pin!(async {
            if !is_sharded {
                database.read_barrier().await?;
            }
            match database.was_sharded() {
                true => database.reads(Freshness::Any).wait_for_system().await,
                false => Ok(()),
            }
        });
        let barrier = self.worker.runtime.block_on(unless_stalled(barrier, is_busy(), is_busy));
        if let Some(Err(error)) = barrier {
            for job in self.jobs.drain(..) {
                job.done.send(Err(CommandError::of_read(error)));
            }
            self.host.borrow_mut().memory = None;
            return self.worker.end_round(Retries::unrun(VecDeque::new()));
        }
        let mut overlay = self.overlay(&cluster);
        if (database.reads(Freshness::Any).are_cold() || database.complete_view().is_none())
            && locks.is_none()
            && !self.preload(frontend, &mut overlay, may_split)
        {
            for job in &mut self.jobs {
                job.state.needs.is_slow = needs_busy_group(job);
            }
            return self.worker.end_round(Retries::unrun(core::mem::take(&mut self.jobs)));
        }
        let reads = locks.as_ref().map(|it| it.keys.reads()).unwrap_or_default();
        let runtime = Rc::clone(&self.worker.runtime);
        let node = Node::new(Arc::clone(frontend), runtime, reads, is_sharded);
        self.host.borrow_mut().begin(node, overlay);
        self.scripts.begin_round(barrier.is_none(), may_split);
        let mut ran = self.run_jobs(frontend);
        if !self.jobs.is_empty() {
            let kept: Vec<_> = ran.iter().map(|it| &it.0.state.needs).collect();
            self.worker.keep_only(&kept, &mut self.jobs);
        }
        let publishes = ran.iter().flat_map(|it| &it.1).any(|it| !it.messages.is_empty());
        let ticket = publishes.then(|| self.worker.ticket());
        self.commit(&cluster, &mut ran, locks);
        if let Some(ticket) = ticket {
            ticket.wait();
            publish(database, &mut ran);
        }
        self.finish(&cluster, ran);
    }

    /// An empty overlay.
    fn overlay(&mut self, cluster: &NodeCluster<'_>) -> Overlay {
        let mut overlay = self.spare.take().unwrap_or_else(|| Overlay::new(0, 0));
        let NodeCluster(database) = cluster;
        overlay.reset(cluster.date_ms(), random::number());
        overlay.select_events(database.event_filter());
        overlay
    }

    fn run_jobs(&mut self, frontend: &Frontend) -> Vec<Attempt> {
        let (mut ran, mut now) = (Vec::with_capacity(self.jobs.len()), self.worker.now());
        while let Some(mut job) = self.next_job(now) {
            let others = self.others(&job, ran.is_empty());
            self.host.borrow_mut().timer = Timer::new(others);
            let mut result = self.run(frontend, &mut job);
            let others = core::mem::take(&mut self.host.borrow_mut().timer.others);
            job.state.needs.is_slow = matches!(others, Others::Absent);
            if let Ok(outcome) = &mut result {
                outcome.is_slow |= job.state.needs.is_slow;
            }
            if let Others::Waiting(.., rest) = others {
                self.jobs = rest;
            }
            let began = core::mem::replace(&mut now, self.worker.now());
            ran.push(script_core::attempt(job, result, now.since(began)));
        }
        // A request with many arguments has made it large.
        self.decoder = None;
        ran
    }

    fn next_job(&mut self, now: stdx::Instant) -> Option<Job> {
        let host = self.host.borrow();
        self.round.next_job(&mut self.jobs, &host.overlay, host.published_bytes, now)
    }

    /// Lends the other jobs to the timer, unless they have run or hold reservations. A slow request
    /// also leaves a job of several steps, whose other keys it must not claim for long.
    fn others(&mut self, job: &Job, is_first: bool) -> Others {
        if job.state.needs.is_slow {
            Others::Absent
        } else if is_first
            && !has_several_steps(&job.work)
            && self.jobs.iter().all(|it| it.state.contended().is_empty())
        {
            let needs = Needs { is_slow: true, ..job.state.needs.clone() };
            Others::Waiting(Rc::clone(&self.worker), needs, core::mem::take(&mut self.jobs))
        } else {
            Others::Bound
        }
    }

    /// Commits the round, and corrects the results of the jobs whose transaction failed.
    fn commit<'a>(
        &mut self,
        cluster: &NodeCluster<'a>,
        ran: &mut [Attempt],
        locks: Option<Locks<'a>>,
    ) {
        let _memory = self.host.borrow_mut().memory.take();
        let mut overlay = self.host.borrow_mut().end();
        let observer = CommitObserver::new(cluster.0, &overlay, ran);
        let committing = self.round.commit(cluster, &observer, &overlay, Tokens::of(ran), locks);
        // It is polled last, so it runs while the transactions are being replicated.
        let collecting = async { self.scripts.collect_garbage() };
        let (corrections, ()) =
            await_commits(&self.worker, join(committing, collecting), ran, &observer);
        self.round.settle(cluster, &overlay, ran, corrections, self.worker.now());
        // An idle thread holds no records.
        overlay.reset(0, 0);
        self.spare = Some(overlay);
    }

    /// Answers jobs, or queues them again.
    fn finish(&self, cluster: &NodeCluster<'_>, ran: Vec<Attempt>) {
        let mut replies = ReplyBatch::default();
        let retries = script_core::finish(cluster, ran, self.worker.now(), |job, answer| {
            let result = match answer {
                Answer::Committed(outcome) => Ok(outcome),
                // Only the first step was refused. The connection submits the others again.
                Answer::Failed(error)
                    if error.is_out_of_space() && matches!(job.work, Work::Requests(_)) =>
                {
                    Ok(Outcome::of(vec![StepReply::Failed(error)]))
                }
                Answer::Failed(error) => Err(error),
                Answer::Postponed(key) => {
                    Ok(Outcome { postponed: Some((job.work, key)), ..Outcome::default() })
                }
            };
            replies.push(job.done, result);
        });
        self.worker.end_round(retries);
        replies.flush();
    }

    /// Fetches the declared keys with one request to each group. The rest is fetched on demand.
    /// Returns false if the round must split instead.
    fn preload(&self, frontend: &Frontend, overlay: &mut Overlay, may_split: bool) -> bool {
        let mut keys = Vec::new();
        for job in &self.jobs {
            keys.extend_from_slice(job.state.contended());
            for_each_key(frontend, &job.work, &mut |key| keys.push(Bytes::copy_from_slice(key)));
        }
        let (outages, database) = (&frontend.executor.outages, frontend.handle.database());
        keys.retain(|key| kv_commands::arguments::is_key(key) && !outages.covers(database, key));
        let (keys, mut batch) = (distinct_keys(keys.into_iter(), PRELOADED_MAX), Batch::new());
        keys.iter().for_each(|key| batch.push(&Overlay::fetch(key)));
        let fetching = pin!(database.reads(Freshness::Any).query(batch));
        let is_busy = || may_split && self.jobs.iter().any(needs_busy_group);
        let may_wait_long = || is_busy() || Staging(database).is_active();
        let Some(fetched) =
            self.worker.runtime.block_on(unless_stalled(fetching, false, may_wait_long))
        else {
            return !is_busy();
        };
        // A key that is missing here is asked for again, and its error reported then.
        let (replies, _) = fetched.unwrap_or_default();
        for (key, reply) in keys.iter().zip(replies) {
            overlay.preload(key, reply);
        }
        true
    }

    /// Runs a job as one unit. If it fails, it leaves no trace in the overlay.
    fn run(&mut self, frontend: &Frontend, job: &mut Job) -> Result<Outcome, Stop> {
        let unit = self.host.borrow_mut().overlay.begin_unit();
        let mut outcome = Outcome::default();
        let result = match &job.work {
            Work::Requests(requests) => {
                let Self { worker, host, scripts, round, decoder, .. } = self;
                let decoder = decoder.get_or_insert_with(|| Decoder::new(limits::REQUEST));
                let steps_max = job.state.scripts_max();
                let has_room = |steps| steps < steps_max && !is_full(round, &host.borrow(), worker);
                let mut runner = Runner { frontend, host, scripts, unit, outcome: &mut outcome };
                runner.run(requests, decoder, has_room)
            }
            Work::Commands(batch) => batch.each().try_for_each(|(mut command, _)| {
                let reply = self.host.borrow_mut().execute_watched(command.unwrapped())?;
                outcome.replies.push(reply);
                Ok(())
            }),
        };
        let mut host = self.host.borrow_mut();
        host.listings = Listings::default();
        job.state.lists |= core::mem::take(&mut host.has_listed);
        if let Err(stop) = result {
            job.state.roll_back(&mut host.overlay, &stop);
            host.messages.clear();
            host.flushes.clear();
            // The connection submits the remaining steps again.
            match (stop, &job.work) {
                (stop, Work::Commands(_)) => return Err(stop),
                (Stop::Failed(error), _) => outcome.steps.push(StepReply::Failed(error)),
                (Stop::Preempted, work) if has_several_steps(work) => outcome.is_slow = true,
                (stop, _) if outcome.steps.is_empty() => return Err(stop),
                (Stop::Conflict | Stop::Preempted | Stop::Postponed(_), _) => {}
            }
        }
        outcome.messages.append(&mut host.messages);
        outcome.flushes.append(&mut host.flushes);
        Ok(outcome)
    }
}

fn is_full(round: &Round, host: &Host, worker: &Worker) -> bool {
    round.is_full(&host.overlay, host.published_bytes, worker.now())
}

const fn has_several_steps(work: &Work) -> bool {
    matches!(work, Work::Requests(requests) if requests.steps.len() > 1)
}

/// Waits for a round's transactions. While one is stalled, it answers the jobs that have succeeded,
/// and counts as a slow round if there is room for one.
fn await_commits<T>(
    worker: &Worker,
    commits: impl Future<Output = T>,
    ran: &mut [Attempt],
    observer: &CommitObserver<'_>,
) -> T {
    let mut commits = pin!(commits);
    loop {
        let is_busy = || ran.iter().any(|it| needs_busy_group(&it.0));
        if let Some(output) =
            worker.runtime.block_on(unless_stalled(commits.as_mut(), false, is_busy))
        {
            return output;
        }
        for unit in observer.committed.take() {
            if let (job, Ok(outcome)) = &mut ran[unit] {
                answer_early(job, outcome);
            }
        }
        worker.stall(ran.iter().flat_map(|it| &it.0.state.needs.keys).copied().collect());
    }
}

/// Publishes the messages of a round here, because the connections would do so in any order.
fn publish(database: &Database, ran: &mut [Attempt]) {
    for outcome in ran.iter_mut().flat_map(|it| &mut it.1) {
        let bytes = |it: &Message| size_of::<Message>() + it.channel.len() + it.payload.len();
        if (1..=ORDERED_BYTES_MAX).contains(&outcome.messages.iter().map(bytes).sum()) {
            let messages = core::mem::take(&mut outcome.messages);
            outcome.publishing = Some(Box::pin(database.publish_now(messages)));
        }
    }
}
