//! The state that local commands can read and change.

use core::sync::atomic::AtomicU64;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use kv_commands::{Command, CommandError, CommandTable};
use kv_node::api::Handle;
use kv_node::api::shards::Order;
use listen::ListenerPolicy;
use parking_lot::Mutex;
use resp::{Encoder, Protocol, Request};
use tokio::sync::Semaphore;

use super::clients::{Client, Clients};
use super::denials::Denials;
use super::diagnostics::{Monitors, Timings};
use super::error::NOT_IN_TRANSACTION;
use super::executor::Executor;
use super::pushes::Job;
use super::scans::Scans;
use super::sentinel::Sentinel;
use super::stats::Stats;

/// The state that all connections share.
pub(crate) struct Frontend {
    pub(super) handle: Handle,
    pub(super) commands: CommandTable,
    /// The function of each local command, at its index in the table.
    pub(super) local_handlers: Vec<Option<LocalHandler>>,
    pub(super) clients: Clients,
    /// Connections that are idle for this long are closed, unless it is zero.
    pub(super) idle_timeout_seconds: AtomicU64,
    pub(super) stats: Stats,
    pub(super) denials: Denials,
    pub(super) entrance: ListenerPolicy,
    pub(super) started: Instant,
    /// Forty hexadecimal digits, new at every start.
    pub(super) run_id: String,
    /// The time and count of the last `INFO`, for operations per second.
    pub(super) sampled: Mutex<(Instant, u64)>,
    /// The initial read mode of a connection, which `RESET` restores.
    pub(super) read_only: bool,
    /// The bound of bounded-staleness reads.
    pub(super) max_staleness: Duration,
    /// See [`super::serve::Options::shows_leaders`].
    pub(super) shows_leaders: bool,
    /// See [`super::serve::Options::redirects`].
    pub(super) redirects: bool,
    /// See [`super::serve::Options::pipeline_order`].
    pub(super) order: Order,
    pub(super) sentinel: Sentinel,
    pub(super) scans: Scans,
    /// Limits the dumps that are being sent.
    pub(super) dumps: Arc<Semaphore>,
    pub(super) timings: Timings,
    pub(super) monitors: Monitors,
    /// The values that clients gave to parameters without effect.
    pub(super) hints: Mutex<BTreeMap<&'static str, String>>,
    pub(super) executor: Executor,
    /// The blocking pops whose clients had left when the elements arrived.
    pub(super) lost_pops: AtomicU64,
}

/// One request's access to its connection.
pub(super) struct Session<'a> {
    pub(super) frontend: &'a Frontend,
    pub(super) client: &'a Arc<Client>,
    pub(super) protocol: &'a mut Protocol,
}

/// The function of a local command.
pub(super) type LocalHandler =
    fn(&mut Session<'_>, &Request<'_>, &mut Encoder<'_>) -> Result<Flow, CommandError>;

/// Local commands by name.
pub(super) type Handlers = &'static [(&'static str, LocalHandler)];

impl Session<'_> {
    /// Runs a local command. If it fails, nothing is written.
    pub(super) fn run(
        &mut self,
        command: Command,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<Flow, CommandError> {
        let handler = self.frontend.local_handlers[usize::from(command.index)];
        let handler = handler.expect("a test checks that every local command has a function");
        let before = out.len();
        handler(self, request, out).inspect_err(|_| out.truncate(before))
    }

    /// Runs a local command of a transaction. Once the output `is_full`, a long reply such
    /// as that of `COMMAND` is replaced by an error. Returns the job that completes it, if any.
    pub(super) fn run_queued(
        &mut self,
        command: Command,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
        is_full: bool,
    ) -> Result<Option<Box<Job>>, CommandError> {
        let before = out.len();
        match self.run(command, request, out)? {
            Flow::Dump | Flow::Reply(Replies::Off | Replies::Skip) => {
                return Err(NOT_IN_TRANSACTION);
            }
            Flow::Defer(job) => return Ok(Some(job)),
            _ => {}
        }
        if is_full && out.len() - before > CommandError::REPLY_TOO_LARGE.text().len() {
            out.truncate(before);
            return Err(CommandError::REPLY_TOO_LARGE);
        }
        Ok(None)
    }
}

/// What happens after a command.
#[derive(Debug)]
pub(super) enum Flow {
    /// The next command runs.
    Continue,
    /// A job writes the reply, or the rest of it.
    Defer(Box<Job>),
    /// The reply is sent and the connection closed.
    Close,
    /// The connection drops its transaction, its watched keys and its user.
    Reset,
    /// The connection sends a dump, and closes.
    Dump,
    /// The connection sends or drops the following replies.
    Reply(Replies),
    /// The connection pauses first.
    Sleep(Duration),
}

impl From<Job> for Flow {
    fn from(job: Job) -> Self {
        Self::Defer(Box::new(job))
    }
}

/// The argument of `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Replies {
    On,
    Off,
    Skip,
}
