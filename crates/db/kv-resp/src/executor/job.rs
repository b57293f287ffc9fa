//! The executor's state, its jobs and their results.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use kv_core::{Batch, Command, Reply};
use kv_node::api::ReplySender;
use kv_node::api::accounts::Known;
use kv_node::api::diagnosis::Flush;
use kv_node::api::push::Message;
use parking_lot::Mutex;
use resp::{Encoder, Protocol};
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
    /// Encoded requests of the scripting commands. At least the first is answered.
    Pipeline(Caller, Bytes),
    /// The encoded requests of a `MULTI` in segments, and the watched keys as they were.
    Transaction(Caller, Vec<Bytes>, Vec<(Vec<u8>, kv_core::Operand<'static>)>),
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
    /// The messages of scripts that have yet to be published.
    pub(super) messages: Vec<Message>,
    /// The flushes and swaps of scripts, which have yet to be recorded.
    pub(super) flushes: Vec<Flush>,
    /// Ready when the messages that were published in the order of the commit have been delivered.
    pub(super) publishing: Option<BoxFuture<'static, Vec<u64>>>,
    /// The work has not run, because the group of this key, or else some group, has no leader.
    pub(super) postponed: Option<(Work, Option<Bytes>)>,
}

impl Outcome {
    pub(super) fn push_error(&mut self, error: &CommandError) {
        let mut reply = BytesMut::new();
        Encoder::new(&mut reply, Protocol::Resp2).error(error.text());
        self.encoded.push(Some(reply));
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
        if matches!(self.work, Work::Pipeline(..)) { outcome.encoded.len() } else { 1 }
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
