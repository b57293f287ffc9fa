//! The executor's state, its jobs and their results.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use kv_commands::Hits;
use kv_core::{Batch, Command, Reply};
use kv_node::api::ReplySender;
use kv_node::api::accounts::Known;
use kv_node::api::diagnosis::Flush;
use kv_node::api::push::Message;
use parking_lot::Mutex;
use resp::Protocol;
use script_core::{JobState, Needs};

use super::cache::Cache;
use super::contention::Contention;
use super::outages::Outages;
use super::pool::Pool;
use crate::clients::Client;
use crate::error::CommandError;
use crate::session::Frontend;

/// The handle to the threads, which end with the frontend.
pub(crate) struct Executor {
    pub(super) pool: Arc<Pool>,
    pub(super) cache: Mutex<Cache>,
    pub(super) time_limit_ms: AtomicU64,
    pub(super) outages: Outages,
    pub(crate) contention: Contention,
}

/// The client on whose behalf requests run.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) client: Arc<Client>,
    pub(crate) user: Option<Arc<Known>>,
    pub(crate) protocol: Protocol,
    pub(crate) database: u8,
}

pub(crate) enum Work {
    Requests(Requests),
    /// One command of the state machine.
    Commands(Batch),
}

/// Requests of one client, which run in order. A job may end before the last of them.
pub(crate) struct Requests {
    pub(crate) caller: Caller,
    pub(crate) steps: Vec<Step>,
    /// They are a connection's window, so its plain commands behave as they do in the log: each
    /// reports its own changes. The job also publishes their messages, in order with those of scripts.
    pub(crate) is_window: bool,
}

/// An atomic part of [`Requests`].
pub(crate) enum Step {
    /// One encoded request.
    Request(Bytes),
    /// The encoded requests of a `MULTI` in segments, and the watched keys as they were.
    Transaction(Vec<Bytes>, Vec<(Vec<u8>, kv_core::Operand<'static>)>),
}

impl Step {
    pub(super) fn segments(&self) -> &[Bytes] {
        match self {
            Self::Request(request) => core::slice::from_ref(request),
            Self::Transaction(segments, _) => segments,
        }
    }
}

/// The result of a [`Step`].
pub(crate) enum StepReply {
    Request(RequestReply),
    Transaction(Vec<RequestReply>),
    /// A watched key had changed, and nothing ran.
    Discarded,
    Failed(CommandError),
}

pub(crate) enum RequestReply {
    Encoded(BytesMut),
    /// The connection must run the request itself.
    Local,
    /// The number at this position of [`Outcome::receivers`].
    Published(usize),
}

/// The result of committed work.
#[derive(Default)]
pub(crate) struct Outcome {
    /// The replies to the first steps. There is at least one, unless the job `is_slow`.
    pub(crate) steps: Vec<StepReply>,
    /// The job has met a slow request. The next step should get a job of its own, which claims no
    /// keys of other requests.
    pub(crate) is_slow: bool,
    /// Those of the plain reads.
    pub(crate) hits: Hits,
    /// The deliveries of each message.
    pub(crate) receivers: Vec<u64>,
    /// The replies to [`Work::Commands`].
    pub(crate) replies: Vec<Reply>,
    /// The messages that have yet to be published.
    pub(super) messages: Vec<Message>,
    /// The flushes and swaps of scripts, which have yet to be recorded.
    pub(super) flushes: Vec<Flush>,
    /// Ready when the messages that were published in the order of the commit have been delivered.
    pub(super) publishing: Option<BoxFuture<'static, Vec<u64>>>,
    /// The work has not run, because the group of this key, or else some group, has no leader.
    pub(super) postponed: Option<(Work, Option<Bytes>)>,
}

impl Outcome {
    pub(crate) fn of(steps: Vec<StepReply>) -> Self {
        Self { steps, ..Self::default() }
    }
}

pub(super) struct Job {
    pub(super) frontend: Arc<Frontend>,
    pub(super) work: Work,
    pub(super) done: ReplySender<Result<Outcome, CommandError>>,
    pub(super) state: JobState,
}

pub(super) type Attempt = script_core::Attempt<Job, CommandError>;

impl script_core::Job for Job {
    type Outcome = Outcome;

    fn state(&self) -> &JobState {
        &self.state
    }

    fn state_mut(&mut self) -> &mut JobState {
        &mut self.state
    }

    fn with_tokens(&self) -> Option<Command<'_>> {
        let Work::Commands(batch) = &self.work else {
            return None;
        };
        let (command, _) = batch.each().next()?;
        matches!(command, Command::Once(_) | Command::Fenced(_)).then_some(command)
    }

    fn scripts(&self, outcome: &Outcome) -> usize {
        outcome.steps.len().max(1)
    }

    fn reply(outcome: &Outcome) -> Option<&Reply> {
        outcome.replies.first()
    }

    fn outcome(reply: Reply) -> Outcome {
        Outcome { replies: vec![reply], ..Outcome::default() }
    }
}

impl AsRef<Needs> for Job {
    fn as_ref(&self) -> &Needs {
        &self.state.needs
    }
}
