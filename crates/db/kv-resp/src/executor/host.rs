//! Runs Redis commands on an overlay, for `redis.call` and for transactions.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use engine::ReadView;
use kv_commands::databases::{number, qualified};
use kv_commands::{
    AccessCounts, Command, Context, Flags, Handler, Hits, Listing, Lookup, Method, Role,
    write_reply,
};
use kv_core::eviction::Pressure;
use kv_core::overlay::{Interrupt, Overlay, PRELOADED_BYTES_MAX, Source};
use kv_core::{Batch, Operand, Reply, ReplyError, SlotSet, TransactionReply};
use kv_node::api::diagnosis::Flush;
use kv_node::api::push::{Cluster, Kind, Message};
use kv_node::api::{Freshness, LocalReads, Staging, WorkingMemory};
use kv_script::Abort;
use resp::{Decoder, Encoder, Request};
use script_core::Listings;
use tokio::runtime::Runtime;

use super::listing::add_writes;
use super::outages::is_staged_key;
use super::timer::{TICK, Timer};
use super::{Caller, large_string};
use crate::commands::check_channel;
use crate::commands::pubsub::query_job;
use crate::connection::{allows, explain, run_job, track};
use crate::denials::Origin;
use crate::error::CommandError;
use crate::eviction::OUT_OF_MEMORY;
use crate::flushes::{FlushRecorder, is_flush};
use crate::query::read;
use crate::session::{Frontend, Session};
use crate::{limits, random};

const NOT_ALLOWED: CommandError =
    CommandError::fixed("ERR This Redis command is not allowed from script");

/// The messages of one round, except for the last, which may be as long as a string.
const PUBLISHED_BYTES_MAX: usize = 32 << 20;

/// A larger overlay counts against the node's memory budget, and waits until it is the only one.
const UNCOUNTED_BYTES_MAX: usize = 64 << 20;

const IN_A_ROUND: &str = "requests run only during a round";

pub(super) type Stop = script_core::Stop<CommandError>;

/// The inner error is an ordinary error reply, after which the work goes on.
pub(super) type Ran = Result<Result<(), CommandError>, Stop>;

/// Blocking access to the database, after the round's read barrier.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) frontend: Arc<Frontend>,
    pub(super) runtime: Rc<Runtime>,
    reads: LocalReads,
    /// The barrier has covered only system records, as the cluster was sharded then.
    was_sharded: bool,
    /// Why the last read failed.
    failure: Option<Stop>,
    /// The receivers of channels at other nodes, which are asked once in a round.
    remote_receivers: BTreeMap<(Kind, Bytes), u64>,
}

impl Node {
    pub(super) fn new(
        frontend: Arc<Frontend>,
        runtime: Rc<Runtime>,
        reads: LocalReads,
        was_sharded: bool,
    ) -> Self {
        Self {
            frontend,
            runtime,
            reads,
            was_sharded,
            failure: None,
            remote_receivers: BTreeMap::new(),
        }
    }

    /// The deliveries that a message would have, at all nodes.
    fn receivers(&mut self, message: &Message) -> u64 {
        let (database, channel) = (self.frontend.handle.database(), &message.channel);
        let remote =
            self.remote_receivers.entry((message.kind, channel.clone())).or_insert_with(|| {
                self.runtime.block_on(database.remote_receivers(message.kind, channel.clone()))
            });
        database.broker().receivers(message) + *remote
    }

    /// A linearizable view of all keys, if this node has one.
    fn complete_view(&self) -> Option<ReadView<'_>> {
        (!self.was_sharded).then(|| self.frontend.handle.database().complete_view())?
    }

    /// A linearizable read, wherever its keys are.
    fn read_anywhere(&self, command: &kv_core::Command<'_>) -> Result<Reply, CommandError> {
        let database = self.frontend.handle.database();
        self.runtime.block_on(read(database, command))
    }

    /// Runs one read of a listing. A scan takes many, so those use this node's replica if it has
    /// all slots.
    fn read_listing(&self, command: &kv_core::Command<'_>, name: &str) -> Result<Reply, Stop> {
        use kv_core::Command::{Scan, Transaction};
        let view =
            matches!(command, Scan { .. } | Transaction(_)).then(|| self.complete_view()).flatten();
        let answer = view.map(|it| it.answer(command)).transpose();
        match answer.map_err(CommandError::storage)?.flatten() {
            Some(Reply::Error(_)) | None => self.read_all(command, name),
            Some(reply) => Ok(reply),
        }
    }

    /// The same under this job's lock of the keyspace, which only a scan passes by itself.
    fn read_listing_locked(
        &mut self,
        command: &kv_core::Command<'_>,
        name: &str,
    ) -> Result<Reply, Stop> {
        match command {
            kv_core::Command::Scan { .. } => self.read_listing(command, name),
            kv_core::Command::Transaction(looks) => {
                let replies = looks.then.iter().map(|look| self.read(look)).collect::<Option<_>>();
                let replies = replies.ok_or_else(|| self.stop(Interrupt::Unavailable))?;
                Ok(Reply::Transaction(Box::new(TransactionReply { succeeded: true, replies })))
            }
            _ => {
                let listing = self.reads.list(self.frontend.handle.database(), command);
                self.runtime.block_on(listing).ok_or(Stop::Conflict)
            }
        }
    }

    /// Reads all groups. Only a reply that is too large is an error of the listing itself.
    fn read_all(&self, command: &kv_core::Command<'_>, name: &str) -> Result<Reply, Stop> {
        let outages = &self.frontend.executor.outages;
        if outages.covers_any() {
            return Err(Stop::Postponed(None));
        }
        let error = match self.read_anywhere(command) {
            Ok(Reply::Error(error)) if error != ReplyError::AnswerTooLarge => {
                CommandError::of_reply(error, name)
            }
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        outages.add(self.frontend.handle.database(), None, &error);
        Err(error.into())
    }

    /// Reads from this node's replica if it has one. The view is not held between reads.
    fn read_nearby(&mut self, command: &kv_core::Command<'_>) -> Result<Reply, CommandError> {
        let database = self.frontend.handle.database();
        let reads = database.reads(Freshness::Any);
        if reads.are_cold() {
            let mut batch = Batch::new();
            batch.push(command);
            self.runtime.block_on(reads.fetch(&batch));
        }
        let at_home = self.complete_view().map(|it| it.answer(command));
        let answer = at_home
            .or_else(|| self.reads.answer_now(database, command))
            .unwrap_or_else(|| self.runtime.block_on(self.reads.answer(database, command)));
        let reply = match answer.map_err(CommandError::storage)? {
            Some(held @ Reply::Error(ReplyError::Held)) if Staging(database).is_active() => {
                // The connection waits for the key, instead of this thread.
                self.failure =
                    Some(Stop::Postponed(command.first_key().map(Bytes::copy_from_slice)));
                held
            }
            Some(Reply::Error(_)) | None => self.read_anywhere(command)?,
            Some(reply) => reply,
        };
        match reply {
            Reply::Error(error) => Err(CommandError::of_reply(error, "eval")),
            reply => Ok(reply),
        }
    }

    fn stop(&mut self, interrupt: Interrupt) -> Stop {
        Stop::Failed(match interrupt {
            Interrupt::Conflict => return Stop::Conflict,
            Interrupt::Unavailable => match self.failure.take() {
                Some(stop) => return stop,
                None => CommandError::NO_REPLY,
            },
            Interrupt::TooLarge => CommandError::fixed(
                "ERR a script or cross-shard command may write 1 GiB, read 2 GiB, use 16 million \
                 keys and pages, and flush or swap 64 times; nothing was written",
            ),
            Interrupt::Unsupported => CommandError::fixed(
                "CROSSSLOT a script or a cross-shard collection command cannot be combined with \
                 lock commands, or under a token with a whole-database command; nothing was written",
            ),
        })
    }
}

impl AccessCounts for Node {
    fn frequency(&self, key: &[u8]) -> Option<u64> {
        let cluster = Cluster(self.frontend.handle.database());
        let is_lfu = cluster.eviction().limit().policy.is_lfu();
        is_lfu.then(|| self.runtime.block_on(cluster.usage(key)).count)
    }

    fn idle_ms(&self, key: &[u8]) -> Option<u64> {
        let cluster = Cluster(self.frontend.handle.database());
        let is_lfu = cluster.eviction().limit().policy.is_lfu();
        (!is_lfu).then(|| self.runtime.block_on(cluster.usage(key)).idle_ms)
    }
}

impl Source for Node {
    fn read(&mut self, command: &kv_core::Command<'_>) -> Option<Reply> {
        let (frontend, key) = (&self.frontend, command.first_key().unwrap_or_default());
        if !self.reads.has_locks()
            && frontend.executor.outages.covers(frontend.handle.database(), key)
        {
            self.failure = Some(Stop::Postponed(Some(Bytes::copy_from_slice(key))));
            return None;
        }
        let error = match self.read_nearby(command) {
            Ok(reply) => return Some(reply),
            Err(error) => error,
        };
        let database = self.frontend.handle.database();
        self.frontend.executor.outages.add(database, Some(key), &error);
        self.failure.get_or_insert_with(|| match is_staged_key(database, &error) {
            true => Stop::Postponed(Some(Bytes::copy_from_slice(key))),
            false => error.into(),
        });
        None
    }
}

/// Reads for a job until it must leave its round.
struct TimedSource<'a>(&'a mut Node, &'a mut Timer);

impl Source for TimedSource<'_> {
    fn read(&mut self, command: &kv_core::Command<'_>) -> Option<Reply> {
        let Self(node, timer) = self;
        if timer.admits_read(Instant::now()) {
            return node.read(command);
        }
        node.failure = Some(Stop::Preempted);
        None
    }
}

/// The state of a round that scripts reach.
pub(super) struct Host {
    /// Present during a round only: it would keep the frontend alive.
    node: Option<Node>,
    pub(super) overlay: Overlay,
    /// Present once the overlay was admitted as a large one.
    pub(super) memory: Option<WorkingMemory>,
    /// The bytes of the large strings that the round's transactions return.
    returned_bytes: usize,
    /// The running job has begun a listing.
    pub(super) has_listed: bool,
    /// Those of the running script or transaction.
    pub(super) listings: Listings,
    caller: Option<Caller>,
    /// The selected database. A script's `SELECT` does not change its caller's.
    database: u8,
    /// Messages that wait for the commit, and the bytes of all messages of the round.
    pub(super) messages: Vec<Message>,
    pub(super) published_bytes: usize,
    /// The flushes and swaps of the running job's scripts.
    pub(super) flushes: Vec<Flush>,
    /// Those of the last read.
    pub(super) hits: Hits,
    /// The running script may not write.
    pub(super) is_read_only: bool,
    /// Why the running script was aborted with [`Abort::Host`].
    pub(super) stop: Option<Stop>,
    pub(super) timer: Timer,
    /// Buffers that the commands of a round reuse. The decoder is between requests.
    batch: Batch,
    decoder: Option<Decoder>,
}

impl Host {
    pub(super) fn new() -> Self {
        Self {
            node: None,
            overlay: Overlay::new(0, 0),
            memory: None,
            returned_bytes: 0,
            has_listed: false,
            listings: Listings::default(),
            caller: None,
            database: 0,
            messages: Vec::new(),
            published_bytes: 0,
            flushes: Vec::new(),
            hits: Hits::default(),
            is_read_only: false,
            stop: None,
            timer: Timer::default(),
            batch: Batch::new(),
            decoder: None,
        }
    }

    pub(super) fn begin(&mut self, node: Node, overlay: Overlay) {
        (self.node, self.overlay) = (Some(node), overlay);
    }

    pub(super) fn end(&mut self) -> Overlay {
        core::mem::replace(self, Self::new()).overlay
    }

    /// Begins a step of a job, which can be rolled back by itself.
    pub(super) fn begin_step(&mut self) {
        self.overlay.save();
        self.timer.begin_script();
    }

    pub(super) fn set_caller(&mut self, caller: &Caller) {
        (self.caller, self.database) = (Some(caller.clone()), caller.database);
    }

    pub(super) fn node(&self) -> &Node {
        self.node.as_ref().expect(IN_A_ROUND)
    }

    fn caller(&self) -> &Caller {
        self.caller.as_ref().expect(IN_A_ROUND)
    }

    pub(super) fn execute(&mut self, command: &kv_core::Command<'_>) -> Result<Reply, Stop> {
        let node = self.node.as_mut().expect(IN_A_ROUND);
        self.listings.note_other_command();
        let reply = self.overlay.execute(&mut TimedSource(node, &mut self.timer), command);
        let string_bytes = reply.as_ref().ok().and_then(large_string::length).unwrap_or(0);
        let bytes = self.overlay.memory_bytes() + self.returned_bytes + string_bytes;
        if bytes > UNCOUNTED_BYTES_MAX {
            let admit =
                || node.runtime.block_on(Staging(node.frontend.handle.database()).admit_overlay());
            self.memory.get_or_insert_with(admit).grow_to(bytes);
        }
        reply.map_err(|interrupt| node.stop(interrupt))
    }

    /// As [`Self::execute`], for a command that may be a transaction which watches missing keys.
    /// Only their groups know whether those have existed in between.
    pub(super) fn execute_watched(
        &mut self,
        command: &mut kv_core::Command<'_>,
    ) -> Result<Reply, Stop> {
        if let kv_core::Command::Transaction(transaction) = command {
            let compares = transaction.compares.iter_mut();
            for compare in compares.filter(|it| matches!(it.with, Operand::Missing(_))) {
                if !self.is_unchanged(compare.key, compare.with)? {
                    // No key has this version.
                    compare.with = Operand::Version(u64::MAX);
                }
            }
        }
        self.execute(command)
    }

    /// Runs the reads of one request. It may name a key many times, so each reply counts.
    fn read_each(&mut self, reads: &[kv_core::Command<'_>]) -> Result<Vec<Reply>, Stop> {
        let (mut replies, mut bytes) = (Vec::<Reply>::with_capacity(reads.len()), 0);
        let mut firsts = HashMap::new();
        for (at, read) in reads.iter().enumerate() {
            // All of them differ in their key only. A repeated reply shares its value.
            let first =
                if reads.len() > 1 { *firsts.entry(read.first_key()).or_insert(at) } else { at };
            let reply = if first == at { self.execute(read)? } else { replies[first].clone() };
            bytes += reply.payload_bytes();
            if bytes > PRELOADED_BYTES_MAX && reads.len() > 1 {
                let text = "ERR one command of a script may read 256 MiB; nothing was written";
                return Err(CommandError::fixed(text).into());
            }
            replies.push(reply);
        }
        Ok(replies)
    }

    pub(super) fn is_unchanged(&mut self, key: &[u8], state: Operand<'_>) -> Result<bool, Stop> {
        let node = self.node.as_mut().expect(IN_A_ROUND);
        self.listings.note_other_command();
        let holds = self.overlay.is_unchanged(node, key, state);
        holds.map_err(|interrupt| node.stop(interrupt))
    }

    /// Moves a reply to `target`, if there is one and the reply is a large string.
    fn move_string(&mut self, reply: &mut Reply, target: Option<&mut BytesMut>) -> bool {
        let Some(target) = target else { return false };
        let Some(encoded) = large_string::take_encoded(reply) else { return false };
        self.returned_bytes += encoded.len();
        *target = encoded;
        true
    }

    /// Runs a request that the caller may run. If `large` is given, a reply that is one large
    /// string replaces that, instead of being copied to `out`.
    pub(super) fn run(
        &mut self,
        command: Command,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
        mut large: Option<&mut BytesMut>,
    ) -> Ran {
        let spec = command.spec;
        Ok(match spec.handler {
            Handler::Write(write) => {
                let mut batch = core::mem::take(&mut self.batch);
                let shape = write(request, &mut batch);
                for (command, _) in batch.each() {
                    let mut reply = self.execute(&command)?;
                    if let Ok(shape) = shape
                        && !self.move_string(&mut reply, large.take())
                    {
                        write_reply(&reply, spec.name, shape, out);
                    }
                }
                batch.clear();
                self.batch = batch;
                shape.map(drop)
            }
            Handler::Read(read) => match read.commands(spec, request) {
                Ok(commands) => {
                    let mut replies = self.read_each(&commands)?;
                    if let [reply] = &mut replies[..]
                        && spec.returns_one_string()
                        && self.move_string(reply, large)
                    {
                        return Ok(Ok(()));
                    }
                    let source = kv_commands::Source::Replies(&replies);
                    // The replies carry the script's own time, which is frozen.
                    let mut context = Context::new(&|| 0).with_accesses(self.node());
                    let answered = read.answer(spec, request, source, &mut context, out);
                    self.hits = context.hits;
                    answered
                }
                Err(error) => Err(error),
            },
            Handler::Listing(parse) => match parse(request) {
                Ok(listing) => self.list(listing, spec.name, out)?,
                Err(error) => Err(error),
            },
            Handler::Local if spec.role == Role::Select => number(&request[1]).map(|database| {
                self.database = database;
                out.ok();
            }),
            Handler::Local if let Role::Publish { is_sharded } = spec.role => {
                self.publish(is_sharded, request, out)?
            }
            Handler::Local if spec.role == Role::QuerySubscribers => {
                let Node { frontend, runtime, .. } = self.node();
                let run =
                    |job| runtime.block_on(run_job(job, frontend, &self.caller().client, out));
                query_job(request).and_then(run)
            }
            Handler::Local if spec.flags.has(Flags::REPEATABLE) => {
                let mut session = Session {
                    frontend: &self.node().frontend,
                    client: &self.caller().client,
                    protocol: &mut out.protocol(),
                };
                session.run(command, request, out).map(drop)
            }
            Handler::Local | Handler::Control(_) | Handler::Container(_) => Err(NOT_ALLOWED),
        })
    }

    /// Runs a script's flush or swap, and notes it for the operator.
    fn flush(&mut self, command: Command, request: &Request<'_>, out: &mut Encoder<'_>) -> Ran {
        let recorder = FlushRecorder::new(&self.node().frontend, &self.caller().client);
        let ran = self.run(command, request, out, None)?;
        self.flushes.extend(
            ran.is_ok().then(|| recorder.describe(self.database, command.spec, request)).flatten(),
        );
        Ok(ran)
    }

    /// Queues a script's message, and replies with the number of its receivers.
    fn publish(&mut self, is_sharded: bool, request: &Request<'_>, out: &mut Encoder<'_>) -> Ran {
        let queued = self.queue_message(is_sharded, request)?;
        if let Some(message) = self.messages.last().filter(|_| queued.is_ok()) {
            out.integer(self.node.as_mut().expect(IN_A_ROUND).receivers(message).cast_signed());
        }
        Ok(queued)
    }

    /// Keeps the message of a `PUBLISH` until the commit.
    pub(super) fn queue_message(&mut self, is_sharded: bool, request: &Request<'_>) -> Ran {
        if let Err(error) = check_channel(&request[1]) {
            return Ok(Err(error));
        }
        if self.published_bytes > PUBLISHED_BYTES_MAX {
            let text =
                "ERR a script may publish 32 MiB before its last message; nothing was written";
            return Err(CommandError::fixed(text).into());
        }
        self.published_bytes += request.consumed() + size_of::<Message>();
        let kind = if is_sharded { Kind::Shard } else { Kind::Channel };
        self.messages.push(Message::new(kind, &request[1], &request[2]));
        Ok(Ok(()))
    }

    /// Ends the listings of a script or transaction, which is in the unit of this number.
    pub(super) fn validate_listings(&mut self, unit: usize) -> Result<(), Stop> {
        let listings = core::mem::take(&mut self.listings);
        listings.validate(&self.overlay, unit, |read| self.node().read_listing(read, "eval"))
    }

    /// Lists the committed keys, with the overlay's changes: see [`Listings`].
    ///
    /// A group that cannot answer stops the work: its error says that nothing was executed.
    fn list(&mut self, listing: Listing, name: &str, out: &mut Encoder<'_>) -> Ran {
        self.has_listed = true;
        let Node { reads, frontend, .. } = self.node();
        let (frontend, is_locked) = (Arc::clone(frontend), reads.has_keyspace_lock());
        if is_locked {
            // The commit checks that the lock still holds, but only if it has a key to compare.
            self.execute(&kv_core::Command::Look { key: b"any key", with_value: false })?;
        } else if reads.has_locks() {
            // The listing would wait for them. The next attempt locks the keyspace.
            return Err(Stop::Conflict);
        } else {
            self.listings.begin();
        }
        self.overlay.depend_on_writes();
        let changes = self.overlay.changes_of(self.database);
        let listing = listing.in_database(changes.origin);
        let mut walk = listing.walk(SlotSet::all(), Method::Any, random::number());
        let (permissions, user) =
            (frontend.handle.admission().permissions(), self.caller().user.clone());
        let is_visible = permissions.listable(user.as_deref(), name);
        let node = self.node.as_mut().expect(IN_A_ROUND);
        loop {
            let Some(read) = walk.next_read() else {
                walk.write(out);
                return Ok(Ok(()));
            };
            let mut reply = match is_locked {
                true => node.read_listing_locked(&read, name)?,
                false => {
                    node.read_listing(&read, name).inspect(|it| self.listings.record(&read, it))?
                }
            };
            add_writes(&changes, &walk, &read, &mut reply);
            drop(read);
            if let Err(error) = walk.feed(&reply, &is_visible) {
                return Ok(Err(error));
            }
        }
    }

    /// A script's request with the keys of the selected database; `None` if it stays as it is.
    fn qualified(&self, request: &[u8]) -> Option<BytesMut> {
        if self.database == 0 {
            return None;
        }
        let mut decoder = Decoder::new(limits::REQUEST);
        qualified(self.database, &self.node().frontend.commands, &decoder.decode(request).ok()??)
    }

    /// The command that a script's request names, if the script may run it.
    fn admit(&self, request: &Request<'_>) -> Result<Command, CommandError> {
        let (frontend, caller) = (&*self.node().frontend, self.caller());
        let command = match frontend.commands.lookup(request) {
            Lookup::Known(command) if command.spec.accepts(request.len()) => command,
            Lookup::Known(_) => {
                let text = "ERR Wrong number of args calling Redis command from script";
                return Err(CommandError::fixed(text));
            }
            Lookup::UnknownCommand | Lookup::UnknownSubcommand(_) => {
                let text = "ERR Unknown Redis command called from script";
                return Err(CommandError::fixed(text));
            }
        };
        crate::error::check_lengths(command.spec, request)?;
        crate::connection::check_level(frontend, command.spec, request)?;
        let user = caller.user.as_deref().ok_or(NOT_ALLOWED)?;
        if !user.is_unrestricted()
            && let Err(denied) = allows(frontend, user, Some(self.database), command, request)
        {
            let (text, reason, object) = explain(user, command, request, denied);
            frontend.note_denial(&caller.client, reason, object, &user.name, Origin::Script);
            return Err(CommandError::generic(format!("ACL failure in script: {text}")));
        }
        let spec = command.spec;
        let writes = spec.flags.has(Flags::WRITE) || matches!(spec.role, Role::Publish { .. });
        if self.is_read_only && writes {
            let text = "ERR Write commands are not allowed from read-only scripts.";
            return Err(CommandError::fixed(text));
        }
        if spec.flags.has(Flags::DENYOOM)
            && self.overlay.awaits_first_write()
            && frontend.eviction().pressure() == Pressure::Refuse
        {
            return Err(OUT_OF_MEMORY);
        }
        frontend.touch(&caller.client, spec, request);
        if frontend.handle.database().broker().has_caches() {
            // The overlay may have read the key already, but the commit checks that it is unchanged.
            track(frontend, &caller.client, spec, request);
        }
        Ok(command)
    }
}

impl kv_script::Host for Host {
    fn call(&mut self, request: &[u8], reply: &mut Encoder<'_>) -> Result<(), Abort> {
        let qualified = self.qualified(request);
        let mut decoder = self.decoder.take().unwrap_or_else(|| Decoder::new(limits::REQUEST));
        let ran = match decoder.decode(qualified.as_deref().unwrap_or(request)) {
            Ok(Some(request)) if !request.is_empty() => {
                let ran = match self.admit(&request) {
                    Ok(command) if is_flush(command.spec) => self.flush(command, &request, reply),
                    Ok(command) => self.run(command, &request, reply, None),
                    Err(error) => Ok(Err(error)),
                };
                self.decoder = Some(decoder);
                ran
            }
            _ => Ok(Err(CommandError::COMMAND_TOO_LARGE)),
        };
        match ran {
            Ok(result) => result.unwrap_or_else(|error| reply.error(error.text())),
            Err(stop) => {
                self.stop = Some(stop);
                return Err(Abort::Host);
            }
        }
        Ok(())
    }

    fn extend_time(&mut self) -> Result<Duration, Abort> {
        let limit = self.node().frontend.executor.time_limit();
        self.stop = Some(match self.timer.tick() {
            // One tick at a time, because the limit may change.
            Some(used) if used < limit => return Ok(TICK),
            Some(_) => Stop::Failed(CommandError::generic(format!(
                "the script exceeded its time limit of {limit:?} of CPU time (script-time-limit); \
                 nothing was written"
            ))),
            None => Stop::Preempted,
        });
        Err(Abort::Host)
    }

    fn allows(&mut self, request: &[u8]) -> Option<bool> {
        let (frontend, mut decoder) = (&*self.node().frontend, Decoder::new(limits::REQUEST));
        let qualified = self.qualified(request);
        let request = decoder.decode(qualified.as_deref().unwrap_or(request)).ok()?;
        let request = request.filter(|it| !it.is_empty())?;
        let Lookup::Known(command) = frontend.commands.lookup(&request) else {
            return None;
        };
        let user = self.caller().user.as_deref();
        if !command.spec.accepts(request.len()) {
            // Its keys and channels cannot be found.
            return user.filter(|it| it.is_unrestricted()).map(|_| true);
        }
        Some(user.is_some_and(|user| {
            allows(frontend, user, Some(self.database), command, &request).is_ok()
        }))
    }
}
