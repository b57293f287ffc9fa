//! The *window*: the requests of a connection that are consumed, and wait for one commit.
//!
//! Writes, the reads between them and small transactions form a [batch](super::batch). `PING` and
//! `PUBLISH` wait among them, and run when their replies are written. With a script, the window is
//! a [job](super::optimistic) of the executor instead, which runs the same requests.
//!
//! Any other request ends the window: `WATCH` and the transaction after it, a blocking command, a
//! listing, a long read, or a change of user, database or subscriptions. One window is in flight at
//! a time, so neither forwarding nor an election can reorder two of them.

use bytes::BytesMut;
use kv_commands::{Command, Control, Flags, Handler, Role, Spec};
use kv_core::Batch;
use kv_node::api::Freshness;
use resp::{Decoder, Encoder, Request};

use super::batch::may_take_long;
use super::notices::track;
use super::pending::{Exec, Pending};
use super::plan::Plan;
use super::queue::{Queue, for_each_in};
use super::{Connection, Next, check, observe};
use crate::error::CommandError;
use crate::flushes::is_flush;
use crate::session::{Flow, Session};
use crate::{databases, limits};

/// The most requests of a job.
const JOB_REQUESTS_MAX: usize = 1_024;

/// A longer run of requests without a script gets a batch of its own, which costs less CPU time.
const PLAIN_RUN_MAX: usize = 96;

const OK: &[u8] = b"+OK\r\n";

/// Whether a local command may run after the commit, although later requests have run by then.
fn may_wait(spec: &Spec, has_mailbox: bool) -> bool {
    // A client with pushes uses `PING` to learn that it has received the earlier ones.
    matches!(spec.role, Role::Publish { .. })
        || !has_mailbox && matches!(spec.name, "ping" | "echo")
}

/// Whether a queued request lets its transaction join a window.
fn suits_a_window(spec: &Spec, request: &Request<'_>) -> bool {
    match spec.handler {
        Handler::Read(_) => !spec.flags.has(Flags::READS_ACCESSES),
        // The budget of a batch does not count the strings that a transaction creates.
        Handler::Write(_) => {
            !is_flush(spec)
                && !databases::is_changed_by(spec)
                && spec.offset_written(request) <= limits::UNCOUNTED_OFFSET_MAX
        }
        Handler::Local => may_wait(spec, false),
        Handler::Control(_) => spec.runs_script(),
        Handler::Listing(_) | Handler::Container(_) => false,
    }
}

impl Connection {
    /// The bytes of requests that the window can still take.
    pub(super) fn window_room(&self) -> usize {
        let requests_max = match self.job {
            Some(_) => JOB_REQUESTS_MAX,
            None => limits::BATCH_COMMANDS_MAX,
        };
        match self.pending.len() < requests_max {
            true => limits::BATCH_BYTES_AIM.saturating_sub(observe::segment(self).len()),
            false => 0,
        }
    }

    /// The bytes of the request that the input begins with, if the window will cost a commit and has
    /// room for it. Reads that are by themselves need no commit, so they do not wait for other kinds.
    fn next_if_it_fits(&mut self) -> Option<usize> {
        let room = match self.pending.is_empty() {
            true => usize::MAX,
            false if self.job.is_some() || self.budget.is_open() => self.window_room(),
            false => 0,
        };
        let request = self.decoder.decode(&self.input[self.done..]).ok()??;
        Some(request.consumed()).filter(|bytes| *bytes <= room)
    }

    fn consume(&mut self, command: Command, bytes: usize, pending: Pending) {
        self.done += bytes;
        self.count(command);
        self.pending.push(pending);
    }

    pub(super) fn add_multi(&mut self, command: Command) -> Option<Next> {
        let Some(bytes) = self.next_if_it_fits().filter(|_| self.transaction.is_none()) else {
            return Some(Next::Execute);
        };
        self.transaction = Some(Queue::default());
        self.consume(command, bytes, Pending::Status(OK));
        None
    }

    /// Adds a local command to a window that is not empty.
    pub(super) fn add_local(&mut self, command: Command) -> Option<Next> {
        let Some(bytes) = self.next_if_it_fits() else { return Some(Next::Execute) };
        if may_wait(command.spec, self.client.mailbox.get().is_some()) {
            self.consume(command, bytes, Pending::Local(command, self.done));
            return None;
        }
        if command.spec.name != "client|caching" {
            return Some(Next::Execute);
        }
        // It applies to the next read, whose keys are tracked when that is admitted.
        let request = self.decoder.decode(&self.input[self.done..]).ok()??;
        let (protocol, reply) = (&mut self.protocol, &mut BytesMut::new());
        let out = &mut Encoder::new(reply, *protocol);
        let mut session = Session { frontend: &self.frontend, client: &self.client, protocol };
        match session.run(command, &request, out) {
            Ok(_) => self.consume(command, bytes, Pending::Status(OK)),
            Err(error) => {
                self.done += bytes;
                self.refuse(error);
            }
        }
        None
    }

    /// Adds a request that only the executor can run.
    pub(super) fn add_step(&mut self, command: Command) -> Option<Next> {
        match command.spec.flags.has(Flags::READS_ACCESSES) {
            true => self.add_script(command),
            false => self.add_to_job(command),
        }
    }

    /// Adds a request that turns the window into a job.
    pub(super) fn add_script(&mut self, command: Command) -> Option<Next> {
        // Scripts register the keys that they read when they run, and `CLIENT CACHING` applies to one.
        let is_alone = !command.spec.runs_script() || self.mode.is_tracking;
        let may_join = self.pending.is_empty() || !is_alone && self.can_be_a_job();
        let Some(bytes) = self.next_if_it_fits().filter(|_| may_join) else {
            return Some(Next::Execute);
        };
        self.consume(command, bytes, Pending::Step(command));
        self.job.get_or_insert_default().scripts_end = self.pending.len();
        is_alone.then_some(Next::Execute)
    }

    /// Adds a read or a write to a window that has a script.
    fn add_to_job(&mut self, command: Command) -> Option<Next> {
        let Some(bytes) = self.next_if_it_fits().filter(|_| !self.has_long_plain_run()) else {
            return Some(Next::Execute);
        };
        let mut suits = false;
        for_each_in(&self.input[self.done..][..bytes], |it| suits = self.suits_a_job(command, it));
        if !suits {
            return Some(Next::Execute);
        }
        self.consume(command, bytes, Pending::Step(command));
        None
    }

    /// Adds the open transaction to the window, or else leaves it to run by itself.
    pub(super) fn add_exec(&mut self, command: Command) -> Option<Next> {
        let joined = self.next_if_it_fits().and_then(|bytes| Some((bytes, self.plan_exec()?)));
        let Some((bytes, (mut plan, calls))) = joined else {
            return match self.pending.is_empty() {
                true => self.control(command, Control::Exec),
                false => Some(Next::Execute),
            };
        };
        let queue = self.transaction.take()?.close();
        if self.mode.is_tracking {
            self.for_each_admitted(&queue, |spec, it| {
                track(&self.frontend, &self.client, spec, it);
            });
        }
        let commands = core::mem::take(&mut plan.commands);
        if plan.has_script {
            self.job.get_or_insert_default().scripts_end = self.pending.len() + 1;
        } else if self.job.is_none() {
            self.batch.push_transaction(&[], &commands, &Batch::new());
            self.budget.add_write();
        }
        self.consume(command, bytes, Pending::Exec(Box::new(Exec { command, queue, plan, calls })));
        None
    }

    /// The plan and the commands of the open transaction, if it can join the window.
    fn plan_exec(&mut self) -> Option<(Plan, Vec<u16>)> {
        let queue = self.transaction.as_ref().filter(|it| !it.refused)?;
        let requests = queue.if_small().filter(|_| self.watched.keys.is_empty())?;
        let (mut calls, mut returns_values) = (Vec::with_capacity(queue.count), false);
        let mut database = self.client.database();
        for_each_in(requests, |request| {
            let admitted = self.admit_queued(&mut database, request).ok();
            if let Some(command) = admitted.filter(|it| suits_a_window(it.spec, request)) {
                calls.push(command.index);
                returns_values |= command.spec.is_read() || command.spec.fetches(request);
            }
        });
        let plan =
            (calls.len() == queue.count).then(|| Plan::for_window(&self.frontend, requests))??;
        let is_waiting = !self.pending.is_empty();
        let joins = if plan.has_script {
            !self.mode.is_tracking && self.all_suit_a_job(requests) && self.can_be_a_job()
        } else if self.job.is_some() {
            !self.has_long_plain_run() && self.all_suit_a_job(requests)
        } else {
            // By itself, a transaction of reads needs no commit.
            let logs_reads = is_waiting && self.frontend.handle.database().logs_reads();
            (plan.writes || logs_reads && plan.is_short_read())
                && self.budget.admits_transaction(returns_values, is_waiting)
        };
        joins.then_some((plan, calls))
    }

    fn has_long_plain_run(&self) -> bool {
        self.pending.len() - self.job.as_ref().map_or(0, |it| it.scripts_end) > PLAIN_RUN_MAX
    }

    /// Whether the executor can run the requests that are in the window.
    fn can_be_a_job(&self) -> bool {
        // A transaction may have begun before the window.
        let suits = |pending: &Pending| match pending {
            Pending::Exec(exec) => exec.queue.segments.iter().all(|it| self.all_suit_a_job(it)),
            _ => true,
        };
        self.job.is_some()
            || !self.has_long_plain_run()
                && self.pending.iter().all(suits)
                && self.all_suit_a_job(observe::segment(self))
    }

    fn all_suit_a_job(&self, requests: &[u8]) -> bool {
        let mut suit = true;
        for_each_in(requests, |request| {
            suit = suit
                && (request.is_empty()
                    || check(&self.frontend, request)
                        .is_ok_and(|it| self.suits_a_job(it, request)));
        });
        suit
    }

    /// Whether the executor runs a request with the same result as the log, and about as fast. It
    /// copies each record that it uses, and knows no locks, tokens, stale reads or blocking.
    fn suits_a_job(&self, Command { spec, .. }: Command, request: &Request<'_>) -> bool {
        let database = self.frontend.handle.database();
        let suits_its_kind = match spec.handler {
            Handler::Read(_) => self.freshness() == Freshness::Linearizable,
            Handler::Write(_) => spec.offset_written(request) == 0 && spec.name != "append",
            Handler::Control(control) => !matches!(control, Control::Once | Control::Fence),
            Handler::Local | Handler::Listing(_) | Handler::Container(_) => true,
        };
        let has_data = matches!(spec.handler, Handler::Read(_) | Handler::Write(_));
        suits_its_kind
            && (!has_data
                || spec.keys_of(request).next().is_some()
                    && !spec.flags.has(Flags::BLOCKING)
                    && !spec.name.starts_with("kontiki.")
                    && !may_take_long(database, None, spec, request))
    }

    /// Writes the reply of a request that is not in the batch, or in the job. Returns false for the
    /// other requests.
    pub(super) fn answer_locally(&mut self, pending: &Pending) -> bool {
        let mut out = self.output.encoder(self.protocol);
        match *pending {
            Pending::Status(reply) => out.raw(reply),
            Pending::Error(ref error) => out.error(error.text()),
            Pending::Local(command, _) if self.doubt.refuses(command) => {
                self.answer_error(&super::doubt::BEHIND_UNKNOWN);
            }
            Pending::Local(command, at) => {
                let mut decoder = Decoder::new(limits::REQUEST);
                let request = decoder.decode(&self.input[at..]).ok().flatten();
                let request = request.expect("it was decoded when it joined the window");
                let (frontend, client) = (&*self.frontend, &self.client);
                let mut session = Session { frontend, client, protocol: &mut self.protocol };
                match session.run(command, &request, &mut out) {
                    Ok(Flow::Defer(job)) => self.output.defer(self.protocol, *job),
                    Ok(_) => {}
                    Err(error) => self.answer_error(&error),
                }
            }
            Pending::Reply(..) | Pending::Read(..) | Pending::Exec(_) | Pending::Step(_) => {
                return false;
            }
        }
        true
    }

    /// Writes an error as the reply to the window's next request.
    #[cold]
    pub(super) fn answer_error(&mut self, error: &CommandError) {
        self.frontend.count_error(self.thread, &self.client, error.text().as_bytes());
        self.doubt.see_error(error.text().as_bytes());
        self.output.encoder(self.protocol).error(error.text());
    }

    /// Counts the commands of a transaction that has run.
    pub(super) fn count_calls(&self, calls: &[u16]) {
        let (stats, database) = (self.frontend.stats.thread(self.thread), self.client.database());
        calls.iter().for_each(|index| stats.count_call(*index, database));
    }
}
