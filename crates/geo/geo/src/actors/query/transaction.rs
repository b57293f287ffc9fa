//! Functions that run on an actor's Redis keyspace.

use core::fmt;
use std::sync::atomic::Ordering;

use actors::{Context, Reply};
use geo_core::{Access, Change, Session};
use geo_redis::{Cursors, Keyspace, Staged};
use tokio::sync::mpsc;

use super::{Pending, QUEUED_BYTES_MAX, Step, UNSENT_MAX};
use crate::actors::{Answers, Query, QueryMessage, Refusal};

/// A function that runs without interruption. Its writes are logged in one record.
pub struct Transaction {
    pub(crate) mode: Mode,
    /// Called once; without a keyspace if the transaction is refused.
    pub(crate) run: Body,
    /// Answered when everything that the function has written or seen is durable.
    pub(crate) reply: Reply<Answers>,
}

type Body = Box<dyn FnOnce(Option<&mut Keyspace<'_>>) + Send + Sync>;

impl Transaction {
    /// A function that may write, for the simulator. It is not called if it is refused.
    pub fn writing(
        run: impl FnOnce(&mut Keyspace<'_>) + Send + Sync + 'static,
        reply: Reply<Answers>,
    ) -> Self {
        let run = Box::new(|keys: Option<&mut Keyspace<'_>>| keys.map_or((), run));
        Self { mode: Mode::Write, run, reply }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    /// Reads durable state, even if the region has not loaded the store.
    Inspect,
    /// Reads durable state.
    Read,
    /// Also sees the writes that are waiting for the disk, and may write.
    Write,
}

/// The state that transactions share.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The writes of transactions and native operations that are not durable yet.
    pub(super) staged: Staged,
    pub(super) cursors: Cursors,
    /// The steps that a count of the keys may still take before the next tick.
    pub(super) count_steps: usize,
    /// Notified when users or the region's access may have changed.
    pub(super) users: Option<mpsc::Sender<()>>,
}

impl Transactions {
    pub(super) fn notify(&self) {
        if let Some(users) = &self.users {
            // If it is full, a notification is waiting already.
            let _is_full = users.try_send(()).is_err();
        }
    }
}

impl Query {
    pub(super) fn transact(&mut self, context: &Context<'_, QueryMessage>, call: Transaction) {
        let Transaction { mode, run, reply } = call;
        if let Some(refusal) = self.refusal(mode) {
            run(None);
            return reply.send(Err(refusal));
        }
        while self.replica.may_be_torn() {
            self.merge();
            self.check_clock(context);
        }
        let is_out_of_memory = self.is_out_of_memory();
        let Transactions { staged, cursors, .. } = &mut self.transactions;
        let mut nothing = Staged::new();
        let staged = if mode == Mode::Write { staged } else { &mut nothing };
        let mut keys = Keyspace::new(&mut self.replica, staged, cursors, self.wall_ms);
        keys.set_catching_up(self.access == Access::CatchingUp);
        keys.set_out_of_memory(is_out_of_memory);
        run(Some(&mut keys));
        let changes = keys.into_changes();
        self.served += changes.len();
        if staged.is_empty() {
            return reply.send(Ok((Vec::new(), Session::default())));
        }
        self.log(context, changes, Some(reply));
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        self.gauges.is_out_of_memory.load(Ordering::Relaxed)
    }

    pub(super) fn set_access(&mut self, access: Access) {
        if core::mem::replace(&mut self.access, access) != access {
            self.transactions.notify();
        }
    }

    pub(super) fn refusal(&self, mode: Mode) -> Option<Refusal> {
        let is_busy = || {
            self.queued_bytes >= QUEUED_BYTES_MAX
                || self.is_failing
                || self.unsent.lock().len() >= UNSENT_MAX
        };
        match (mode, self.access) {
            _ if !self.replica.is_ready() => Some(Refusal::Starting),
            (Mode::Inspect, _) => None,
            (_, Access::Loading) => Some(Refusal::Loading),
            (_, Access::NameTaken) => Some(Refusal::NameTaken),
            (Mode::Write, _) if is_busy() => Some(Refusal::Busy),
            _ => None,
        }
    }

    pub(super) fn log(
        &mut self,
        context: &Context<'_, QueryMessage>,
        changes: Vec<Change>,
        reply: Option<Reply<Answers>>,
    ) {
        let has_writes = !changes.is_empty();
        let pending = Pending {
            steps: vec![Step::Transaction(changes)],
            session: Session::default(),
            reply,
            idempotency_key: None,
            staged_through: self.transactions.staged.last(),
        };
        if !has_writes {
            // It may have read staged writes, so it waits behind them.
            return self.queued.push(pending);
        }
        self.enqueue(context, pending);
    }

    /// Takes a step of the count of keys, if this actor needs one. Returns true if more remain.
    pub(super) fn continue_count(&mut self) -> bool {
        let cursors = &mut self.transactions.cursors;
        let is_needed = self.at == 0 && self.replica.is_ready() && self.replica.census().is_none();
        (is_needed || cursors.is_counting())
            && Keyspace::new(&mut self.replica, &mut Staged::new(), cursors, self.wall_ms)
                .continue_count()
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Transaction({:?})", self.mode)
    }
}
