//! A thread's loop: reserve, run, commit, answer or retry.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::future::join3;
use kv_commands::{Control, Handler};
use kv_core::Batch;
use kv_core::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use kv_core::overlay::{Commit, Overlay};
use kv_node::api::push::Message;
use kv_node::api::{Database, Feature, Freshness, ReplyBatch, ScriptLocks, Staging};
use parking_lot::Mutex;
use resp::{Encoder, Request};

use super::commit::{commit_all, commit_staged};
use super::contention::hash;
use super::declared::{KEYS_MAX, for_each_key, for_each_request};
use super::host::{Host, Node, Stop};
use super::no_loop::NoLoop;
use super::outages::is_staged_key;
use super::pool::Worker;
use super::schedule::Needs;
use super::scripts::Scripts;
use super::stall::{answer_early, needs_busy_group, unless_stalled};
use super::timer::{Others, TIME_SLICE, Timer};
use super::{Caller, Job, Outcome, Work};
use crate::databases::selected_by;
use crate::error::{CommandError, FromNode as _};
use crate::session::Frontend;
use crate::{limits, random};

/// The initial capacity of a reply.
const REPLY_BYTES: usize = 64;

/// A round takes no further job or pipelined script after this many bytes of writes.
const ROUND_BYTES_AIM: usize = 256 << 10;

/// A job with more bytes of messages is left to its connection, which sends them in pieces.
const ORDERED_BYTES_MAX: usize = 1 << 20;

/// The keys that one round fetches in advance, and their bytes.
const PRELOADED_MAX: (usize, usize) = (4_096, 1 << 20);

/// The keys that one round reserves, and their bytes: as many as a commit can use.
const RESERVED_MAX: (usize, usize) = (BATCH_COMMANDS_MAX, BATCH_BYTES_MAX / 2);

/// The time for which keys are reserved, besides twice the time that their jobs took.
const RESERVATION_MARGIN: Duration = Duration::from_secs(1);

/// Expiry is postponed for a job that it has aborted this often. Once is usual for any key.
const EXPIRY_CONFLICTS_MAX: u32 = 2;

/// The first postponement, besides twice the time that the job took. It doubles with each conflict.
const POSTPONEMENT_MARGIN: Duration = Duration::from_millis(50);
const POSTPONEMENT_MAX: Duration = Duration::from_secs(2);

/// A job with more conflicts takes turns with the others, instead of going first.
const CONFLICTS_AT_FRONT_MAX: u32 = 4;

/// A job is abandoned this long after its first conflict.
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);

/// But a long one is not abandoned before it has had this many attempts with locks.
const LOCKED_ATTEMPTS_MIN: u32 = 5;

/// After a full disk has refused a commit, a round runs a single script for this long. Otherwise a
/// script that adds data would be refused together with those that drain the same queue.
const ISOLATION_TIME: Duration = Duration::from_secs(1);

const CONTENDED: CommandError = CommandError::fixed(
    "TRYAGAIN keys were changed or expired during every attempt; nothing was written",
);

type Attempt = (Job, Result<Outcome, Stop>);

struct Rounds {
    worker: Rc<Worker>,
    host: Rc<RefCell<Host>>,
    scripts: Scripts,
    /// The jobs of the round that have not run.
    jobs: VecDeque<Job>,
    /// The start of the current round's jobs.
    began: Instant,
    /// See [`ISOLATION_TIME`].
    isolated_until: Instant,
}

/// Runs jobs until the frontend is dropped.
pub(super) fn serve(worker: &Rc<Worker>) {
    let host = Rc::new(RefCell::new(Host::new()));
    let mut rounds = Rounds {
        worker: Rc::clone(worker),
        scripts: Scripts::new(Rc::clone(&host), worker.switch()),
        host,
        jobs: VecDeque::new(),
        began: Instant::now(),
        isolated_until: Instant::now(),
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
        let locks = self.lock(frontend);
        let mut reserved = if locks.is_some() { BTreeSet::new() } else { self.reserve(database) };
        let is_sharded = database.is_sharded();
        let may_split = is_sharded && reserved.is_empty() && !self.jobs[0].needs.is_slow;
        let is_busy = || may_split && database.reads(Freshness::Any).is_busy(None);
        // Sharded keys are read after the barriers of their own groups.
        let barrier = pin!(async {
            match is_sharded {
                true => database.reads(Freshness::Any).wait_for_system().await,
                false => database.read_barrier().await,
            }
        });
        let barrier = self.worker.runtime.block_on(unless_stalled(barrier, is_busy(), is_busy));
        if let Some(Err(error)) = barrier {
            for job in self.jobs.drain(..) {
                job.done.send(Err(CommandError::of_read(error)));
            }
            self.host.borrow_mut().memory = None;
            return self.worker.end_round(VecDeque::new(), Vec::new());
        }
        let mut overlay = Overlay::new(date_ms(database), random::number());
        overlay.select_events(database.event_filter());
        overlay.send_clocks(database.supports(Feature::CommitClocks));
        if database.supports(Feature::Level11) {
            overlay.allow_staging();
        }
        if database.supports(Feature::Level12) {
            overlay.allow_level_12();
        }
        if (database.reads(Freshness::Any).are_cold() || database.complete_view().is_none())
            && locks.is_none()
            && !self.preload(frontend, &mut overlay, may_split)
        {
            for job in &mut self.jobs {
                job.needs.is_slow = needs_busy_group(job);
            }
            return self.worker.end_round(core::mem::take(&mut self.jobs), Vec::new());
        }
        let reads = locks.as_ref().map(ScriptLocks::reads).unwrap_or_default();
        let runtime = Rc::clone(&self.worker.runtime);
        let node = Node::new(Arc::clone(frontend), runtime, reads, is_sharded);
        self.host.borrow_mut().begin(node, overlay);
        self.scripts.begin_round(barrier.is_none(), may_split);
        let mut ran = self.run_jobs(frontend);
        if !self.jobs.is_empty() {
            let kept: Vec<_> = ran.iter().map(|it| &it.0.needs).collect();
            self.worker.keep_only(&kept, &mut self.jobs);
        }
        let publishes = ran.iter().flat_map(|it| &it.1).any(|it| !it.messages.is_empty());
        let ticket = publishes.then(|| self.worker.ticket());
        self.commit(database, &mut ran, &mut reserved, locks);
        if let Some(ticket) = ticket {
            ticket.wait();
            publish(database, &mut ran);
        }
        self.finish(ran);
    }

    fn run_jobs(&mut self, frontend: &Frontend) -> Vec<Attempt> {
        self.began = Instant::now();
        let mut ran = Vec::with_capacity(self.jobs.len());
        // A token must cover its job's writes, and no others.
        let is_alone = self.jobs[0].with_tokens().is_some();
        // A new job brings unreserved keys, and a conflict on them aborts every job in the same
        // transaction. That must not happen to a job repeatedly.
        let excludes_new = self.jobs[0].needs.conflicts > 1;
        let may_join = |next: &Job| {
            let fits = match excludes_new {
                true => next.needs.conflicts > 0,
                false => next.needs.conflicts <= CONFLICTS_AT_FRONT_MAX,
            };
            // The reservations of the others would end while a long job runs.
            !is_alone && next.with_tokens().is_none() && fits && next.took <= TIME_SLICE
        };
        while let Some(next) = self.jobs.front()
            && (ran.is_empty() || may_join(next) && !self.is_full())
            && let Some(mut job) = self.jobs.pop_front()
        {
            let began = Instant::now();
            let others = self.others(&job, ran.is_empty());
            self.host.borrow_mut().timer = Timer::new(others);
            let result = self.run(frontend, &mut job);
            let others = core::mem::take(&mut self.host.borrow_mut().timer.others);
            job.needs.is_slow = matches!(others, Others::Absent);
            if let Others::Waiting(.., rest) = others {
                self.jobs = rest;
            }
            job.took = began.elapsed();
            if let (Ok(outcome), true) = (&result, job.took > TIME_SLICE) {
                // A slow script ends its pipeline's turn. A retry leaves it to the next job.
                job.scripts_max = outcome.encoded.len().saturating_sub(1).max(1);
            }
            ran.push((job, result));
        }
        ran
    }

    /// Lends the other jobs to the timer, unless they have run or hold reservations.
    fn others(&mut self, job: &Job, is_first: bool) -> Others {
        if job.needs.is_slow {
            Others::Absent
        } else if is_first && self.jobs.iter().all(|it| it.contended.is_empty()) {
            let needs = Needs { is_slow: true, ..job.needs.clone() };
            Others::Waiting(Rc::clone(&self.worker), needs, core::mem::take(&mut self.jobs))
        } else {
            Others::Bound
        }
    }

    /// Commits the round, and corrects the results of the jobs whose transaction failed.
    fn commit(
        &mut self,
        database: &Database,
        ran: &mut [Attempt],
        reserved: &mut BTreeSet<Bytes>,
        locks: Option<ScriptLocks<'_>>,
    ) {
        let _memory = self.host.borrow_mut().memory.take();
        let overlay = self.host.borrow_mut().end();
        let may_batch = reserved.is_empty();
        let wrap = |commit: &mut Commit| {
            let (job, Ok(outcome)) = &ran[0] else { return false };
            let Some(original) = job.with_tokens() else { return false };
            commit.wrap(original, &outcome.replies[0]);
            true
        };
        let no_loop = NoLoop::new(database, &overlay, ran);
        let staging = commit_staged(database, &overlay, locks, &no_loop, wrap);
        let staged = self.worker.runtime.block_on(staging);
        let mut commits = if staged.is_some() { Vec::new() } else { overlay.commits(reserved) };
        if let Some(first) = commits.first_mut() {
            wrap(first);
        }
        let succeeded = Mutex::default();
        let committing = commit_all(database, &overlay, commits, may_batch, &no_loop, &succeeded);
        let unused: Vec<_> = reserved.iter().map(|key| &key[..]).collect();
        // It is polled last, so it runs while the transactions are being replicated.
        let collecting = async { self.scripts.collect_garbage() };
        let all = join3(committing, database.release(&unused), collecting);
        let (committed, (), ()) = await_commits(&self.worker, all, ran, &succeeded);
        for (commit, verdict) in committed.into_iter().chain(staged) {
            let mut stop = match (verdict, &mut ran[0].1) {
                (Ok(Some(reply)), Ok(outcome)) => {
                    outcome.replies = vec![reply];
                    continue;
                }
                (Ok(_), _) => continue,
                (Err(Stop::Failed(error)), _) if is_staged_key(database, &error) => Stop::Conflict,
                (Err(stop), _) => stop,
            };
            if matches!(&stop, Stop::Failed(error) if error.is_out_of_space()) {
                self.isolated_until = Instant::now() + ISOLATION_TIME;
                if commit.units.len() > 1 || has_several_scripts(&ran[commit.units[0]]) {
                    stop = Stop::Conflict;
                }
            } else {
                // They were all written by the same transaction, so one job can reserve for all.
                ran[commit.units[0]].0.contended.extend(commit.keys);
            }
            for unit in commit.units {
                ran[unit].1 = Err(stop.clone());
            }
        }
        for (job, _) in ran.iter_mut().filter(|it| matches!(it.1, Err(Stop::Conflict))) {
            let date_ms = date_ms(database);
            let has_expired = |key: &Bytes| overlay.expires_by(key, date_ms);
            job.expiry_conflicts += u32::from(job.contended.iter().any(has_expired));
        }
    }

    fn is_full(&self) -> bool {
        let host = self.host.borrow();
        self.began.elapsed() > TIME_SLICE
            || self.began < self.isolated_until
            || host.overlay.has_layers()
            || host.overlay.commit_bytes() + host.published_bytes > ROUND_BYTES_AIM
    }

    /// Answers jobs, or queues them again.
    fn finish(&self, ran: Vec<Attempt>) {
        let (mut front, mut back, mut replies) =
            (VecDeque::new(), Vec::new(), ReplyBatch::default());
        for (mut job, result) in ran {
            let result = match result {
                Ok(outcome) => Ok(outcome),
                // Only the first script was refused. The connection submits the others again.
                Err(Stop::Failed(error))
                    if error.is_out_of_space() && matches!(job.work, Work::Pipeline(..)) =>
                {
                    let mut outcome = Outcome::default();
                    outcome.push_error(&error);
                    Ok(outcome)
                }
                Err(Stop::Failed(error)) => Err(error),
                Err(Stop::Postponed(key)) => {
                    Ok(Outcome { postponed: Some((job.work, key)), ..Outcome::default() })
                }
                Err(Stop::Preempted) => {
                    job.needs.is_slow = true;
                    front.push_back(job);
                    continue;
                }
                Err(Stop::Conflict) => {
                    let since = job.retried_since.get_or_insert_with(Instant::now);
                    let has_time = since.elapsed() < RETRY_TIME_MAX;
                    job.long_conflicts = if job.needs_locks() { job.long_conflicts + 1 } else { 0 };
                    if has_time || (1..=LOCKED_ATTEMPTS_MIN).contains(&job.long_conflicts) {
                        self.note_conflict(&mut job);
                        match job.needs.conflicts > CONFLICTS_AT_FRONT_MAX {
                            true => back.push(job),
                            false => front.push_back(job),
                        }
                        continue;
                    }
                    Err(CONTENDED)
                }
            };
            replies.push(job.done, result);
        }
        self.worker.end_round(front, back);
        replies.flush();
    }

    /// Makes a job claim the keys that it has used.
    fn note_conflict(&self, job: &mut Job) {
        job.needs.conflicts += 1;
        job.needs.is_slow |= job.long_conflicts > 0;
        job.contended.sort_unstable();
        job.contended.dedup();
        let mut keys: BTreeSet<_> = job.needs.keys.iter().copied().collect();
        let declared = keys.len();
        keys.extend(
            job.contended.iter().take(KEYS_MAX.saturating_sub(declared)).map(|key| hash(key)),
        );
        if keys.len() > declared {
            self.worker.serialize();
        }
        job.needs.keys = keys.into_iter().collect();
    }

    /// Locks the keys of a long job that has lost a conflict. It has the round to itself.
    fn lock<'f>(&self, frontend: &'f Frontend) -> Option<ScriptLocks<'f>> {
        let job = self.jobs.front().filter(|it| it.long_conflicts > 0 && it.needs.is_slow)?;
        let (staging, mut declared) = (Staging(frontend.handle.database()), Vec::new());
        for_each_key(frontend, &job.work, &mut |key| declared.push(Bytes::copy_from_slice(key)));
        declared.retain(|key| kv_commands::arguments::is_key(key));
        let keys: Vec<_> = declared.iter().chain(&job.contended).map(|key| &key[..]).collect();
        let memory = self.worker.runtime.block_on(staging.admit_overlay());
        let locks = self.worker.runtime.block_on(staging.lock(&keys))?;
        self.host.borrow_mut().memory = Some(memory);
        Some(locks)
    }

    /// Reserves the keys of the jobs that have lost a conflict.
    fn reserve(&self, database: &Database) -> BTreeSet<Bytes> {
        let contended = self.jobs.iter().flat_map(|job| job.contended.clone());
        let keys = bounded(contended, RESERVED_MAX);
        if !keys.is_empty() {
            let took: Duration = self.jobs.iter().map(|job| job.took).sum();
            let names: Vec<_> = keys.iter().map(|key| &key[..]).collect();
            let reserving = database.reserve(&names, RESERVATION_MARGIN + 2 * took);
            if let Err(error) = self.worker.runtime.block_on(reserving) {
                tracing::debug!("keys could not be reserved: {error}");
            }
            self.postpone_expiry(database);
        }
        keys
    }

    /// A reservation stops only clients. Keys that expire one after another, or a collection that
    /// is cleaned up in the background, could still abort every attempt of the first job.
    fn postpone_expiry(&self, database: &Database) {
        let job = &self.jobs[0];
        if let Some(doublings) = job.expiry_conflicts.checked_sub(EXPIRY_CONFLICTS_MAX) {
            let margin = POSTPONEMENT_MARGIN.saturating_mul(2_u32.saturating_pow(doublings));
            let duration = (margin + 2 * job.took).min(POSTPONEMENT_MAX);
            let keys = bounded(job.contended.iter().cloned(), RESERVED_MAX);
            let keys: Vec<_> = keys.iter().map(|key| &key[..]).collect();
            self.worker.runtime.block_on(database.postpone_expiry(&keys, duration));
        }
    }

    /// Fetches the declared keys with one request to each group. The rest is fetched on demand.
    /// Returns false if the round must split instead.
    fn preload(&self, frontend: &Frontend, overlay: &mut Overlay, may_split: bool) -> bool {
        let mut keys = Vec::new();
        for job in &self.jobs {
            keys.extend(job.contended.iter().cloned());
            for_each_key(frontend, &job.work, &mut |key| keys.push(Bytes::copy_from_slice(key)));
        }
        let (outages, database) = (&frontend.executor.outages, frontend.handle.database());
        keys.retain(|key| kv_commands::arguments::is_key(key) && !outages.covers(database, key));
        let (keys, mut batch) = (bounded(keys.into_iter(), PRELOADED_MAX), Batch::new());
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
        self.host.borrow_mut().overlay.begin_unit();
        let mut outcome = Outcome::default();
        let result = match &job.work {
            Work::Pipeline(caller, requests) => {
                self.pipeline(frontend, caller, (requests, job.scripts_max), &mut outcome)
            }
            Work::Transaction(caller, requests, watched) => {
                self.transaction(frontend, caller, (requests, watched), &mut outcome)
            }
            Work::Commands(batch) => batch.each().try_for_each(|(mut command, _)| {
                let reply = self.host.borrow_mut().execute(command.unwrapped())?;
                outcome.replies.push(reply);
                Ok(())
            }),
        };
        let mut host = self.host.borrow_mut();
        job.lists |= core::mem::take(&mut host.has_listed);
        if let Err(stop) = result {
            if matches!(stop, Stop::Conflict) {
                job.contended.extend(host.overlay.recent_keys());
            }
            host.overlay.roll_back();
            host.messages.clear();
            host.flushes.clear();
            // The connection submits the rest of a pipeline again, but only after a conflict.
            match stop {
                _ if !matches!(job.work, Work::Pipeline(..)) => return Err(stop),
                Stop::Failed(error) => outcome.push_error(&error),
                _ if outcome.encoded.is_empty() => return Err(stop),
                Stop::Conflict | Stop::Preempted | Stop::Postponed(_) => {}
            }
        }
        outcome.messages.append(&mut host.messages);
        outcome.flushes.append(&mut host.flushes);
        Ok(outcome)
    }

    fn pipeline(
        &mut self,
        frontend: &Frontend,
        caller: &Caller,
        (requests, scripts_max): (&[u8], usize),
        outcome: &mut Outcome,
    ) -> Result<(), Stop> {
        let (mut result, mut bytes) = (Ok(()), 0);
        for_each_request(frontend, &[requests], |command, request| {
            self.host.borrow_mut().overlay.save();
            result = self.request(caller, command, request).map(|reply| {
                bytes += reply.len();
                outcome.encoded.push(Some(reply));
                outcome.messages.append(&mut self.host.borrow_mut().messages);
            });
            let has_room = bytes < limits::OUTPUT_BYTES_MAX && outcome.encoded.len() < scripts_max;
            result.is_ok() && has_room && !self.is_full()
        });
        result
    }

    fn transaction(
        &mut self,
        frontend: &Frontend,
        caller: &Caller,
        (requests, watched): (&[Bytes], &[(Vec<u8>, kv_core::Operand<'_>)]),
        outcome: &mut Outcome,
    ) -> Result<(), Stop> {
        for (key, state) in watched {
            if !self.host.borrow_mut().is_unchanged(key, *state)? {
                outcome.is_discarded = true;
                return Ok(());
            }
        }
        let (mut result, mut bytes, caller) = (Ok(()), 0, &mut caller.clone());
        for_each_request(frontend, requests, |command, request| {
            caller.database = selected_by(frontend.handle.database(), command.spec, request)
                .unwrap_or(caller.database);
            let reply = match command.spec.handler {
                // Libraries are not changed by the commit, and a retry would change them twice.
                Handler::Control(Control::Script) if !super::functions::changes(command) => {
                    self.request(caller, command, request).map(Some)
                }
                Handler::Local | Handler::Control(_) | Handler::Container(_) => Ok(None),
                _ => self.request(caller, command, request).map(Some),
            };
            result = reply.and_then(|reply| {
                bytes += reply.as_ref().map_or(0, BytesMut::len);
                outcome.encoded.push(reply);
                // There is room for the framing of the longest string.
                if bytes > kv_commands::REPLY_BYTES_MAX + REPLY_BYTES {
                    let text = "ERR the replies exceed 512 MiB; nothing was written";
                    return Err(CommandError::fixed(text).into());
                }
                Ok(())
            });
            result.is_ok()
        });
        result
    }

    /// Runs a request that was admitted by its connection, and returns the encoded reply.
    fn request(
        &mut self,
        caller: &Caller,
        command: kv_commands::Command,
        request: &Request<'_>,
    ) -> Result<BytesMut, Stop> {
        let (mut reply, mut large) = (BytesMut::with_capacity(REPLY_BYTES), BytesMut::new());
        let out = &mut Encoder::new(&mut reply, caller.protocol);
        self.host.borrow_mut().set_caller(caller);
        self.host.borrow_mut().overlay.begin_request(false);
        let result = match command.spec.handler {
            Handler::Control(_) => self.scripts.run(command, request, out)?,
            _ => self.host.borrow_mut().run(command, request, out, Some(&mut large))?,
        };
        result.unwrap_or_else(|error| out.error(error.text()));
        Ok(if large.is_empty() { reply } else { large })
    }
}

/// Waits for a round's transactions. While one is stalled, it answers the jobs that have succeeded,
/// and counts as a slow round if there is room for one.
fn await_commits<T>(
    worker: &Worker,
    commits: impl Future<Output = T>,
    ran: &mut [Attempt],
    succeeded: &Mutex<Vec<usize>>,
) -> T {
    let mut commits = pin!(commits);
    loop {
        let is_busy = || ran.iter().any(|it| needs_busy_group(&it.0));
        if let Some(output) =
            worker.runtime.block_on(unless_stalled(commits.as_mut(), false, is_busy))
        {
            return output;
        }
        let units = core::mem::take(&mut *succeeded.lock());
        for unit in units {
            if let (job, Ok(outcome)) = &mut ran[unit] {
                answer_early(job, outcome);
            }
        }
        worker.stall(ran.iter().flat_map(|it| &it.0.needs.keys).copied().collect());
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

fn has_several_scripts((job, result): &Attempt) -> bool {
    matches!(job.work, Work::Pipeline(..)) && result.as_ref().is_ok_and(|it| it.encoded.len() > 1)
}

/// The current date by the cluster's clock.
fn date_ms(database: &Database) -> u64 {
    let (time, _) = database.reads(Freshness::Any).home_state();
    time.date_of(database.now_ms().max(time.now_ms()))
}

/// The first distinct keys, up to a count and about a number of bytes.
fn bounded(
    keys: impl Iterator<Item = Bytes>,
    (count_max, bytes_max): (usize, usize),
) -> BTreeSet<Bytes> {
    let (mut set, mut bytes) = (BTreeSet::new(), 0);
    for key in keys {
        if set.len() == count_max || bytes > bytes_max {
            break;
        }
        let length = key.len();
        bytes += if set.insert(key) { length } else { 0 };
    }
    set
}
