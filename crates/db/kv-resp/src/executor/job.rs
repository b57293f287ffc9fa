//! The executor's state, its jobs and their results.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use kv_core::{Batch, Command, Reply};
use kv_node::api::accounts::Known;
use kv_node::api::diagnosis::Flush;
use kv_node::api::push::Message;
use kv_node::api::{ReplySender, Staging};
use parking_lot::Mutex;
use resp::{Encoder, Protocol};

use super::cache::Cache;
use super::contention::Contention;
use super::outages::Outages;
use super::pool::Pool;
use super::schedule::Needs;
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
    /// The keys of the attempts that lost a conflict.
    pub(super) contended: Vec<Bytes>,
    pub(super) needs: Needs,
    /// Those of its conflicts in which one of its keys had expired, or a part of one.
    pub(super) expiry_conflicts: u32,
    /// Its conflicts since an attempt took too long for a reservation. With any, it locks its keys.
    pub(super) long_conflicts: u32,
    /// It has run a listing, which would wait for those locks.
    pub(super) lists: bool,
    /// The time of its first conflict.
    pub(super) retried_since: Option<Instant>,
    /// The duration of its last attempt.
    pub(super) took: Duration,
    /// The most scripts of a pipeline that the next attempt runs.
    pub(super) scripts_max: usize,
}

impl AsRef<Needs> for Job {
    fn as_ref(&self) -> &Needs {
        &self.needs
    }
}

impl Job {
    /// Whether it should lock its keys after a conflict, instead of reserving them.
    pub(super) fn needs_locks(&self) -> bool {
        let limits = Staging(self.frontend.handle.database()).limits();
        let is_long = limits.is_some_and(|it| self.took >= it.optimistic_time_max);
        (is_long || self.long_conflicts > 0) && !self.lists && self.with_tokens().is_none()
    }

    /// Its command, if that has an idempotency key or a fencing token.
    pub(super) fn with_tokens(&self) -> Option<Command<'_>> {
        let Work::Commands(batch) = &self.work else {
            return None;
        };
        let (command, _) = batch.each().next()?;
        matches!(command, Command::Once(_) | Command::Fenced(_)).then_some(command)
    }
}
