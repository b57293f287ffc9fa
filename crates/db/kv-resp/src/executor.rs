//! The optimistic executor: a thread that runs scripts, and commands that cannot be split by group.
//!
//! It works in *rounds*. A round runs the waiting jobs one after the other on one
//! [`kv_core::overlay::Overlay`], commits their effects, and only then answers. Jobs on the same
//! node therefore never conflict with each other, and a hot key costs one commit per round. A job
//! that loses a conflict to another writer runs again with its keys reserved at their leaders.
//!
//! Nothing of a job is in the log before it has ended, so no script can stall a replica.

mod functions;
mod host;
mod registry;
mod round;
mod scripts;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kv_core::{Batch, Command, Reply, ReplyError};
use kv_node::accounts::Known;
use kv_node::api::Database;
use kv_node::node::Feature;
use kv_node::push::Message;
use kv_script::KillSwitch;
use parking_lot::Mutex;
use resp::Protocol;
use tokio::sync::{mpsc, oneshot};

use crate::clients::Client;
use crate::error::{CommandError, FromNode as _};
use crate::session::Frontend;

/// Jobs that wait for the thread. Further connections wait for room, and each has one job at most.
const JOBS_MAX: usize = 1_024;

const STOPPED: CommandError = CommandError::fixed("TRYAGAIN the script thread is not running");

/// The handle to the thread, which starts with the first job and ends with the frontend.
#[derive(Default)]
pub(crate) struct Executor {
    jobs: Mutex<Option<mpsc::Sender<Job>>>,
    pub(crate) switch: KillSwitch,
}

/// The client on whose behalf requests run.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) client: Arc<Client>,
    pub(crate) user: Option<Arc<Known>>,
    pub(crate) protocol: Protocol,
}

pub(crate) enum Work {
    /// Encoded requests of the scripting commands. At least the first is answered.
    Pipeline(Caller, Bytes),
    /// The encoded requests of a `MULTI`, and the watched keys with their versions.
    Transaction(Caller, Bytes, Vec<(Vec<u8>, u64)>),
    /// One command of the state machine.
    Commands(Batch),
}

/// The result of committed work.
#[derive(Default)]
pub(crate) struct Outcome {
    /// The encoded reply of each request; `None` where the connection must run it itself.
    pub(crate) encoded: Vec<Option<BytesMut>>,
    /// A watched key had changed, and nothing ran.
    pub(crate) is_discarded: bool,
    /// The replies to [`Work::Commands`].
    pub(crate) replies: Vec<Reply>,
    /// The messages that scripts have published.
    messages: Vec<Message>,
}

struct Job {
    frontend: Arc<Frontend>,
    work: Work,
    done: oneshot::Sender<Result<Outcome, CommandError>>,
    /// The keys of the attempts that lost a conflict.
    contended: Vec<Bytes>,
    /// The time of its first conflict.
    retried_since: Option<Instant>,
    /// The duration of its last attempt.
    took: Duration,
}

impl Job {
    /// Its command, if that has an idempotency key or a fencing token.
    fn with_tokens(&self) -> Option<Command<'_>> {
        let Work::Commands(batch) = &self.work else {
            return None;
        };
        let (command, _) = batch.each().next()?;
        matches!(command, Command::Once(_) | Command::Fenced(_)).then_some(command)
    }
}

/// Returns true if the router refused a command that the executor can run.
pub(crate) fn needs_executor(database: &Database, reply: &Reply) -> bool {
    *reply == Reply::Error(ReplyError::AcrossGroups) && database.supports(Feature::Collections)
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
        let (done, outcome) = oneshot::channel();
        let job = Job {
            frontend: Arc::clone(self),
            work,
            done,
            contended: Vec::new(),
            retried_since: None,
            took: Duration::ZERO,
        };
        let sender = self.executor.sender()?;
        sender.send(job).await.map_err(|_| STOPPED)?;
        let mut outcome = outcome.await.map_err(|_| CommandError::UNKNOWN)??;
        if !outcome.messages.is_empty() {
            let messages = core::mem::take(&mut outcome.messages);
            self.handle.database().publish(messages).await;
        }
        Ok(outcome)
    }

    /// Runs a batch of one command, whichever groups its keys are in.
    pub(crate) async fn execute_alone(
        self: &Arc<Self>,
        batch: Batch,
    ) -> Result<Vec<Reply>, CommandError> {
        let database = self.handle.database();
        let replies = database.execute(batch.clone()).await;
        let replies = replies.map_err(CommandError::of_execute)?;
        if !matches!(&replies[..], [reply] if needs_executor(database, reply)) {
            return Ok(replies);
        }
        let outcome = self.run_optimistically(Work::Commands(batch)).await?;
        Ok(outcome.replies)
    }
}
