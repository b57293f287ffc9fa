//! The optimistic executor: threads that run scripts, and commands that cannot be split by group.
//!
//! Each works in *rounds*. A round runs some jobs one after the other on one
//! [`kv_core::overlay::Overlay`], commits their effects, and only then answers, so a hot key costs
//! one commit per round. Rounds on different keys overlap. A job that loses a conflict to another
//! writer runs again with its keys reserved at their leaders. [`script_core`] makes these decisions.
//!
//! Nothing of a job is in the log before it has ended, so no script can stall a replica.

mod cache;
mod cluster;
mod contention;
mod declared;
mod functions;
mod host;
mod job;
mod large_string;
mod listing;
mod observer;
mod outages;
mod pool;
mod registry;
mod requests;
mod round;
mod scripts;
mod stall;
mod timer;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::{ReplySender, Staging};
use parking_lot::Mutex;
use script_core::{JobState, ROUNDS_MIN, hash_key};

pub(crate) use self::cluster::CONTENDED;
pub(crate) use self::contention::Contender;
use self::contention::Contention;
use self::job::Job;
pub(crate) use self::job::{
    Caller, Executor, Outcome, RequestReply, Requests, Step, StepReply, Work,
};
use self::outages::Outages;
use self::pool::Pool;
use crate::error::{CommandError, FromNode as _};
use crate::session::Frontend;

/// The default CPU time of a script, in milliseconds.
const TIME_LIMIT_MS: u64 = 300_000;

/// The highest default number of concurrent rounds.
const ROUNDS_MAX: usize = 16;

/// Returns true if the router refused a command that the executor can run.
pub(crate) fn needs_executor(reply: &Reply) -> bool {
    *reply == Reply::Error(ReplyError::AcrossGroups)
}

/// Whether other writes have changed the source of a cross-shard rename during every attempt. The
/// executor can reserve it.
fn is_starved(batch: &Batch, reply: &Reply) -> bool {
    *reply == Reply::Error(ReplyError::Held)
        && batch.each().all(|(mut it, _)| matches!(it.unwrapped(), kv_core::Command::Rename { .. }))
}

impl Default for Executor {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            pool: Arc::new(Pool::new(cpus.clamp(ROUNDS_MIN, ROUNDS_MAX), round::serve)),
            cache: Mutex::default(),
            time_limit_ms: AtomicU64::new(TIME_LIMIT_MS),
            outages: Outages::default(),
            contention: Contention::default(),
        }
    }
}

impl Executor {
    /// The CPU time that a script may use.
    pub(crate) fn time_limit(&self) -> Duration {
        Duration::from_millis(self.time_limit_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn set_time_limit(&self, limit: Duration) {
        self.time_limit_ms
            .store(limit.as_millis().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn set_threads(&self, count: NonZeroUsize) {
        self.pool.set_rounds_max(count.get());
    }

    /// See [`Pool::kill`].
    pub(crate) fn kill(&self) -> bool {
        self.pool.kill()
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.pool.close();
    }
}

impl Frontend {
    /// Runs work in the executor, and returns once its effects are committed.
    pub(crate) async fn run_optimistically(
        self: &Arc<Self>,
        work: Work,
    ) -> Result<Outcome, CommandError> {
        let (database, mut outcome) = (self.handle.database(), self.submit(work).await?);
        while let Some((work, key)) = outcome.postponed.take() {
            match Box::pin(self.executor.outages.wait(database, key.as_deref())).await {
                Ok(()) => outcome = self.submit(work).await?,
                // The later steps may need other groups.
                Err(error) if matches!(work, Work::Requests(_)) => {
                    outcome.steps.push(StepReply::Failed(error));
                }
                Err(error) => return Err(error),
            }
        }
        outcome.flushes.drain(..).for_each(|flush| self.handle.monitor().record_flush(flush));
        if let Some(publishing) = outcome.publishing.take() {
            outcome.receivers = publishing.await;
        } else if !outcome.messages.is_empty() {
            let messages = core::mem::take(&mut outcome.messages);
            outcome.receivers = Box::pin(database.publish(messages)).await;
        }
        Ok(outcome)
    }

    /// Runs a transaction by itself. `None` if a watched key had changed, and nothing ran.
    pub(crate) async fn run_transaction(
        self: &Arc<Self>,
        caller: Caller,
        transaction: Step,
    ) -> Result<Option<Vec<RequestReply>>, CommandError> {
        let work = Work::Requests(Requests { caller, steps: vec![transaction], is_window: false });
        match self.run_optimistically(work).await?.steps.pop() {
            Some(StepReply::Transaction(replies)) => Ok(Some(replies)),
            Some(StepReply::Discarded) => Ok(None),
            Some(StepReply::Failed(error)) => Err(error),
            Some(StepReply::Request(_)) | None => Err(CommandError::NO_REPLY),
        }
    }

    async fn submit(self: &Arc<Self>, work: Work) -> Result<Outcome, CommandError> {
        let ((done, outcome), mut keys) = (ReplySender::channel(), Vec::new());
        declared::for_each_key(self, &work, &mut |key| keys.push(hash_key(key)));
        let job = Job { frontend: Arc::clone(self), work, done, state: JobState::new(keys) };
        if let Some(wake) = self.executor.pool.push(job) {
            // The other connections that are ready on this thread can join the round.
            tokio::task::yield_now().await;
            drop(wake);
        }
        outcome.await.map_err(|_| CommandError::UNKNOWN)?
    }

    /// Runs a batch of one command, whichever groups its keys are in. The reply may contain
    /// handles of [pinned ones](kv_core::pinned).
    pub(crate) async fn execute_alone(
        self: &Arc<Self>,
        batch: Batch,
    ) -> Result<Vec<Reply>, CommandError> {
        let database = self.handle.database();
        if let Some(reply) = crate::databases::run_change(database, &batch).await? {
            return Ok(vec![reply]);
        }
        let batch = Arc::new(batch);
        let replies = match Staging(database).copy_if_large(&batch).await {
            Some(replies) => replies,
            None => Staging(database).execute_shared(&batch).await,
        };
        let replies = replies.map_err(CommandError::of_execute)?;
        if !matches!(&replies[..], [reply] if needs_executor(reply) || is_starved( &batch, reply)) {
            return Ok(replies);
        }
        let outcome = self.run_optimistically(Work::Commands(Arc::unwrap_or_clone(batch))).await?;
        Ok(outcome.replies)
    }
}
