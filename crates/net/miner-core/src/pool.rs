//! The pool state machine: workers, clients and jobs.
//!
//! This file has the state and handles joins and departures. `results` verifies claims, and
//! `schedule` assigns ranges.

mod job;
mod results;
mod schedule;
mod worker;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use miner_kernels::{Best, Problem, Puzzle};
use stdx::{Instant, Prng};
use thiserror::Error;

use crate::config::Config;
use crate::message::Takes;
use crate::nonces::{NonceSet, Nonces};
use crate::planted::planted;
use crate::record::JobRecord;
use crate::submission::{Submission, SubmitError, puzzle};
use job::{Job, Owner};
use results::PendingClaim;
use worker::{Range, Worker};

stdx::id! {
    /// A job's id, unique within one run of the server.
    pub struct JobId("j");
}

stdx::id! {
    /// The id of a range assigned to one worker. Never reused.
    pub struct RangeId("r");
}

stdx::id! {
    /// A check by the server's own kernel.
    pub struct CheckId("k");
}

stdx::id! {
    /// A worker's connection.
    pub struct WorkerId("w");
}

stdx::id! {
    /// A client's connection.
    pub struct ClientId("c");
}

/// A worker's unverified result.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Claim {
    /// The range's id; the course's workers send none.
    pub range: Option<RangeId>,
    /// The smallest hash.
    pub best: Best,
    /// The smallest hash of each sixteenth; empty from an original worker and for ranges of
    /// less than sixteen nonces.
    pub minima: Vec<u64>,
}

/// An action for the shell. Actions must be performed in order.
#[derive(Clone, Debug)]
pub enum Action {
    /// Send a range to a worker.
    Assign {
        /// The worker.
        worker: WorkerId,
        /// The range's id, which is sent only to Kontiki workers.
        range: RangeId,
        /// Whether the worker supports Kontiki's extension.
        extended: bool,
        /// The kind of `message`.
        problem: Problem,
        /// The data to hash, as the client sent it.
        message: Arc<str>,
        /// The range.
        nonces: Nonces,
    },
    /// Cancel a Kontiki worker's range.
    Cancel {
        /// The worker.
        worker: WorkerId,
        /// Which range.
        range: RangeId,
    },
    /// Close a worker's connection.
    Drop {
        /// The worker.
        worker: WorkerId,
        /// The reason.
        reason: DropReason,
    },
    /// Send a client the answer.
    Answer {
        /// The client.
        client: ClientId,
        /// The answer.
        best: Best,
    },
    /// Send a client a progress report.
    Progress {
        /// The client.
        client: ClientId,
        /// Nonces that are done.
        done: u128,
        /// Nonces in total.
        total: u128,
    },
    /// Hash a range with the server's own kernel and report to [`Pool::on_checked`].
    Check {
        /// The check's id.
        check: CheckId,
        /// The data to hash.
        puzzle: Arc<Puzzle>,
        /// The range.
        nonces: Nonces,
    },
    /// Store a job's record, replacing the one with the same key.
    Save(JobRecord),
    /// Drop the record of a job.
    Forget {
        /// The job's key.
        key: String,
    },
}

/// Why a worker's connection is closed.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum DropReason {
    /// The claimed nonce does not have the claimed hash.
    #[error("the claimed hash does not match the claimed nonce")]
    FalseHash,
    /// The claimed nonce is not in the range.
    #[error("the claimed nonce is outside the range")]
    OutsideRange,
    /// The subranges' minima contradict the overall minimum.
    #[error("the subranges' minima contradict the overall minimum")]
    Contradiction,
    /// A check found a smaller hash, or another one than claimed.
    #[error("a check of the range found another minimum")]
    FailedCheck,
    /// An unsolicited result.
    #[error("an unsolicited result")]
    Unasked,
}

/// There are too many workers.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("too many workers, or this one has already joined")]
pub struct PoolFull;

/// A pool's counters.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counters {
    /// Ranges assigned.
    pub assigned: u64,
    /// Results accepted.
    pub accepted: u64,
    /// Results that came after their range was revoked, or under an unknown id.
    pub late: u64,
    /// Overdue ranges that were hedged on another worker.
    pub hedged: u64,
    /// Queued ranges that were revoked in favour of a smaller job.
    pub preempted: u64,
    /// Checks that passed.
    pub checked: u64,
    /// Workers caught sending false results.
    pub caught: u64,
    /// Jobs that were answered.
    pub answered: u64,
    /// Answered jobs whose nonce meets a header's target.
    pub solved: u64,
}

/// A worker's status, for monitoring.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WorkerStatus {
    /// The worker's id.
    pub id: WorkerId,
    /// Nonces per second as measured; `None` before its first result.
    pub speed: Option<f64>,
    /// The number of ranges assigned to it.
    pub ranges: usize,
}

/// The miner pool.
///
/// * Inputs: [`Self::on_worker_joined`], [`Self::on_worker_lost`], [`Self::on_result`],
///   [`Self::on_client_lost`], [`Self::on_checked`], [`Self::on_timeout`].
/// * Commands: [`Self::submit`], [`Self::restore`].
/// * Outputs: [`Self::poll_action`], to be called until it is empty after every input.
/// * Time: [`Self::poll_timeout`] returns when to call [`Self::on_timeout`]; calling it at other
///   times is harmless. Times never decrease.
///
/// No message has to wait for durability: a lost record costs work, not correctness, because a
/// client whose key is unknown resubmits its job. The pool never panics on input from clients or
/// workers.
#[derive(Debug)]
pub struct Pool {
    config: Config,
    prng: Prng,
    jobs: BTreeMap<JobId, Job>,
    workers: BTreeMap<WorkerId, Worker>,
    /// The assigned ranges. Invariant: a live range's chunk lists it as a holder.
    ranges: BTreeMap<RangeId, Range>,
    checks: BTreeMap<CheckId, PendingClaim>,
    actions: VecDeque<Action>,
    counters: Counters,
    next_id: u64,
}

impl Pool {
    /// A pool without jobs and workers. The seed selects the results to check, and should be
    /// random.
    #[must_use]
    pub fn new(config: Config, seed: u64) -> Self {
        let mut prng = Prng::from_seed(seed);
        // IDs start at a random value, so that an earlier server's IDs are not reused.
        let next_id = prng.next_u64() >> 16;
        Self {
            config,
            prng,
            jobs: BTreeMap::new(),
            workers: BTreeMap::new(),
            ranges: BTreeMap::new(),
            checks: BTreeMap::new(),
            actions: VecDeque::new(),
            counters: Counters::default(),
            next_id,
        }
    }

    /// Resumes a saved job, without waiting for its client.
    ///
    /// # Errors
    ///
    /// [`SubmitError::Header`] for an invalid header, which no decoded record has.
    pub fn restore(&mut self, now: Instant, record: JobRecord) -> Result<(), SubmitError> {
        let puzzle = puzzle(record.problem, &record.message, record.nonces)?;
        let owner = Owner::Restored { until: now.after(self.config.retention) };
        let mut job = Job::new(now, &record.message, puzzle, record.nonces, owner);
        job.key = Some(record.key);
        let mut rest = record.nonces.first();
        job.todo = NonceSet::default();
        for todo in record.todo {
            job.todo.insert(todo);
            if let Some(done) = todo.first().checked_sub(1).and_then(|last| Nonces::new(rest, last))
            {
                job.settled.done.insert(done);
            }
            rest = todo.last().wrapping_add(1);
        }
        // `rest` wraps to 0 if the last part ends at the maximum nonce.
        let ends_open = job.todo.ranges().last().is_none_or(|t| t.last() < record.nonces.last());
        if ends_open && let Some(done) = Nonces::new(rest, record.nonces.last()) {
            job.settled.done.insert(done);
        }
        job.settled.best = record.best;
        job.answer =
            record.best.filter(|best| job.todo.is_empty() || job.puzzle.is_solved_by(best.nonce));
        let id = JobId::new(self.fresh_id());
        self.jobs.insert(id, job);
        self.schedule(now);
        Ok(())
    }

    /// Handles a new worker. `speed` is the initial estimate, in nonces per second, that a Kontiki
    /// worker reports; the course's workers report none, and support messages only.
    ///
    /// # Errors
    ///
    /// [`PoolFull`] if there are too many workers, or if this one has already joined.
    pub fn on_worker_joined(
        &mut self,
        now: Instant,
        worker: WorkerId,
        speed: Option<f64>,
        takes: Takes,
    ) -> Result<(), PoolFull> {
        if self.workers.len() >= self.config.workers_max || self.workers.contains_key(&worker) {
            return Err(PoolFull);
        }
        self.workers.insert(worker, Worker::new(now, speed, takes));
        self.schedule(now);
        Ok(())
    }

    /// Handles a lost worker: its ranges are reassigned, and its earlier results still count.
    pub fn on_worker_lost(&mut self, now: Instant, worker: WorkerId) {
        if self.remove_worker(worker).is_none() {
            return;
        }
        for (id, job) in &mut self.jobs {
            let held = self.checks.values().any(|held| held.worker == worker && held.job == *id);
            if !held {
                job.settle(worker);
            }
        }
        self.schedule(now);
    }

    /// Removes a worker and releases its ranges.
    fn remove_worker(&mut self, worker: WorkerId) -> Option<Worker> {
        let found = self.workers.remove(&worker)?;
        for range in &found.queue {
            if let Some(range) = self.ranges.remove(range) {
                self.release(&range);
            }
        }
        Some(found)
    }

    /// Submits a job, or reattaches the client to the job with the same key.
    ///
    /// # Errors
    ///
    /// [`SubmitError`]; nothing changes.
    pub fn submit(
        &mut self,
        now: Instant,
        client: ClientId,
        submission: Submission,
    ) -> Result<(), SubmitError> {
        let (nonces, puzzle) = submission.prepare()?;
        let Submission { problem, message, key, progress, .. } = submission;
        let known = key
            .as_ref()
            .and_then(|key| self.jobs.iter_mut().find(|(_, job)| job.key.as_ref() == Some(key)));
        if let Some((id, job)) = known {
            if *job.message != *message || job.nonces != nonces || job.puzzle.problem() != problem {
                return Err(SubmitError::KeyTaken);
            }
            let id = *id;
            // The earlier connection may be a dead one of the same client, or another client's.
            if let Owner::Client(earlier) = job.owner {
                job.followers.insert(earlier, job.progress);
            }
            job.followers.remove(&client);
            job.owner = Owner::Client(client);
            job.progress = progress;
            job.progress_at = now;
            if let Some(best) = job.answer {
                self.deliver(now, id, best);
            }
            self.schedule(now);
            return Ok(());
        }
        let of_client = self.jobs.values().filter(|job| job.is_waited_for_by(client));
        if of_client.count() >= self.config.client_jobs_max {
            return Err(SubmitError::Full);
        }
        if self.jobs.len() >= self.config.jobs_max {
            // A client that has missed its answer can have it computed again.
            let answered = self.jobs.iter().filter(|(_, job)| job.answer.is_some());
            let oldest = answered.min_by_key(|(_, job)| job.expires());
            let (&oldest, _) = oldest.ok_or(SubmitError::Full)?;
            self.forget(now, oldest);
        }
        let id = JobId::new(self.fresh_id());
        let mut job = Job::new(now, &message, puzzle, nonces, Owner::Client(client));
        if planted!(self.config, LastNonceSkipped) {
            job.todo =
                Nonces::new(nonces.first(), nonces.last().saturating_sub(1)).into_iter().collect();
        }
        job.key = key;
        job.progress = progress;
        job.is_dirty = job.key.is_some();
        self.jobs.insert(id, job);
        self.save_due(now);
        self.preempt_for(now, id);
        self.schedule(now);
        Ok(())
    }

    /// Handles a lost client. Its jobs are cancelled; those with a key are paused for the retention
    /// period.
    pub fn on_client_lost(&mut self, now: Instant, client: ClientId) {
        for job in self.jobs.values_mut() {
            job.followers.remove(&client);
            if job.owner == Owner::Client(client)
                && let Some((next, progress)) = job.followers.pop_last()
            {
                (job.owner, job.progress) = (Owner::Client(next), progress);
            }
        }
        let lost = self.jobs.iter().filter(|(_, job)| job.owner == Owner::Client(client));
        let lost: Vec<JobId> = lost.map(|(id, _)| *id).collect();
        for id in lost {
            self.take_back(now, id);
            let until = now.after(self.config.retention);
            match self.jobs.get_mut(&id) {
                Some(job) if job.key.is_some() => job.owner = Owner::Away { until },
                _ => drop(self.remove_job(id)),
            }
        }
        self.schedule(now);
    }

    /// Fires the timers that are due. May be called at any time.
    pub fn on_timeout(&mut self, now: Instant) {
        let expired = self.jobs.iter().filter(|(_, job)| job.expires().is_some_and(|at| at <= now));
        let expired: Vec<JobId> = expired.map(|(id, _)| *id).collect();
        for id in expired {
            self.forget(now, id);
        }
        self.mark_suspects(now);
        self.report_progress(now);
        self.save_due(now);
        self.schedule(now);
    }

    /// When [`Self::on_timeout`] is to be called.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let jobs = self.jobs.values().flat_map(|job| {
            let save = job.is_dirty.then(|| job.save_at(&self.config));
            [job.expires(), save, job.next_progress()]
        });
        let late = self.workers.values().filter_map(|worker| self.suspect_at(worker));
        jobs.flatten().chain(late).min()
    }

    /// The next action for the shell.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// The pool's counters.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// The workers.
    pub fn workers(&self) -> impl Iterator<Item = WorkerStatus> + '_ {
        self.workers.iter().map(|(id, worker)| WorkerStatus {
            id: *id,
            speed: worker.speed,
            ranges: worker.queue.len(),
        })
    }

    /// The number of unanswered jobs.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.jobs.values().filter(|job| job.answer.is_none()).count()
    }

    fn fresh_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Sends a client its answer. A job with a key is retained, in case the answer is lost.
    fn deliver(&mut self, now: Instant, id: JobId, best: Best) {
        let until = now.after(self.config.retention);
        let Some(job) = self.jobs.get_mut(&id) else {
            return;
        };
        for client in core::mem::take(&mut job.followers).into_keys() {
            self.actions.push_back(Action::Answer { client, best });
        }
        if let Owner::Client(client) = job.owner {
            self.actions.push_back(Action::Answer { client, best });
            if job.key.is_none() {
                self.remove_job(id);
                return;
            }
        }
        job.owner = Owner::Away { until };
    }

    /// Removes a job that no client waits for, and its record.
    fn forget(&mut self, now: Instant, id: JobId) {
        self.take_back(now, id);
        if let Some(key) = self.remove_job(id).and_then(|job| job.key) {
            self.actions.push_back(Action::Forget { key });
        }
    }

    fn remove_job(&mut self, id: JobId) -> Option<Job> {
        self.checks.retain(|_, held| held.job != id);
        self.jobs.remove(&id)
    }

    fn report_progress(&mut self, now: Instant) {
        for job in self.jobs.values_mut() {
            let due = job.next_progress().is_some_and(|at| at <= now);
            if let (true, Owner::Client(client)) = (due, job.owner) {
                job.progress_at = now.after(self.config.progress_interval);
                let (done, total) = (job.done(), job.nonces.count());
                self.actions.push_back(Action::Progress { client, done, total });
            }
        }
    }

    /// Emits the records of changed jobs, each at most once per save interval.
    fn save_due(&mut self, now: Instant) {
        for job in self.jobs.values_mut() {
            if job.is_dirty && job.save_at(&self.config) <= now {
                job.is_dirty = false;
                job.saved = Some(now);
                let record = job.record(&self.config);
                self.actions.extend(record.map(Action::Save));
            }
        }
    }

    /// Checks the invariants, for tests.
    ///
    /// # Panics
    ///
    /// If one is violated.
    pub fn check_invariants(&self) {
        for (id, job) in &self.jobs {
            job.check_invariants(*id);
        }
        for (id, range) in &self.ranges {
            let worker = &self.workers[&range.worker];
            assert!(worker.queue.contains(id), "{id} is in its worker's queue");
            if let Some((job, chunk)) = range.work {
                let chunk = &self.jobs[&job].chunks[&chunk];
                assert!(chunk.holders.contains(id), "{id} holds its chunk");
                assert_eq!(chunk.nonces, range.nonces, "{id} is the whole chunk");
            }
        }
        let queued: usize = self.workers.values().map(|worker| worker.queue.len()).sum();
        assert_eq!(queued, self.ranges.len(), "every queued range is known");
        for held in self.checks.values() {
            assert!(self.jobs.contains_key(&held.job), "a check is of a job");
        }
    }
}
