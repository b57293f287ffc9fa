//! Functions that run on an actor's Redis keyspace, and expiry for the native operations.

use core::fmt;
use std::sync::atomic::Ordering;

use actors::{Context, Reply};
use bytes::Bytes;
use geo_core::{Access, Change, Session};
use geo_redis::{Cursors, Keyspace, Staged, View};
use tokio::sync::mpsc;

use super::{Pending, QUEUED_BYTES_MAX, Step, UNSENT_MAX};
use crate::actors::{Answer, Answers, Collection, Operation, Query, QueryMessage, Refusal};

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
    /// The writes of transactions and the native increments that are not durable yet.
    pub(super) staged: Staged,
    pub(super) cursors: Cursors,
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

    /// Stamps a native increment. Returns its changes, and the counter's new total.
    pub(super) fn add(&mut self, counter: &[u8], by: i64) -> Result<(Vec<Change>, i64), Refusal> {
        let Transactions { staged, cursors, .. } = &mut self.transactions;
        let mut keys = Keyspace::new(&mut self.replica, staged, cursors, self.wall_ms);
        let (total, overflow) = (keys.add(counter, by), "the counter would overflow 64 bits");
        Ok((keys.into_changes(), total.ok_or_else(|| Refusal::Overflow(overflow.into()))?))
    }

    /// Advances the count of keys that `INFO` has started, if there is one.
    pub(super) fn continue_count(&mut self) {
        let cursors = &mut self.transactions.cursors;
        if cursors.is_counting() {
            Keyspace::new(&mut self.replica, &mut Staged::new(), cursors, self.wall_ms)
                .continue_count();
        }
    }

    /// Runs a native read, without the keys that have expired.
    pub(super) fn read_unexpired(&self, operation: Operation, session: &mut Session) -> Answer {
        let view = View::new(&self.replica, self.wall_ms);
        match operation {
            // The registers of a counter or set have their own deadlines, and a deleted counter
            // keeps its parts.
            Operation::Get(_) | Operation::List(..) if !view.has_expiries() => {
                self.read(operation, session)
            }
            Operation::Get(key) if view.hides_value(&key) => {
                // The session must still see a deletion.
                self.read(Operation::Get(key), session);
                Answer::Value(None)
            }
            Operation::Count(key) => Answer::Number(view.count(&key)),
            Operation::Members(key, after) => {
                let read = |after| self.read(Operation::Members(key.clone(), after), session);
                filtered_page(after, read, |name| view.is_member(&key, name))
            }
            Operation::List(prefix, after, limit) => {
                let read =
                    |after| self.read(Operation::List(prefix.clone(), after, limit), session);
                filtered_page(after, read, |key| !view.hides_value(key))
            }
            Operation::Names(collection, after) => {
                let read = |after| self.read(Operation::Names(collection, after), session);
                filtered_page(after, read, |name| match collection {
                    Collection::Counters => view.has_counter(name),
                    Collection::Sets => view.has_set(name),
                    Collection::Accounts => true,
                })
            }
            _ => self.read(operation, session),
        }
    }
}

/// The first page that has entries to show, since a client continues after a page's last entry.
fn filtered_page(
    mut after: Option<Bytes>,
    mut read: impl FnMut(Option<Bytes>) -> Answer,
    is_shown: impl Fn(&[u8]) -> bool,
) -> Answer {
    loop {
        let Answer::Entries(mut page, more) = read(after) else {
            unreachable!("a listing has entries");
        };
        after = page.last().map(|(name, _)| name.clone());
        page.retain(|(name, _)| is_shown(name));
        if !page.is_empty() || !more || after.is_none() {
            return Answer::Entries(page, more);
        }
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Transaction({:?})", self.mode)
    }
}
