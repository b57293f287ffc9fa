//! One client connection: reads its pipelined requests, runs them, and replies with one write.
//!
//! The requests that wait together form a [`window`], which costs one commit. Consecutive reads
//! outside a window share one view, with one check of the lease before and one after. Windows and
//! views run one after the other, so replies keep their order and a read sees the writes before it.
//!
//! An idle connection holds no input buffer. While a client does not read its replies, its further
//! requests wait in a [`backlog`].

mod auth;
mod backlog;
mod batch;
mod blocking;
mod check;
mod cold;
mod copies;
mod database;
mod doubt;
mod dump;
mod exec;
mod keepalive;
mod large_put;
mod listing;
mod lock;
mod long_reads;
mod notices;
mod observe;
mod once;
mod optimistic;
mod output;
mod pending;
mod plan;
mod push;
mod queue;
mod reads;
mod redirect;
mod run;
pub(super) mod slots;
mod socket;
mod streamed;
mod traffic;
mod transaction;
mod watched;
mod window;
mod written;

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use kv_commands::{Command, Control, Flags, Handler, ListingHandler, Role, Shape};
use kv_core::Batch;
use kv_node::api::Fallback;
use listen::Stream;
use push_core::{BlockingCommand, PopSession};
use resp::{Decoder, Encoder, Protocol, Request};

use self::auth::{Auth, admit};
use self::batch::Budget;
use self::check::{Rejected, check};
use self::doubt::{BEHIND_UNKNOWN, Doubt};
use self::large_put::LargePut;
use self::output::Output;
use self::pending::{Job, Pending, needs_executor};
use super::clients::Client;
use super::denials::Origin;
use super::error::CommandError;
use super::eviction::OUT_OF_MEMORY;
use super::limits;
use super::session::{Flow, Frontend, Session};

pub(super) use self::auth::{allows, explain};
pub(super) use self::check::check_level;
pub(super) use self::notices::{run_job, track};

/// Why processing stopped.
enum Next {
    /// All complete requests are answered.
    Read,
    /// The output buffer is full.
    Flush,
    /// Reads have taken so long that the thread's other connections get a turn.
    Yield,
    /// The window must run before anything else can.
    Execute,
    /// The next reads may need records from disk.
    Fetch(Batch),
    /// Large replies must be streamed.
    Stream,
    /// Reads must wait for a read barrier.
    Barrier,
    /// Reads must be confirmed by the groups of their keys.
    Confirm,
    /// A read of the whole keyspace must run.
    Listing(Command, ListingHandler),
    /// The queued transaction must run by itself.
    Transaction,
    /// The versions of watched keys must be read.
    Watch,
    /// A command may have to wait for an element.
    Block(Command, Box<BlockingCommand>),
    /// A lock must be acquired.
    Lock,
    /// This node must confirm that its user list is current.
    Prove,
    /// The client authenticates, or changes users.
    Users(Command, Control),
    /// Slots are migrated.
    Slots(Control),
    /// Commands wait for other nodes.
    Deferred,
    /// A write must wait for eviction.
    Throttle,
    /// The client requested a dump.
    Dump,
    /// The client requested a pause.
    Sleep(Duration),
    /// The connection closes after this output.
    Close,
}

/// A client's connection.
pub(super) struct Connection {
    frontend: Arc<Frontend>,
    client: Arc<Client>,
    auth: Auth,
    /// The index of the thread that runs it, which selects its counters.
    thread: usize,
    socket: socket::Socket,
    /// The queue through which lock grants arrive. Most connections never need one.
    pushes: Option<Arc<kv_node::api::push::PushQueue>>,
    protocol: Protocol,
    decoder: Decoder,
    input: BytesMut,
    /// The bytes of input that are answered.
    done: usize,
    /// The bytes of input whose keys are qualified, if a database other than 0 is selected.
    qualified: usize,
    /// The bytes of input whose reads have had their keys prefetched.
    prefetched: usize,
    /// When the last input arrived. One clock reading serves several purposes, because at this rate
    /// readings cost a few percent of the CPU time.
    arrived: Instant,
    /// The time that reads have taken since the connection last yielded its thread.
    read_time: Duration,
    output: Output,
    batch: Batch,
    pending: Vec<Pending>,
    budget: Budget,
    /// Present if the window has a script.
    job: Option<Job>,
    doubt: Doubt,
    /// This node's replicas cannot answer the next reads, so they run at the leaders.
    reads_at_leader: bool,
    /// The commands queued since `MULTI`.
    transaction: Option<queue::Queue>,
    /// The idempotency token and fence of the open transaction.
    terms: once::KeptTerms,
    watched: watched::Watched,
    pop_session: PopSession,
    mode: notices::Mode,
    /// Notices wait for a blocking pop. The mailbox will not signal them again.
    are_notices_held: bool,
    marks: observe::Marks,
    written: written::Written,
}

impl Connection {
    pub(super) fn new(
        frontend: Arc<Frontend>,
        client: Arc<Client>,
        thread: usize,
        stream: Stream,
    ) -> Self {
        let auth = Auth::new(client.caller.lock().clone());
        let quotas = frontend.handle.admission().quotas();
        let held = quotas.and_then(|quotas| quotas.hold(client.peer));
        Self {
            frontend,
            client,
            auth,
            thread,
            socket: socket::Socket::new(stream, held),
            pushes: None,
            protocol: Protocol::default(),
            decoder: Decoder::new(limits::REQUEST),
            input: BytesMut::new(),
            done: 0,
            qualified: 0,
            prefetched: 0,
            arrived: Instant::now(),
            read_time: Duration::ZERO,
            output: Output::default(),
            batch: Batch::new(),
            pending: Vec::new(),
            budget: Budget::default(),
            job: None,
            doubt: Doubt::default(),
            reads_at_leader: false,
            transaction: None,
            terms: once::KeptTerms::default(),
            watched: watched::Watched::default(),
            pop_session: PopSession::default(),
            mode: notices::Mode::default(),
            are_notices_held: false,
            marks: observe::Marks::default(),
            written: written::Written::default(),
        }
    }

    /// Runs requests until one must wait.
    fn process(&mut self) -> Next {
        if self.output.has_streams() {
            return Next::Stream;
        }
        if !self.auth.is_current(&self.frontend)
            && let Some(next) = self.refresh_permissions()
        {
            return next;
        }
        let are_reads_cold = self.frontend.handle.database().reads(self.freshness()).are_cold();
        loop {
            self.mark();
            if self.output.has_skipped() {
                if !self.pending.is_empty() {
                    return Next::Execute;
                }
                self.output.end_skip();
            }
            if self.output.bytes() >= limits::OUTPUT_BYTES_MAX {
                return Next::Flush;
            }
            if self.read_time >= limits::READ_TURN_TIME && self.done < self.input.len() {
                return Next::Yield;
            }
            if are_reads_cold && self.done >= self.prefetched {
                let end = if self.database() == 0 { self.input.len() } else { self.qualified };
                if let Some(input @ [_, ..]) = self.input.get(self.done..end) {
                    let (reads, bytes) = cold::upcoming_reads(input, |it| {
                        admit(&self.frontend, &self.auth, Some(self.database()), it).ok()
                    });
                    self.prefetched = self.done + bytes;
                    return Next::Fetch(reads);
                }
            }
            if let Some(next) = self.step() {
                return next;
            }
        }
    }

    async fn yield_thread(&mut self) {
        self.read_time = Duration::ZERO;
        tokio::task::yield_now().await;
    }

    /// Runs one request, or several reads.
    fn step(&mut self) -> Option<Next> {
        let (waiting, database) = (!self.pending.is_empty(), self.database());
        let request = match self.decoder.decode(&self.input[self.done..]) {
            Ok(Some(request)) => request,
            // Run the pending batch first. The decoder will return the same result afterwards.
            Ok(None) | Err(_) if waiting => return Some(Next::Execute),
            Ok(None) => return Some(self.end_input()),
            Err(error) => {
                self.refuse(CommandError::generic(error));
                return Some(Next::Close);
            }
        };
        if request.is_empty() {
            self.done += request.consumed();
            if let Some(why) = self.decoder.refused() {
                self.refuse(CommandError::generic(why));
            }
            return None;
        }
        if database != 0 && self.done >= self.qualified {
            return self.qualify_input();
        }
        let admitted =
            redirect::admit_here(&self.frontend, &self.client, &self.auth, database, &request);
        let (parties, deferred) = ((&*self.frontend, &*self.client), self.output.deferred_count());
        if deferred > 0 && admitted.as_ref().is_ok_and(|it| !joins_deferred(*it, deferred)) {
            return Some(Next::Deferred);
        }
        let command = match admitted.and_then(|it| self.mode.admit(parties, it, &request)) {
            Ok(command) => command,
            Err(Rejected::Hangup | Rejected::Throttled) if waiting => return Some(Next::Execute),
            Err(Rejected::Throttled) => return Some(Next::Throttle),
            Err(Rejected::Hangup) => return Some(Next::Close),
            Err(rejected) => {
                self.done += request.consumed();
                let is_exec = transaction::is_exec(&self.frontend.commands, &request);
                self.reject(rejected, is_exec);
                return None;
            }
        };
        if self.transaction.is_some() && !command.spec.flags.has(Flags::IMMEDIATE) {
            return self.queue(command);
        }
        if self.doubt.refuses(command) {
            return self.refuse_behind_unknown();
        }
        if needs_executor(command, self.job.is_some()) {
            return self.add_step(command);
        }
        if let Some(next) = outside_batch(parties.0, &mut self.budget, command, &request, waiting) {
            return Some(next);
        }
        let Handler::Write(write) = command.spec.handler else { return self.dispatch(command) };
        let bytes = request.consumed();
        if is_batch_full(&self.pending, &self.batch, bytes) {
            return Some(Next::Execute);
        }
        let gets_string = command.spec.op.is_none() && command.spec.fetches(&request);
        if bytes > limits::LARGE_INPUT_BYTES
            && !(waiting || gets_string)
            && let Some(put) = LargePut::parse(&self.input, &request, write)
        {
            consume_write(self, command, bytes, Ok(put.shape));
            self.mark();
            self.batch = put.into_batch(|short| observe::replace_segment(self, short));
            return Some(Next::Execute);
        }
        let result = write(&request, &mut self.batch);
        consume_write(self, command, bytes, result);
        None
    }

    /// Runs the command that the input begins with, unless it is a plain write.
    fn dispatch(&mut self, command: Command) -> Option<Next> {
        let waiting = !self.pending.is_empty();
        match command.spec.handler {
            Handler::Control(Control::Once | Control::Fence) => self.run_on_terms(command),
            Handler::Read(read) if waiting || self.reads_at_leader => self.add_read(command, read),
            Handler::Control(Control::Script) => self.add_script(command),
            Handler::Control(Control::Exec) if self.transaction.is_some() => self.add_exec(command),
            Handler::Control(Control::Multi) if waiting => self.add_multi(command),
            Handler::Local if waiting => self.add_local(command),
            _ if waiting => Some(Next::Execute),
            Handler::Read(read) => match self.read_locally(self.freshness()) {
                Ok(_) => self.output.has_streams().then_some(Next::Stream),
                Err(Fallback::Wait) => Some(Next::Barrier),
                // Only `step` redirects, and the reads before a write share its commit.
                Err(Fallback::Route) if self.frontend.redirects || self.precedes_write() => {
                    self.add_read(command, read)
                }
                Err(Fallback::Route) => Some(Next::Confirm),
            },
            Handler::Listing(parse) => Some(Next::Listing(command, parse)),
            Handler::Local => self.run_local(command),
            Handler::Control(control) => self.control(command, control),
            // Answered by `check`: a container without subcommand has the wrong arity.
            Handler::Container(_) | Handler::Write(_) => None,
        }
    }

    /// Runs the command that the input begins with.
    fn run_local(&mut self, command: Command) -> Option<Next> {
        if self.output.deferred_count() == 0 {
            // A message precedes the reply to a later `PING` or `UNSUBSCRIBE`.
            self.write_notices();
        }
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Some(Next::Read);
        };
        let (began, before) = (Instant::now(), self.output.bytes());
        // As in Redis, the confirmations of subscriptions are pushes, and so are never muted.
        let confirms = matches!(command.spec.role, Role::Subscribe { .. } | Role::Unsubscribe);
        let protocol = self.protocol;
        let mut session = Session {
            frontend: &self.frontend,
            client: &self.client,
            protocol: &mut self.protocol,
        };
        let mut run = |out: &mut Encoder<'_>| session.run(command, &request, out);
        let result = match confirms {
            true => self.output.notify(protocol, run),
            false => run(&mut self.output.encoder(protocol)),
        };
        self.done += request.consumed();
        self.count(command);
        let stats = self.frontend.stats.thread(self.thread);
        let spent = began.elapsed();
        stats.spend(command.index, spent);
        self.took(spent);
        observe::replied_to_segment(self, self.output.bytes().saturating_sub(before));
        self.mode = notices::Mode::of(&self.client, self.protocol);
        match result {
            Ok(Flow::Continue) => None,
            Ok(Flow::Defer(job)) => {
                self.output.defer(protocol, *job);
                None
            }
            Ok(Flow::Reply(replies)) => {
                self.output.set_replies(replies);
                None
            }
            Ok(Flow::Reset) => {
                self.output.resume(b"+RESET\r\n");
                self.discard_transaction();
                self.client.select(0);
                self.auth.reset(&self.frontend, &self.client);
                self.mode.end_pushes(&self.frontend, &self.client);
                None
            }
            Ok(Flow::Dump) => Some(Next::Dump),
            Ok(Flow::Close) => Some(Next::Close),
            Ok(Flow::Sleep(pause)) => Some(Next::Sleep(pause)),
            Err(error) => {
                self.refuse(error);
                None
            }
        }
    }

    /// Counts a call of a command.
    #[inline]
    fn count(&self, command: Command) {
        self.frontend.stats.thread(self.thread).count_call(command.index, self.client.database());
        self.client.last_command.store(command.index, Ordering::Relaxed);
    }

    /// Replies to a request that may not run.
    #[cold]
    fn reject(&mut self, rejected: Rejected, is_exec: bool) {
        let origin = match self.transaction {
            Some(_) => Origin::Transaction,
            None => Origin::TopLevel,
        };
        let error = match rejected {
            Rejected::Error(error) => error,
            Rejected::Denied(denial) => {
                self.auth.log_denial(&self.frontend, &self.client, *denial, origin)
            }
            Rejected::Throttled => OUT_OF_MEMORY,
            Rejected::Hangup => CommandError::fixed("ERR unknown command"),
        };
        if is_exec {
            self.refuse_exec(error);
        } else {
            self.refuse(error);
        }
    }

    /// Refuses the request that the input begins with.
    #[cold]
    fn refuse_behind_unknown(&mut self) -> Option<Next> {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Some(Next::Read);
        };
        self.done += request.consumed();
        if transaction::is_exec(&self.frontend.commands, &request) {
            self.discard_transaction();
        }
        self.refuse(BEHIND_UNKNOWN);
        None
    }

    /// Ends the doubt if the whole pipeline is answered. One that exceeds the socket's buffers has
    /// more input, or is cut within a request.
    #[inline]
    fn end_input(&mut self) -> Next {
        self.doubt.end_unless(|| self.done < self.input.len() || self.socket.has_input());
        Next::Read
    }

    /// Replies with an error, after the pending replies.
    #[cold]
    fn refuse(&mut self, error: CommandError) {
        if let Some(queue) = &mut self.transaction {
            queue.refused = true;
        }
        self.frontend.count_error(self.thread, &self.client, error.text().as_bytes());
        self.doubt.see_error(error.text().as_bytes());
        if self.pending.is_empty() {
            self.output.encoder(self.protocol).error(error.text());
        } else {
            self.pending.push(Pending::Error(error));
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.mode.end_pushes(&self.frontend, &self.client);
        self.frontend.clients.leave(self.client.id);
        // Clients that redirect their invalidations here are told with the next one.
        self.client.mailbox.get().inspect(|it| it.close());
    }
}

/// Whether the input may begin with a large request that is complete.
#[inline]
fn has_large_request(connection: &Connection) -> bool {
    let input = connection.input.get(connection.done..).unwrap_or_default();
    input.len() > limits::LARGE_INPUT_BYTES && connection.decoder.bytes_missing(input) == 0
}

/// Runs the queued transaction, and charges its time to `EXEC`.
async fn run_transaction(connection: &mut Connection) {
    let (began, before) = (Instant::now(), connection.output.bytes());
    connection.execute_transaction().await;
    observe::replied_to_exec(connection, connection.output.bytes().saturating_sub(before));
    let exec = connection.client.last_command.load(Ordering::Relaxed);
    let spent = began.elapsed();
    connection.frontend.stats.thread(connection.thread).spend(exec, spent);
    connection.took(spent);
    connection.mode = notices::Mode::of(&connection.client, connection.protocol);
}

/// Consumes a write of this many bytes, which has joined the batch unless it was invalid.
#[inline]
fn consume_write(
    connection: &mut Connection,
    command: Command,
    bytes: usize,
    result: Result<Shape, CommandError>,
) {
    connection.done += bytes;
    connection.count(command);
    match result {
        Ok(shape) => {
            connection.budget.add_write();
            connection.pending.push(Pending::Reply(command, shape));
        }
        Err(error) => connection.refuse(error),
    }
}

/// Answers `SYNC`, which is a connection's last request.
async fn send_dump(connection: &mut Connection) -> io::Result<()> {
    let mut dump = match dump::begin(&connection.frontend).await {
        Ok(dump) => dump,
        Err(error) => {
            connection.refuse(error);
            return connection.flush().await;
        }
    };
    connection.output.encoder(connection.protocol).raw(dump.head().as_bytes());
    while !connection.client.is_stopped()
        && let Some(part) = dump.next_part().await?
    {
        connection.output.encoder(connection.protocol).raw(&part);
        tokio::time::timeout(dump::CHUNK_TIME_MAX, connection.flush()).await??;
    }
    Ok(())
}

/// The command of a request, if it may have to wait.
#[inline]
fn blocking_command(command: Command, request: &Request<'_>) -> Option<Box<BlockingCommand>> {
    let spec = command.spec;
    let op = spec.op.filter(|_| spec.flags.has(Flags::BLOCKING))?;
    if kv_commands::has_malformed_key(op, request) {
        // It is refused like a command that does not block.
        return None;
    }
    BlockingCommand::parse(op, &request.iter().collect::<Vec<_>>()).map(Box::new)
}

/// The way to run a command that cannot join a batch.
#[inline]
fn outside_batch(
    frontend: &Frontend,
    budget: &mut Budget,
    command: Command,
    request: &Request<'_>,
    is_waiting: bool,
) -> Option<Next> {
    match blocking_command(command, request) {
        Some(_) if is_waiting => Some(Next::Execute),
        Some(blocking) => Some(Next::Block(command, blocking)),
        None => (!budget.admits(frontend, command, request, is_waiting)).then_some(Next::Execute),
    }
}

/// Whether a command may run before this many deferred ones have completed. Only consecutive
/// `PUBLISH` commands do, so that they share a round trip.
const fn joins_deferred(command: Command, deferred: usize) -> bool {
    matches!(command.spec.role, Role::Publish { .. }) && deferred < limits::BATCH_COMMANDS_MAX
}

/// Returns true if the batch must run before it takes a write of this many bytes.
#[inline]
fn is_batch_full(pending: &[Pending], batch: &Batch, bytes: usize) -> bool {
    !pending.is_empty()
        && (pending.len() >= limits::BATCH_COMMANDS_MAX
            || batch.bytes().len() + bytes > limits::BATCH_BYTES_AIM)
}
