//! The optimistic executor: a thread that runs scripts, and commands that cannot be split by group.
//!
//! It works in *rounds*. A round runs the waiting jobs one after the other on one
//! [`kv_core::overlay::Overlay`], commits their effects, and only then answers. Jobs on the same
//! node therefore never conflict with each other, and a hot key costs one commit per round. A job
//! that loses a conflict to another writer runs again with its keys reserved at their leaders.
//!
//! Nothing of a job is in the log before it has ended, so no script can stall a replica.

mod contention;
mod functions;
mod host;
mod job;
mod listing;
mod outages;
mod registry;
mod round;
mod scripts;

use std::sync::Arc;
use std::time::Duration;

use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::{Database, Feature};
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::contention::Contender;
use self::job::Job;
pub(crate) use self::job::{Caller, Executor, Outcome, Work};
use crate::error::{CommandError, FromNode as _};
use crate::session::Frontend;

/// Jobs that wait for the thread. Further connections wait for room, and each has one job at most.
const JOBS_MAX: usize = 1_024;

const STOPPED: CommandError = CommandError::fixed("TRYAGAIN the script thread is not running");

/// Returns true if the router refused a command that the executor can run.
pub(crate) fn needs_executor(database: &Database, reply: &Reply) -> bool {
    *reply == Reply::Error(ReplyError::AcrossGroups) && database.supports(Feature::Collections)
}

/// Whether other writes have changed the source of a cross-shard rename during every attempt. The
/// executor can reserve it.
fn is_starved(database: &Database, batch: &Batch, reply: &Reply) -> bool {
    *reply == Reply::Error(ReplyError::Held)
        && database.supports(Feature::Collections)
        && batch.each().all(|(mut it, _)| matches!(it.unwrapped(), kv_core::Command::Rename { .. }))
}

impl Executor {
    fn sender(&self) -> Result<mpsc::Sender<Job>, CommandError> {
        let mut jobs = self.jobs.lock();
        if let Some(sender) = jobs.as_ref().filter(|it| !it.is_closed()) {
            return Ok(sender.clone());
        }
        let failed = |error| CommandError::new(format!("TRYAGAIN no thread for scripts: {error}"));
        let (sender, receiver) = mpsc::channel(JOBS_MAX);
        let switch = self.switch.clone();
        std::thread::Builder::new()
            .name("scripts".to_owned())
            .stack_size(kv_script::STACK_BYTES)
            .spawn(move || round::serve(receiver, switch))
            .map_err(failed)?;
        Ok(jobs.insert(sender).clone())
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
            match self.executor.outages.wait(database, key.as_deref()).await {
                Ok(()) => outcome = self.submit(work).await?,
                // The other scripts may need other groups.
                Err(error) if matches!(work, Work::Pipeline(..)) => outcome.push_error(&error),
                Err(error) => return Err(error),
            }
        }
        if let Some(publishing) = outcome.publishing.take() {
            publishing.await;
        } else if !outcome.messages.is_empty() {
            database.publish(core::mem::take(&mut outcome.messages)).await;
        }
        Ok(outcome)
    }

    async fn submit(self: &Arc<Self>, work: Work) -> Result<Outcome, CommandError> {
        let (done, outcome) = oneshot::channel();
        let job = Job {
            frontend: Arc::clone(self),
            work,
            done,
            contended: Vec::new(),
            conflicts: 0,
            expiry_conflicts: 0,
            retried_since: None,
            took: Duration::ZERO,
            scripts_max: usize::MAX,
        };
        let sender = self.executor.sender()?;
        sender.send(job).await.map_err(|_| STOPPED)?;
        outcome.await.map_err(|_| CommandError::UNKNOWN)?
    }

    /// Runs a batch of one command, whichever groups its keys are in.
    pub(crate) async fn execute_alone(
        self: &Arc<Self>,
        batch: Batch,
    ) -> Result<Vec<Reply>, CommandError> {
        let database = self.handle.database();
        if let Some(reply) = crate::databases::bulk::run_if_large(database, &batch).await? {
            return Ok(vec![reply]);
        }
        let replies = database.execute(batch.clone()).await;
        let replies = replies.map_err(CommandError::of_execute)?;
        if !matches!(&replies[..], [reply] if needs_executor(database, reply) || is_starved(database, &batch, reply))
        {
            return Ok(replies);
        }
        let outcome = self.run_optimistically(Work::Commands(batch)).await?;
        Ok(outcome.replies)
    }
}
