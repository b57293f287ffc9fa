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
    /// A function that may write, for the simulator. It is not called if it is refused. Internal.
    #[doc(hidden)]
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
    /// While it is not empty, it has the writes of all transactions that are not durable yet.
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
        };
        if !has_writes {
            // It may have read staged writes, so it waits behind them.
            return self.queued.push(pending);
        }
        self.enqueue(context, pending);
        if self.journal.is_none() {
            self.transactions.staged.clear();
        }
    }

    /// Drops the staged writes that have been committed or have failed.
    pub(super) fn restage(&mut self) {
        let staged = &mut self.transactions.staged;
        if staged.is_empty() {
            return;
        }
        staged.clear();
        let writing = self.writing.iter().flat_map(|(_, batches)| batches);
        let steps = writing.chain(&self.queued).flat_map(|it| &it.steps);
        steps.flat_map(Step::changes).for_each(|change| staged.push(change.clone()));
    }

    /// Drops the stale deadlines of the keys that native operations are about to write. A counter or
    /// set would inherit one, and a value would cancel it and so bring back what has expired.
    pub(super) fn renew_expired(
        &mut self,
        context: &Context<'_, QueryMessage>,
        operations: &[Operation],
    ) {
        if !self.has_expiries() {
            return;
        }
        let wall = self.wall_ms;
        for operation in operations {
            let is_due = |view: View<'_>, key| {
                let is_counter = matches!(operation, Operation::Add(..));
                view.has_stale_deadline(key) || is_counter && view.has_deadline_beyond_zero(key)
            };
            if let Some(key) = self.renews(operation)
                && is_due(View::new(&self.replica, wall), key)
                && self.refusal(Mode::Write).is_none()
            {
                let Transactions { staged, cursors, .. } = &mut self.transactions;
                let mut keys = Keyspace::new(&mut self.replica, staged, cursors, wall);
                if keys.view().has_stale_deadline(key) {
                    keys.vacate(key);
                }
                if matches!(operation, Operation::Add(..)) {
                    keys.share_deadline(key);
                }
                let changes = keys.into_changes();
                if !changes.is_empty() {
                    self.log(context, changes, None);
                }
            }
        }
    }

    /// The key to whose generation zero an operation adds.
    pub(super) fn renews<'a>(&self, operation: &'a Operation) -> Option<&'a [u8]> {
        let joins = matches!(operation, Operation::Member(..)) && self.replica.has_generations();
        operation.creates().filter(|_| !joins)
    }

    /// Advances the count of keys that `INFO` has started, if there is one.
    pub(super) fn continue_count(&mut self) {
        let cursors = &mut self.transactions.cursors;
        if cursors.is_counting() {
            Keyspace::new(&mut self.replica, &mut Staged::new(), cursors, self.wall_ms)
                .continue_count();
        }
    }

    /// The part of a counter's durable total that has expired.
    pub(super) fn expired_count(&self, counter: &[u8]) -> i64 {
        let visible = View::new(&self.replica, self.wall_ms).count(counter);
        self.replica.count(counter).saturating_sub(visible)
    }

    /// Runs a native read, without the keys that have expired.
    pub(super) fn read_unexpired(&self, operation: Operation, session: &mut Session) -> Answer {
        // The registers of a counter or set have their own deadlines, and a deleted counter keeps
        // its parts.
        if !self.has_expiries() && matches!(operation, Operation::Get(_) | Operation::List(..)) {
            return self.read(operation, session);
        }
        let view = View::new(&self.replica, self.wall_ms);
        match operation {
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

    fn has_expiries(&self) -> bool {
        View::new(&self.replica, 0).has_expiries()
    }

    pub(super) fn is_expired(&self, key: &[u8]) -> bool {
        self.has_expiries() && View::new(&self.replica, self.wall_ms).is_expired(key)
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
