//! The actors that answer clients, each from its own replica.

mod idempotency;
mod native;
mod pending;
mod read;
mod reclaim;
mod transaction;
mod waiting;
mod watchers;

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use actors::{Actor, ActorRef, Context, Failure, Reply, TellError, Work};
use bytes::Bytes;
use geo_core::{
    Access, AccountError, Applied, Change, Down, GAP, Identity, LostWrites, Moment, Record,
    Replica, Session, Share, Space, Time, Up,
};
use geo_redis::View;
use parking_lot::Mutex;
use stdx::Instant;
use tokio::sync::mpsc;

use crate::actors::{
    Answer, Batch, Event, Gauges, HubMessage, Journal, Operation, Refusal, Sequence, Wall,
};
use idempotency::outcome_of;
use pending::{Pending, Step};
use reclaim::Sweep;
pub(crate) use transaction::Mode;
pub use transaction::Transaction;
use transaction::Transactions;
use waiting::Call;
use watchers::Watchers;

/// Changes merged before yielding to clients, plus two for each client operation.
const STEP_CHANGES: usize = 256;

/// The steps of a count of the keys in one tick: about a tenth of it. A burst of writes can void
/// one count after another, and they must not slow it down.
const COUNT_STEPS: usize = 16;

/// Bytes of changes in one record, unless one call has more.
const RECORD_BYTES: usize = 8 << 20;

/// The limit on bytes that wait for room in the log's queue.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// The limit on writes not yet reported to the hub. Beyond it, writes are refused.
const UNSENT_MAX: usize = 1 << 21;

/// The interval at which a region that still lacks coins repeats its request.
pub(crate) const WISH_AGAIN: Duration = Duration::from_secs(1);

/// A message for a query actor.
#[derive(Debug)]
pub enum QueryMessage {
    /// Operations of the program that embeds the region. They do not wait for the store to load.
    Run(Batch),
    /// Operations of a client. An idempotency key applies if the batch is a single `Add`,
    /// `Deposit`, `Spend` or `Transfer`.
    Serve(Batch, Option<Bytes>),
    /// Changes from the region, and what the actor may serve once it has merged them.
    Update(Down, Share, Access),
    /// Writes that sessions need not wait for.
    Lost(LostWrites),
    /// The outcome of a log write.
    Written(u64, Result<(), Arc<str>>),
    /// Subscribes to the changes of the stored values with a prefix.
    Watch(Bytes, mpsc::Sender<Event>),
    /// Subscribes to the changes of the strings with a prefix, including their increments.
    WatchStrings(Bytes, mpsc::Sender<Event>),
    /// Replies once the replica is ready.
    IsReady(Reply<()>),
    /// Requests a clone of the table, for tests.
    Inspect(Reply<geo_core::Table>),
    /// Runs a function on the Redis keyspace.
    Transact(Transaction),
    /// Replaces the subscriber that is notified when users may have changed.
    WatchUsers(mpsc::Sender<()>),
    /// The periodic timer.
    Tick,
}

/// Durable writes not yet reported to the hub. They outlive a panic of the actor, because they were
/// acknowledged.
pub type Unsent = Arc<Mutex<Vec<Change>>>;

/// Runs a [`Replica`].
pub struct Query {
    at: usize,
    start: u64,
    replica: Replica,
    hub: Arc<std::sync::OnceLock<ActorRef<HubMessage>>>,
    journal: Option<Arc<dyn Journal>>,
    wall: Wall,
    /// The reading that the replica's write clock belongs to. A later one may follow a step.
    wall_ms: u64,
    sweep: Sweep,
    pub(crate) gauges: Gauges,
    unsent: Unsent,
    joins: bool,
    /// The last merged update, as reported to the hub.
    reported_taken: u64,
    /// The low-water mark, as reported to the hub.
    reported_clear: Time,
    /// The batches for the next record.
    queued: Vec<Pending>,
    queued_bytes: usize,
    /// The records being written to disk.
    writing: VecDeque<(u64, Vec<Pending>)>,
    tickets: u64,
    /// A log write has failed, and the records queued after it have yet to fail.
    is_failing: bool,
    sequence: Sequence,
    waiting: Vec<Call>,
    inquired_at: Instant,
    /// Idempotency keys whose records are not durable yet.
    keys_in_flight: BTreeSet<Bytes>,
    access: Access,
    /// The access that takes effect once the message with this number is merged.
    next_access: Option<(u64, Access)>,
    watchers: Watchers,
    transactions: Transactions,
    waiting_for_ready: Vec<Reply<()>>,
    /// Unanswered requests for coins from other regions.
    wishes: BTreeSet<Bytes>,
    /// Client operations since the last merge step.
    served: usize,
}

impl Query {
    /// Actor number `at` of its region. `start` grows with each restart.
    #[must_use]
    pub fn new(
        at: usize,
        start: u64,
        mut identity: Identity,
        hub: Arc<std::sync::OnceLock<ActorRef<HubMessage>>>,
        journal: Option<Arc<dyn Journal>>,
        wall: Wall,
        unsent: Unsent,
    ) -> Self {
        identity.has_accounts = at == 0;
        let mut replica = Replica::new(identity);
        for change in unsent.lock().iter() {
            replica.commit(change.clone());
        }
        Self {
            at,
            start,
            sweep: Sweep::new(replica.origin().life(), start),
            replica,
            hub,
            journal,
            gauges: Gauges::default(),
            wall_ms: wall(),
            wall,
            unsent,
            joins: true,
            reported_taken: 0,
            reported_clear: Time::ZERO,
            queued: Vec::new(),
            queued_bytes: 0,
            writing: VecDeque::new(),
            // Outcomes of writes from before a panic match no current record.
            tickets: start << 32,
            is_failing: false,
            sequence: Sequence::default(),
            waiting: Vec::new(),
            inquired_at: Instant::EPOCH,
            keys_in_flight: BTreeSet::new(),
            access: Access::Full,
            next_access: None,
            transactions: Transactions::default(),
            watchers: Watchers::default(),
            waiting_for_ready: Vec::new(),
            wishes: BTreeSet::new(),
            served: 0,
        }
    }

    /// Stamps and logs a batch. `once` is an idempotency key and the request to record under it.
    fn execute(
        &mut self,
        context: &Context<'_, QueryMessage>,
        batch: Batch,
        once: Option<(Bytes, Vec<u8>)>,
    ) {
        let before = self.transactions.staged.last();
        let mut steps = match self.steps(batch.operations, batch.session.latest()) {
            Ok(steps) => steps,
            Err(refusal) => {
                self.transactions.staged.roll_back(before);
                return batch.reply.send(Err(refusal));
            }
        };
        let mut idempotency_key = None;
        if let (Some((key, request)), [Step::Write(_, answer) | Step::Writes(_, answer)]) =
            (once, &steps[..])
        {
            let record = self.replica.record(self.wall_ms, &key, &request, outcome_of(answer));
            steps.push(Step::Write(record, Answer::Done));
            self.keys_in_flight.insert(key.clone());
            idempotency_key = Some(key);
        }
        let last = self.transactions.staged.last();
        let pending = Pending {
            steps,
            session: batch.session,
            reply: Some(batch.reply),
            idempotency_key,
            staged_through: if last > before { last } else { 0 },
        };
        self.enqueue(context, pending);
    }

    /// Queues an update from the hub. A restriction of access applies at once, a relaxation only
    /// when the replica has caught up.
    fn update(&mut self, down: Down, share: Share, access: Access) {
        // A message for the actor that ran here before a panic is obsolete.
        if down.start == self.start {
            self.set_access(self.access.min(access));
            self.next_access = down.known.is_some().then_some((down.number, access));
            self.replica.update(down, share);
        }
    }

    /// Queues a batch for the log, or finishes it at once if it has nothing to log.
    fn enqueue(&mut self, context: &Context<'_, QueryMessage>, pending: Pending) {
        if self.journal.is_none() {
            return self.finish(pending);
        }
        let bytes = pending.steps.iter().map(Step::bytes).sum::<usize>();
        if bytes == 0 {
            return self.finish(pending);
        }
        self.queued_bytes += bytes;
        self.queued.push(pending);
        if self.queued_bytes >= RECORD_BYTES {
            self.write(context);
        }
    }

    /// Stamps the writes of a batch. They take effect later.
    fn steps(&mut self, operations: Vec<Operation>, after: Time) -> Result<Vec<Step>, Refusal> {
        let writes = operations.iter().any(Operation::writes);
        let is_full = self.queued_bytes >= QUEUED_BYTES_MAX;
        if writes && (is_full || self.is_failing || self.unsent.lock().len() >= UNSENT_MAX) {
            return Err(Refusal::Busy);
        }
        if self.is_out_of_memory() && operations.iter().any(|it| it.creates().is_some()) {
            return Err(Refusal::OutOfMemory);
        }
        let wall = self.wall_ms;
        self.served += operations.len();
        let mut steps = Vec::with_capacity(operations.len());
        let mut operations = operations.into_iter();
        while let [_, rest @ ..] = operations.as_slice() {
            if !rest.is_empty() {
                let names = operations.as_slice().iter().take(Replica::TOGETHER);
                self.replica.fetch(names.filter_map(Operation::key));
            }
            for operation in operations.by_ref().take(Replica::TOGETHER) {
                steps.push(self.step(operation, wall, after)?);
            }
        }
        Ok(steps)
    }

    fn step(&mut self, operation: Operation, wall: u64, after: Time) -> Result<Step, Refusal> {
        let replica = &mut self.replica;
        Ok(match operation {
            Operation::Put(name, text) => self.put(name, text, after)?,
            Operation::Member(set, name, is_in) => self.change_member(&set, &name, is_in, after),
            Operation::Add(counter, by) => {
                let (changes, total) = self.add(&counter, by)?;
                Step::Writes(changes, Answer::Number(total))
            }
            Operation::Deposit(account, amount) => {
                let change = replica.earn(wall, &account, amount)?;
                let balance = replica.balance(&account);
                Step::Write(change, Answer::Balance(balance))
            }
            Operation::Spend(account, amount, asks) => {
                let change = self.spend(wall, &account, amount, asks)?;
                let balance = self.replica.balance(&account);
                Step::Write(change, Answer::Balance(balance))
            }
            Operation::Transfer(source, target, amount, asks) => {
                // Nothing is spent unless the deposit can succeed.
                replica.can_earn(&target, amount)?;
                let taken = self.spend(wall, &source, amount, asks)?;
                let put = self.replica.earn(wall, &target, amount)?;
                let balance = self.replica.balance(&source);
                Step::Writes(vec![taken, put], Answer::Balance(balance))
            }
            read => Step::Read(read),
        })
    }

    /// Spends, or requests the missing coins from other regions.
    fn spend(
        &mut self,
        wall: u64,
        account: &[u8],
        amount: u64,
        asks: bool,
    ) -> Result<Change, Refusal> {
        let spent = self.replica.spend(wall, account, amount);
        if let Err(AccountError::Elsewhere(here)) = spent
            && asks
        {
            let wish = self.replica.wish(wall, account, amount - here);
            self.queued_bytes += wish.bytes();
            self.queued.push(Pending::own(wish));
        }
        Ok(spent?)
    }

    /// Commits a batch's writes and answers its operations, in order.
    fn finish(&mut self, pending: Pending) {
        let Pending { steps, mut session, reply, idempotency_key, staged_through } = pending;
        let native = steps.iter().filter(|it| !matches!(it, Step::Transaction(_)));
        self.unsent.lock().extend(native.flat_map(Step::changes).cloned());
        let mut answers = Vec::with_capacity(steps.len());
        let (mut steps, is_cold) = (steps.into_iter(), self.journal.is_some());
        while let Some(step) = steps.next() {
            // The keys have left the cache while their writes waited for the disk.
            if is_cold && steps.len() > 0 && answers.len().is_multiple_of(Replica::TOGETHER) {
                let next = steps.as_slice().iter().take(Replica::TOGETHER);
                let rows = next.flat_map(Step::changes).map(Change::row);
                self.replica.table().fetch(rows.map(|it| (it.space, it.name)));
            }
            match step {
                Step::Write(change, answer) => {
                    self.commit_for(&mut session, change);
                    answers.push(answer);
                }
                Step::Writes(changes, answer) => {
                    changes.into_iter().for_each(|it| self.commit_for(&mut session, it));
                    answers.push(answer);
                }
                Step::Transaction(mut changes) => {
                    let (unsent, count) = (Arc::clone(&self.unsent), changes.len());
                    let mut unsent = unsent.lock();
                    unsent.append(&mut changes);
                    self.commit_all(&unsent[unsent.len() - count..], is_cold);
                }
                Step::Read(operation) => answers.push(self.read_unexpired(operation, &mut session)),
            }
        }
        self.flush_watchers();
        self.transactions.staged.release(staged_through);
        if let Some(key) = idempotency_key {
            self.keys_in_flight.remove(&key);
            answers.pop();
        }
        if let Some(reply) = reply {
            reply.send(Ok((answers, session)));
        }
    }

    fn commit_for(&mut self, session: &mut Session, change: Change) {
        let stamp = change.row().stamp;
        session.seen.raise(stamp.origin, stamp.time);
        self.commit(change);
    }

    fn commit_all(&mut self, changes: &[Change], is_cold: bool) {
        for changes in changes.chunks(Replica::TOGETHER) {
            if is_cold {
                let rows = changes.iter().map(Change::row);
                self.replica.table().fetch(rows.map(|it| (it.space, it.name)));
            }
            if self.watchers.is_empty() {
                self.replica.commit_all(changes);
            } else {
                changes.iter().for_each(|it| self.commit(it.clone()));
            }
        }
    }

    fn commit(&mut self, change: Change) {
        if self.watchers.is_empty() {
            return self.replica.commit_blind(change);
        }
        let key = change.row().to_key();
        let is_news = matches!(self.replica.commit(change), Applied::Won(_));
        // The key's current value, whichever write produced it.
        let row = self.replica.table().row(key.space, &key.name);
        let value = row.and_then(|row| row.to_value());
        self.watchers.notify(&key, value.as_ref(), (true, is_news));
    }

    fn flush_watchers(&mut self) {
        if !self.watchers.is_empty() {
            self.watchers.flush(View::new(&self.replica, self.wall_ms));
        }
    }

    /// Logs the queued batches as one record.
    fn write(&mut self, context: &Context<'_, QueryMessage>) {
        if self.queued.is_empty() || self.is_failing {
            return;
        }
        let Some(journal) = &self.journal else {
            let batches = core::mem::take(&mut self.queued);
            return batches.into_iter().for_each(|pending| self.finish(pending));
        };
        // Parts of counters and accounts are running totals. If a record with an idempotency key
        // failed while a later one succeeded, the request would take effect without its key.
        let mut writing = self.writing.iter().flat_map(|(_, batches)| batches);
        if !self.keys_in_flight.is_empty() && writing.any(|it| it.idempotency_key.is_some()) {
            return;
        }
        // If the mailbox or the log's queue is full, this is retried after the next message.
        let Ok(place) = context.myself().place() else {
            return;
        };
        let ticket = self.tickets + 1;
        let receipt = move |outcome| place.tell(QueryMessage::Written(ticket, outcome));
        let steps = self.queued.iter().flat_map(|pending| &pending.steps);
        let record = Record::encode_own(steps.flat_map(Step::changes));
        if journal.append_in(&self.sequence, record, Box::new(receipt)).is_ok() {
            self.tickets = ticket;
            self.queued_bytes = 0;
            let batches = core::mem::take(&mut self.queued);
            self.writing.push_back((ticket, batches));
        }
    }

    fn on_written(&mut self, ticket: u64, outcome: &Result<(), Arc<str>>) {
        // A record from before a panic has no waiter any more.
        let Some((_, batches)) = self.writing.pop_front_if(|(first, _)| *first == ticket) else {
            return;
        };
        for pending in batches {
            match outcome {
                Ok(()) => self.finish(pending),
                Err(error) => self.refuse(pending, Refusal::Disk(Arc::clone(error))),
            }
        }
        self.is_failing |= outcome.is_err();
        if self.is_failing && self.writing.is_empty() {
            // The queued batches depend on writes that failed.
            (self.is_failing, self.sweep.is_behind) = (false, false);
            self.sequence = Sequence::default();
            for pending in core::mem::take(&mut self.queued) {
                self.refuse(pending, Refusal::Busy);
            }
            self.queued_bytes = 0;
            self.keys_in_flight.clear();
            self.replica.recount();
        }
    }

    fn refuse(&mut self, pending: Pending, refusal: Refusal) {
        self.transactions.staged.release(pending.staged_through);
        if let Some(reply) = pending.reply {
            reply.send(Err(refusal));
        }
    }

    /// Reports new writes and merge progress to the hub.
    fn report(&mut self, context: &Context<'_, QueryMessage>) {
        let taken = self.replica.taken();
        let mut unsent = self.unsent.lock();
        let Some(hub) = self.hub.get() else {
            return;
        };
        let writing = self.writing.iter().flat_map(|(_, batches)| batches);
        let waiting = writing.chain(&self.queued);
        let waiting = waiting.flat_map(|pending| &pending.steps);
        let clear = self.replica.clear_before(waiting.flat_map(Step::changes));
        // Failed writes are reported too, so that the hub stops waiting for them.
        let is_at_rest = self.writing.is_empty() && self.queued.is_empty();
        let is_clear = is_at_rest && clear != self.reported_clear;
        let has_news = !unsent.is_empty() || taken != self.reported_taken || is_clear;
        if !self.joins && !has_news {
            return;
        }
        let count = unsent.len();
        let up = Up {
            start: self.start,
            origin: self.replica.origin(),
            joins: self.joins,
            // The next batch will be about the same size.
            changes: core::mem::replace(&mut *unsent, Vec::with_capacity(count)),
            clear,
            taken,
        };
        match context.tell(hub, HubMessage::Up(self.at, up)) {
            Ok(()) => {
                self.joins = false;
                (self.reported_taken, self.reported_clear) = (taken, clear);
            }
            Err(
                TellError::Full(HubMessage::Up(_, up)) | TellError::Ended(HubMessage::Up(_, up)),
            ) => {
                *unsent = up.changes;
            }
            Err(_) => unreachable!("the message comes back as it was"),
        }
    }

    /// Merges the next changes from the hub. Returns true if more remain.
    fn merge(&mut self) -> bool {
        self.replica.set_watched(!self.watchers.is_empty());
        let (watchers, wishes) = (&mut self.watchers, &mut self.wishes);
        // What is loaded at the start has old requests. A payment that still waits repeats its own.
        let answers_wishes = self.at == 0 && self.replica.is_confirmed();
        let count = STEP_CHANGES + 2 * core::mem::take(&mut self.served);
        let more = self.replica.merge(count, |key, entry| {
            if key.space == Space::Wish && answers_wishes && !geo_redis::is_expiry_record(key) {
                wishes.insert(key.name.clone());
            }
            if geo_redis::is_user_record(key) {
                self.transactions.notify();
            }
            if !watchers.is_empty() {
                watchers.notify(key, entry.value.as_ref(), (false, true));
            }
        });
        self.flush_watchers();
        let taken = self.replica.taken();
        if let Some((_, access)) = self.next_access.take_if(|(number, _)| *number <= taken) {
            self.set_access(access);
        }
        if !more && self.replica.is_ready() {
            for reply in self.waiting_for_ready.drain(..) {
                reply.send(());
            }
        }
        more
    }

    fn check_clock(&mut self, context: &Context<'_, QueryMessage>) {
        self.wall_ms = (self.wall)();
        self.replica.on_time(Moment { now: context.now(), wall_ms: self.wall_ms });
    }

    /// Answers other regions' requests for coins.
    fn grant(&mut self, context: &Context<'_, QueryMessage>) {
        for name in core::mem::take(&mut self.wishes) {
            if let Some(change) = self.replica.grant(self.wall_ms, &name) {
                self.enqueue(context, Pending::own(change));
            }
        }
    }

    /// Restamps this actor's parts that a stale copy has replaced.
    fn take_back(&mut self, context: &Context<'_, QueryMessage>) {
        if !self.is_failing {
            for change in self.replica.take_back(self.wall_ms) {
                self.enqueue(context, Pending::own(change));
            }
        }
    }
}

impl Actor for Query {
    type Message = QueryMessage;

    fn on_start(&mut self, context: &mut Context<'_, QueryMessage>) -> Result<(), Failure> {
        let myself = context.myself().clone();
        context.tell_after(&myself, GAP, QueryMessage::Tick)?;
        self.report(context);
        Ok(())
    }

    fn on_message(
        &mut self,
        context: &mut Context<'_, QueryMessage>,
        message: QueryMessage,
    ) -> Result<(), Failure> {
        self.check_clock(context);
        let call = |batch, is_remote, idempotency_key| Call {
            batch,
            is_remote,
            idempotency_key,
            since: context.now(),
        };
        match message {
            QueryMessage::Run(batch) => self.run(context, call(batch, false, None)),
            QueryMessage::Serve(batch, key) => self.run(context, call(batch, true, key)),
            QueryMessage::Update(down, share, access) => self.update(down, share, access),
            QueryMessage::Lost(lost) => self.replica.write_off(&lost),
            QueryMessage::Written(ticket, outcome) => self.on_written(ticket, &outcome),
            QueryMessage::Watch(prefix, to) => self.watchers.add_of_values(prefix, to),
            QueryMessage::WatchStrings(prefix, to) => self.watchers.add_of_strings(prefix, to),
            QueryMessage::IsReady(reply) => {
                if self.replica.is_ready() {
                    reply.send(());
                } else {
                    self.waiting_for_ready.push(reply);
                }
            }
            QueryMessage::Inspect(reply) => reply.send(self.replica.table().clone()),
            QueryMessage::Transact(transaction) => self.transact(context, transaction),
            QueryMessage::WatchUsers(subscriber) => self.transactions.users = Some(subscriber),
            QueryMessage::Tick => {
                self.report(context);
                self.retry(context);
                self.inquire(context);
                self.take_back(context);
                self.transactions.count_steps = COUNT_STEPS;
                self.replica.update_census(self.replica.expiry_ms(self.wall_ms).cast_signed());
                self.sweep.is_due = true;
                let myself = context.myself().clone();
                context.tell_after(&myself, GAP, QueryMessage::Tick)?;
            }
        }
        Ok(())
    }

    fn after_batch(&mut self, context: &mut Context<'_, QueryMessage>) -> Result<Work, Failure> {
        let (taken, was_ready) = (self.replica.taken(), self.replica.is_ready());
        let more = self.merge();
        self.check_clock(context);
        // The first count is part of the start, so that no `DBSIZE` waits for it.
        while !was_ready && self.continue_count() {}
        let is_counting = !more && self.transactions.count_steps > 0 && self.continue_count();
        self.transactions.count_steps -= usize::from(is_counting);
        if self.replica.taken() != taken && !self.waiting.is_empty() {
            self.retry(context);
        }
        if !more && !self.wishes.is_empty() {
            self.grant(context);
        }
        let is_behind = self.reclaim(context);
        self.write(context);
        Ok(if more || is_behind || is_counting { Work::More } else { Work::Done })
    }
}

impl core::fmt::Debug for Query {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "actor {} that answers clients", self.at)
    }
}
