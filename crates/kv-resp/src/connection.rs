//! One client: read what it sent, run all of it, answer with one write.
//!
//! A pipeline is cut into segments of one kind. Consecutive writes become one batch and one
//! proposal; consecutive reads share one view, with one check of the lease before and one after.
//! Segments run one after the other, so replies keep their order and a read sees the writes
//! before it. A few reads between writes go into the log with them (`mixed`): to run one segment
//! for each would take as many rounds of the disks.
//!
//! An idle connection holds no input buffer. One that doesn't read its replies isn't read from.

mod everywhere;
mod far;
mod lock;
mod mixed;
mod once;
mod pass;
mod push;
mod redirect;
pub(super) mod slots;
mod traffic;
mod transaction;
mod watched;

use core::convert::Infallible;
use core::sync::atomic::Ordering;
use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use engine::ReadView;
use kv_core::{Batch, Reply};
use kv_node::node::{ReadError, Scope};
use listen::{Held, Stream};
use resp::{Decoder, Encoder, Protocol, Request};

use self::mixed::Growth;
use self::pass::{Denial, Pass, admit};
use super::clients::Client;
use super::commands::unknown;
use super::error::CommandError;
use super::limits;
use super::looks::Sight;
use super::session::{Door, Flow, Session};
use super::table::{Command, Control, Handler, Hits, LocalHandler, Lookup, Reading, Shape, Spec};

pub(super) use self::pass::{allows, explain};

/// The reply that a command of the current batch will get.
enum Pending {
    /// From the state machine.
    Reply(Command, Shape),
    /// From the next so many replies of the state machine, by the handler of the read that stands
    /// here in the input.
    Looks {
        command: Command,
        at: usize,
        count: usize,
    },
    /// Known already: the command was refused before it got into the batch.
    Error(CommandError),
}

/// Why processing stopped.
enum Next {
    /// All complete requests are answered.
    Read,
    /// There is a lot of output.
    Flush,
    /// The batch must run before anything else can.
    Execute,
    /// Reads need to wait for the right to read.
    Barrier,
    /// A read looks at the keys of several groups.
    Everywhere,
    /// What was queued must run.
    Transaction,
    /// The versions of some keys must be noted.
    Watch,
    /// A lock is wanted.
    Lock,
    /// This node must find out whether it knows the users.
    Prove,
    /// The client says who it is.
    SignIn(Command),
    /// Users are changed.
    Users(Command),
    /// Slots are moved.
    Slots(Command),
    /// The client asked for a pause.
    Sleep(Duration),
    /// The output is the last.
    Close,
}

/// A client's connection.
pub(super) struct Connection {
    door: Arc<Door>,
    client: Arc<Client>,
    pass: Pass,
    /// Which thread this runs on, and so which counters are its own.
    thread: usize,
    stream: Stream,
    /// What the client takes up here, if there is a limit.
    held: Option<Held>,
    pushes: Option<Arc<kv_node::node::push::PushQueue>>,
    protocol: Protocol,
    decoder: Decoder,
    input: BytesMut,
    /// How much of the input is answered.
    done: usize,
    /// How much the next read asks for.
    read_bytes: usize,
    /// When the last input arrived. One clock reading serves several purposes: at this speed
    /// they are a few percent of the work.
    arrived: Instant,
    output: BytesMut,
    batch: Batch,
    pending: Vec<Pending>,
    /// Reads since the last write of the batch.
    reads_behind: usize,
    /// Bytes of values that the batch will read, about.
    value_bytes: usize,
    /// What the batch's writes may do to values.
    growth: Growth,
    /// What was queued since `MULTI`.
    transaction: Option<transaction::Queue>,
    /// On which terms the open transaction runs.
    terms: once::KeptTerms,
    watched: watched::Watched,
}

impl Connection {
    pub(super) fn new(door: Arc<Door>, client: Arc<Client>, thread: usize, stream: Stream) -> Self {
        let pass = Pass::new(client.caller.lock().clone());
        let guests = door.handle.admission().quotas();
        let held = guests.and_then(|guests| guests.hold(client.peer));
        Self {
            door,
            client,
            pass,
            thread,
            stream,
            held,
            pushes: None,
            protocol: Protocol::default(),
            decoder: Decoder::new(limits::REQUEST),
            input: BytesMut::new(),
            done: 0,
            read_bytes: limits::READ_BYTES,
            arrived: Instant::now(),
            output: BytesMut::new(),
            batch: Batch::new(),
            pending: Vec::new(),
            reads_behind: 0,
            value_bytes: 0,
            growth: Growth::default(),
            transaction: None,
            terms: once::KeptTerms::default(),
            watched: watched::Watched::default(),
        }
    }

    /// Serves until the client leaves, is told to, or breaks the protocol.
    pub(super) async fn run(mut self) -> io::Result<()> {
        let served = self.serve().await;
        self.stream.close().await;
        served
    }

    async fn serve(&mut self) -> io::Result<()> {
        loop {
            match self.process() {
                Next::Read => {
                    self.flush().await?;
                    if self.fill().await? == 0 {
                        return Ok(());
                    }
                }
                Next::Flush => self.flush().await?,
                Next::Execute => self.execute().await,
                Next::Barrier => self.wait_to_read().await,
                Next::Everywhere => self.read_everywhere().await,
                Next::Transaction => {
                    let began = Instant::now();
                    self.execute_transaction().await;
                    let exec = self.client.last_command.load(Ordering::Relaxed);
                    let stats = self.door.stats.thread(self.thread);
                    stats.spend(exec, began.elapsed());
                }
                Next::Watch => self.watch().await,
                Next::Lock => {
                    if !self.take_lock().await? {
                        return Ok(());
                    }
                }
                Next::Prove => self.prove_rights().await,
                Next::SignIn(command) => self.sign_in(command).await,
                Next::Users(command) => self.change_users(command).await,
                Next::Slots(command) => self.change_slots(command).await,
                Next::Sleep(pause) => {
                    self.flush().await?;
                    tokio::time::sleep(pause).await;
                }
                Next::Close => return self.flush().await,
            }
        }
    }

    /// Runs requests until something has to be waited for.
    fn process(&mut self) -> Next {
        if let Some(next) = self.look_at_rights() {
            return next;
        }
        loop {
            if self.output.len() >= limits::OUTPUT_BYTES_MAX {
                return Next::Flush;
            }
            if let Some(next) = self.step() {
                return next;
            }
        }
    }

    /// Runs one request, or several reads.
    fn step(&mut self) -> Option<Next> {
        let waiting = !self.pending.is_empty();
        let request = match self.decoder.decode(&self.input[self.done..]) {
            Ok(Some(request)) => request,
            // Whatever comes next comes after the batch. The decoder will say the same again.
            Ok(None) | Err(_) if waiting => return Some(Next::Execute),
            Ok(None) => return Some(Next::Read),
            Err(error) => {
                Encoder::new(&mut self.output, self.protocol).error(&format!("ERR {error}"));
                return Some(Next::Close);
            }
        };
        if request.is_empty() {
            self.done += request.consumed();
            if let Some(why) = self.decoder.refused() {
                self.refuse(CommandError::too_large(why));
            }
            return None;
        }
        let command = match redirect::admit_here(&self.door, &self.client, &self.pass, &request) {
            Ok(command) => command,
            Err(Rejected::Denied(denial)) => {
                self.done += request.consumed();
                self.deny(*denial);
                return None;
            }
            Err(Rejected::Hangup) if waiting => return Some(Next::Execute),
            Err(Rejected::Hangup) => return Some(Next::Close),
            Err(Rejected::Error(error)) => {
                self.done += request.consumed();
                self.refuse(error);
                return None;
            }
        };
        if self.transaction.is_some() && !transaction::acts_at_once(command.spec) {
            self.queue(command);
            return None;
        }
        match command.spec.handler {
            Handler::Write(write) => {
                let bytes = request.consumed();
                if waiting
                    && (self.pending.len() >= limits::BATCH_COMMANDS_MAX
                        || self.batch.bytes().len() + bytes > limits::BATCH_BYTES_AIM)
                {
                    return Some(Next::Execute);
                }
                let result = if bytes > limits::WRITE_REQUEST_BYTES_MAX {
                    Err(CommandError::COMMAND_TOO_LARGE)
                } else {
                    write(&request, &mut self.batch)
                };
                self.done += bytes;
                self.count(command);
                match result {
                    Ok(shape) => {
                        self.reads_behind = 0;
                        self.growth.note(command.spec, bytes);
                        self.pending.push(Pending::Reply(command, shape));
                    }
                    Err(error) => self.refuse(error),
                }
                None
            }
            Handler::Control(Control::Once | Control::Fence) => self.run_on_terms(command),
            Handler::Read(_) if self.joins_writes() => self.read_behind_writes(command),
            _ if waiting => Some(Next::Execute),
            Handler::Read(_) => self.read_now(),
            Handler::Local(local) => self.run_local(command, local),
            Handler::Control(control) => self.control(command, control),
            // Answered by `check`: a container without subcommand has the wrong arity.
            Handler::Container(_) => None,
        }
    }

    /// Whether a read goes where writes go: behind those that wait, or to another group.
    fn joins_writes(&self) -> bool {
        !self.pending.is_empty() || self.door.handle.database().is_sharded()
    }

    /// Runs the command that the input begins with.
    fn run_local(&mut self, command: Command, local: LocalHandler) -> Option<Next> {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Some(Next::Read);
        };
        let began = Instant::now();
        let before = self.output.len();
        let mut encoder = Encoder::new(&mut self.output, self.protocol);
        let mut session = Session {
            door: &self.door,
            client: &self.client,
            protocol: &mut self.protocol,
        };
        let result = local(&mut session, &request, &mut encoder);
        self.done += request.consumed();
        self.count(command);
        let stats = self.door.stats.thread(self.thread);
        stats.spend(command.index, began.elapsed());
        if command.spec.name == "reset" {
            self.transaction = None;
            self.watched = watched::Watched::default();
            self.forget_caller();
        }
        match result {
            Ok(Flow::Continue) => None,
            Ok(Flow::Close) => Some(Next::Close),
            Ok(Flow::Sleep(pause)) => Some(Next::Sleep(pause)),
            Err(error) => {
                self.output.truncate(before);
                self.refuse(error);
                None
            }
        }
    }

    /// Notes that a command ran.
    #[inline]
    fn count(&self, command: Command) {
        self.door.stats.thread(self.thread).calls[usize::from(command.index)].add(1);
        self.client
            .last_command
            .store(command.index, Ordering::Relaxed);
    }

    /// Answers with an error, behind the replies that are still to come.
    #[cold]
    fn refuse(&mut self, error: CommandError) {
        self.spoil_transaction();
        self.door.stats.thread(self.thread).errors.add(1);
        if self.pending.is_empty() {
            Encoder::new(&mut self.output, self.protocol).error(error.text());
        } else {
            self.pending.push(Pending::Error(error));
        }
    }

    /// Answers reads at once if this node leads and its lease is running.
    fn read_now(&mut self) -> Option<Next> {
        let door = Arc::clone(&self.door);
        let Some(guard) = door.handle.database().try_read() else {
            return self.read_without_lease(&door);
        };
        let (done, written) = (self.done, self.output.len());
        self.run_reads(&Ok(&guard.view()), |_, _| true);
        if guard.confirm() {
            return None;
        }
        // The lease ended on the way: none of it counts.
        self.rewind(done, written);
        Some(Next::Barrier)
    }

    fn read_without_lease(&mut self, door: &Door) -> Option<Next> {
        let Some(bound) = self.tolerance() else {
            return self.read_inherited(door);
        };
        let (done, written) = (self.done, self.output.len());
        let found = door.handle.database().read_within(bound, |view| {
            self.run_reads(&Ok(view), |_, _| true);
            Ok::<(), Infallible>(())
        });
        if found == Ok(Some(())) {
            return None;
        }
        self.rewind(done, written);
        Some(Next::Barrier)
    }

    /// How old the answers to this client's reads may be, if at all.
    fn tolerance(&self) -> Option<Duration> {
        let read_only = self.client.read_only.load(Ordering::Relaxed);
        read_only.then_some(self.door.max_staleness)
    }

    /// Answers reads at once whose answer is settled, if this node was just elected; the next one
    /// has to wait.
    #[cold]
    fn read_inherited(&mut self, door: &Door) -> Option<Next> {
        let Some(guard) = door.handle.database().try_inherited() else {
            return Some(Next::Barrier);
        };
        let (done, written) = (self.done, self.output.len());
        {
            let view = guard.view();
            self.run_reads(&Ok(&view), |spec, request| {
                let keys: Vec<&[u8]> = spec
                    .keys
                    .positions(request.len())
                    .filter_map(|at| request.get(at))
                    .collect();
                // What names no key looks at all of them.
                let scope = if keys.is_empty() {
                    Scope::Prefix(b"")
                } else {
                    Scope::Keys(&keys)
                };
                guard.settles(scope, &view).unwrap_or(false)
            });
        }
        if self.done > done && guard.confirm() {
            return None;
        }
        self.rewind(done, written);
        Some(Next::Barrier)
    }

    /// Forgets answers that don't count: what was asked will be read again.
    fn rewind(&mut self, done: usize, written: usize) {
        self.done = done;
        self.output.truncate(written);
        self.decoder.restart();
    }

    /// Waits for the right to read, and answers all reads that have arrived.
    async fn wait_to_read(&mut self) {
        let door = Arc::clone(&self.door);
        let waited = match self.tolerance() {
            Some(bound) => door.handle.database().wait_for_proof(bound).await,
            None => door.handle.database().read_barrier().await,
        };
        match waited {
            Ok(()) => self.run_reads(&Ok(&door.handle.database().view()), |_, _| true),
            Err(error @ ReadError::Behind) => {
                self.read_at_the_leader(CommandError::of_read(error)).await;
            }
            Err(error) => self.run_reads(&Err(CommandError::of_read(error)), |_, _| true),
        }
    }

    /// Answers the reads that the input begins with and that `may` run, from a view or all with an
    /// error.
    fn run_reads(
        &mut self,
        view: &Result<&ReadView<'_>, CommandError>,
        may: impl Fn(&Spec, &Request<'_>) -> bool,
    ) {
        // Keys may have just gone to another group. In a moment this node knows it, too.
        if view.as_ref().is_ok_and(|view| !view.has_all_slots()) {
            return;
        }
        let stats = self.door.stats.thread(self.thread);
        let mut encoder = Encoder::new(&mut self.output, self.protocol);
        let mut hits = Hits::default();
        let (mut last, mut since) = (None, Instant::now());
        for _ in 0..limits::READS_PER_VIEW_MAX {
            if encoder.len() >= limits::OUTPUT_BYTES_MAX {
                break;
            }
            let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
                break;
            };
            if request.is_empty() {
                self.done += request.consumed();
                if let Some(why) = self.decoder.refused() {
                    encoder.error(CommandError::too_large(why).text());
                    stats.errors.add(1);
                }
                continue;
            }
            let Ok(command) = admit(&self.door, &self.pass, &request) else {
                break;
            };
            let Handler::Read(read) = command.spec.handler else {
                break;
            };
            if !may(command.spec, &request) {
                break;
            }
            let before = encoder.len();
            let result = match view {
                Ok(view) => {
                    let mut reading = Reading {
                        view: Sight::Whole(view),
                        handle: &self.door.handle,
                        user: self.pass.user(),
                        hits,
                    };
                    let result = read(&mut reading, &request, &mut encoder);
                    hits = reading.hits;
                    result
                }
                Err(error) => Err(error.clone()),
            };
            if let Err(error) = result {
                encoder.truncate(before);
                encoder.error(error.text());
                stats.errors.add(1);
            }
            self.done += request.consumed();
            stats.calls[usize::from(command.index)].add(1);
            // One reading of the clock for all that are alike.
            if let Some(other) = last.replace(command.index)
                && other != command.index
            {
                let now = Instant::now();
                stats.spend(other, now - since);
                since = now;
            }
        }
        let Some(index) = last else { return };
        self.client.last_command.store(index, Ordering::Relaxed);
        stats.key_hits.add(hits.hits);
        stats.key_misses.add(hits.misses);
        let now = Instant::now();
        stats.spend(index, now - since);
        stats.reads.record(now - self.arrived);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.door.clients.leave(self.client.id);
    }
}

/// Why a request names no command that can run.
enum Rejected {
    Error(CommandError),
    /// The client may not run it.
    Denied(Box<Denial>),
    /// A browser that was tricked into talking to a database.
    Hangup,
}

/// The command that a request names, if it is known and gets as many arguments as it wants.
#[inline]
fn check(door: &Door, request: &Request<'_>) -> Result<Command, Rejected> {
    match door.commands.lookup(request) {
        Lookup::Known(command) if command.spec.accepts(request.len()) => Ok(command),
        Lookup::Known(command) => Err(Rejected::Error(CommandError::wrong_arity(
            command.spec.name,
        ))),
        Lookup::UnknownCommand if unknown::is_http(&request[0]) => Err(Rejected::Hangup),
        Lookup::UnknownCommand => Err(Rejected::Error(unknown::command(request))),
        Lookup::UnknownSubcommand(container) => {
            Err(Rejected::Error(unknown::subcommand(container, request)))
        }
    }
}

/// What the state machine answered, as a client wants to hear it.
#[inline]
fn write_reply(reply: &Reply, spec: &Spec, shape: Shape, out: &mut Encoder<'_>) {
    match (reply, shape) {
        (Reply::Ok, Shape::Plain) => out.ok(),
        (Reply::Ok, Shape::Flag) => out.integer(1),
        (Reply::Nil, Shape::Plain) => out.null(),
        (Reply::Nil, Shape::Flag) => out.integer(0),
        (Reply::Integer(number), _) => out.integer(*number),
        (Reply::Value(value), _) => out.optional_bulk(value.as_deref()),
        (Reply::Float(text), _) => out.bulk(text),
        (Reply::Version(version), _) => out.integer(i64::try_from(*version).unwrap_or(i64::MAX)),
        (Reply::Error(error), _) => {
            out.error(CommandError::of_reply(*error, spec.name).text());
        }
        // No write is answered with these.
        (Reply::Seen(_) | Reply::Listing(_) | Reply::Transaction(_), _) => {
            out.error("ERR internal error: a reply of another kind");
        }
    }
}
