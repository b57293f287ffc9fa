//! A [window](super::window) without scripts: one batch of writes, transactions and reads.
//!
//! A read joins the batch if writes are waiting before it, or if its keys may be elsewhere. It then
//! runs where they are: at its position in the log, at the leader, or on the shards that own them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use engine::ReadView;
use kv_commands::{
    Command, Context, Control, Flags, Handler, Read, ReplyWindow, Source, Spec, write_reply,
};
use kv_core::limits::BATCH_COMMANDS_MAX;
use kv_core::pinned::{Handle, parts_of};
use kv_core::{Kind, Reply, ReplyError, Transaction};
use kv_node::api::{Database, Freshness, Pipeline, ReadSet};
use resp::{Decoder, Request};

use super::copies::may_copy_pages;
use super::notices::OwnWrites;
use super::output::Streamed;
use super::reads::Applied;
use super::{Connection, Next, Pending, observe};
use crate::error::{CommandError, FromNode as _};
use crate::flushes::{FlushRecorder, is_flush};
use crate::session::Frontend;
use crate::{databases, limits};

/// Bounds the replies of a batch, which stay in memory until all of it is answered.
#[derive(Debug, Default)]
pub(super) struct Budget {
    /// Reads since the last write.
    reads: usize,
    has_write: bool,
    /// The offset in the input of a write that follows many reads.
    next_write: usize,
    /// The batch has one command, which may need the executor: see [`Self::admits`].
    is_alone: bool,
    /// No write may follow: a read may have to run again to stream its reply, or there are too
    /// many reads for the log.
    is_sealed: bool,
    /// The strings that are written at a large offset, and the sum of their lengths.
    long_strings: (BTreeMap<Vec<u8>, usize>, usize),
    /// Unlike the other fields, it outlives the batch.
    window: ReplyWindow,
}

impl Budget {
    /// Returns false if the batch must run before this command. A command that the router may
    /// refuse because of its keys' groups gets a batch of its own: otherwise later commands of the
    /// pipeline would overtake its second attempt. So do `FLUSHDB` and `SWAPDB`, which may have
    /// to wait for earlier ones, and commands that may be staged.
    #[inline]
    pub(super) fn admits(
        &mut self,
        frontend: &Frontend,
        Command { spec, .. }: Command,
        request: &Request<'_>,
        is_waiting: bool,
    ) -> bool {
        let is_alone = (spec.op.is_some() || spec.keys.last == 2)
            && Pipeline(frontend.handle.database()).may_refuse_cross_slot()
            && spec.spans_slots(request)
            || databases::is_changed_by(spec)
            || request.consumed() > limits::BATCHED_REQUEST_BYTES_MAX
            || spec.keys.last == 2 && may_copy_pages(frontend.handle.database(), spec, request);
        if !is_waiting {
            self.is_alone = is_alone;
            self.long_strings = (BTreeMap::new(), 0);
            self.window.begin();
        }
        let fits = self.add_long_string(spec, request);
        let fits = fits && (!spec.fetches(request) || self.window.admit_write());
        let fits = fits && !(self.is_sealed && spec.flags.has(Flags::WRITE));
        !is_waiting || fits && !(is_alone || self.is_alone)
    }

    /// Counts the string that a write at an offset creates, and returns false if the batch is full.
    /// All records that one log entry writes are in memory together.
    fn add_long_string(&mut self, spec: &Spec, request: &Request<'_>) -> bool {
        let length = spec.offset_written(request);
        let (lengths, bytes) = &mut self.long_strings;
        if length > limits::UNCOUNTED_OFFSET_MAX {
            let counted = lengths.entry(request[1].to_vec()).or_default();
            *bytes += length.saturating_sub(*counted);
            *counted = length.max(*counted);
        }
        *bytes <= limits::CREATED_BYTES_MAX
    }

    /// Counts a write.
    pub(super) const fn add_write(&mut self) {
        (self.reads, self.has_write) = (0, true);
    }

    /// Whether the batch needs a commit, which any other request may share.
    pub(super) const fn is_open(&self) -> bool {
        self.has_write && !self.is_sealed
    }

    /// Returns false if the batch must run before a transaction.
    pub(super) const fn admits_transaction(
        &mut self,
        returns_values: bool,
        is_waiting: bool,
    ) -> bool {
        !returns_values || self.window.admit_write() || !is_waiting
    }
}

/// Whether a read may visit many pages. In the log it would delay all writes of its group.
pub(super) fn may_take_long(
    database: &Database,
    view: Option<&ReadView<'_>>,
    spec: &Spec,
    request: &Request<'_>,
) -> bool {
    let is_bounded = spec.flags.has(Flags::FAST) && spec.op.is_some();
    let is_large = |kind| spec.op.is_some() || kind == Kind::LargeString;
    let paged_kind = |key| match view {
        Some(view) => view.paged_kind(key),
        None => database.reads(Freshness::Any).paged_kind(key),
    };
    !is_bounded && spec.keys_of(request).any(|key| paged_kind(key).is_some_and(is_large))
}

/// The offset of the first request that needs a commit, if only reads and messages precede it.
fn next_write(frontend: &Frontend, input: &[u8]) -> Option<usize> {
    let (mut decoder, mut at) = (Decoder::new(limits::REQUEST), 0);
    for _ in limits::READS_BEHIND_WRITES_MAX..limits::READS_BETWEEN_WRITES_MAX {
        let request = decoder.decode(&input[at..]).ok()?.filter(|it| !it.is_empty())?;
        match frontend.commands.find(&request[0])?.spec.handler {
            Handler::Write(_) | Handler::Control(Control::Multi | Control::Script) => {
                return Some(at);
            }
            Handler::Read(_) | Handler::Local => at += request.consumed(),
            _ => return None,
        }
    }
    None
}

impl Connection {
    /// Whether a request that needs a commit follows the reads that the input begins with.
    pub(super) fn precedes_write(&self) -> bool {
        next_write(&self.frontend, &self.input[self.done..]).is_some()
    }

    /// Adds the read that the input begins with to the batch, unless the batch must run first.
    pub(super) fn add_read(&mut self, command: Command, read: Read) -> Option<Next> {
        let database = self.frontend.handle.database();
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Some(Next::Execute);
        };
        let view = database.complete_view().filter(|_| !self.reads_at_leader);
        // Many reads in a row are cheaper from a view, which takes no space in the log.
        let Budget { reads, has_write, next_write: known, .. } = &mut self.budget;
        if *has_write && *reads == limits::READS_BEHIND_WRITES_MAX {
            *known = self.done + next_write(&self.frontend, &self.input[self.done..]).unwrap_or(0);
        }
        let precedes_write = self.done < *known;
        let reads_max = match view.is_none() && !*has_write {
            true => limits::ROUTED_READS_MAX,
            false if precedes_write => limits::READS_BETWEEN_WRITES_MAX,
            false => limits::READS_BEHIND_WRITES_MAX,
        };
        let is_small = self.budget.reads < reads_max
            && request.len() <= limits::KEYS_BEHIND_WRITES_MAX
            && self.batch.len() < limits::BATCH_COMMANDS_MAX
            && self.batch.bytes().len() + request.consumed() <= kv_core::limits::BATCH_BYTES_MAX;
        let joins = if view.is_none() {
            is_small && self.budget.window.admit() || self.pending.is_empty()
        } else {
            is_small && database.logs_reads()
        };
        let may_take_long = may_take_long(database, view.as_ref(), command.spec, &request);
        if !joins || may_take_long && self.budget.has_write {
            return Some(Next::Execute);
        }
        let (at, bytes) = (self.done, request.consumed());
        let is_long = request.len() - 1 > BATCH_COMMANDS_MAX;
        let reads = read.commands(command.spec, &request);
        drop(view);
        let are_many = self.budget.reads >= limits::READS_BEHIND_WRITES_MAX && !precedes_write;
        self.budget.is_sealed |= are_many || may_take_long;
        match reads {
            Ok(reads) => {
                match &reads[..] {
                    [one] => self.batch.push(one),
                    // Its keys may be in several groups, and must be read at one instant.
                    _ => self.batch.push(&kv_core::Command::Transaction(Box::new(Transaction {
                        then: reads,
                        ..Transaction::default()
                    }))),
                }
                self.pending.push(Pending::Read(command, read, at));
                self.budget.reads =
                    if is_small { self.budget.reads + 1 } else { limits::ROUTED_READS_MAX };
            }
            Err(error) => self.refuse(error),
        }
        self.done += bytes;
        self.count(command);
        // Only a batch of one command can be staged.
        (is_long && !self.pending.is_empty()).then_some(Next::Execute)
    }

    /// Drops the batch of a window that has become a job.
    pub(super) fn discard_batch(&mut self) {
        self.batch.clear();
        self.budget = Budget { window: self.budget.window, ..Budget::default() };
        self.reads_at_leader = false;
    }

    /// Runs the batch and answers its commands.
    pub(super) async fn execute(&mut self) {
        let began = Instant::now();
        let batch = core::mem::take(&mut self.batch);
        let Budget { is_alone, window, .. } = core::mem::take(&mut self.budget);
        self.reads_at_leader = false;
        let own = OwnWrites::begin(&self.frontend, &self.client, self.mode, &batch);
        let has_flush = self.pending.iter().any(flushes);
        let recorder = has_flush.then(|| FlushRecorder::new(&self.frontend, &self.client));
        let outcome = if batch.is_empty() {
            Ok(Vec::new())
        } else if is_alone {
            Box::pin(self.frontend.execute_alone(batch)).await
        } else {
            let database = self.frontend.handle.database();
            let outcome = Pipeline(database).execute(batch, self.frontend.order).await;
            outcome.map_err(CommandError::of_execute)
        };
        self.budget.window = window.after(outcome.as_deref().unwrap_or_default());
        own.end(&self.frontend, &self.client, outcome.as_deref().unwrap_or_default());
        let stats = self.frontend.stats.thread(self.thread);
        let spent = began.elapsed();
        self.took(spent);
        if let Some(mut recorder) = recorder.filter(|_| may_have_flushed(&self.pending, &outcome)) {
            observe::for_each_of_segment(self, |spec, it| recorder.visit(&self.frontend, spec, it));
        }
        if self.pending.iter().any(Pending::is_write) {
            stats.writes.record(spent);
        } else {
            stats.reads.record(spent);
            self.read_time += spent;
        }
        // The commands ran as one batch, so each is charged an equal share of the time.
        let share = spent / u32::try_from(self.pending.len().max(1)).unwrap_or(u32::MAX);
        for command in self.pending.iter().filter_map(Pending::command) {
            stats.spend(command.index, share);
        }
        match outcome {
            Ok(replies) => self.answer(&replies),
            Err(error) => self.answer_failure(&error).await,
        }
    }

    fn answer(&mut self, replies: &[Reply]) {
        let frontend = Arc::clone(&self.frontend);
        let mut decoder = Decoder::new(limits::REQUEST);
        let now_ms = || frontend.handle.database().now_ms();
        let mut context = Context::new(&now_ms).with_accesses(&*frontend);
        let has_handles = replies.iter().any(Handle::is_in);
        let requests = if has_handles { observe::requests_of_segment(self) } else { Vec::new() };
        let (mut replies, mut has_rerun) = (replies.iter(), false);
        let mut window = core::mem::take(&mut self.pending);
        let last_write = window.iter().rposition(Pending::is_write);
        let mut large = observe::LargeReplies::default();
        for (position, pending) in window.drain(..).enumerate() {
            let (mark, mut out) = (self.output.mark(), self.output.encoder(self.protocol));
            match pending {
                Pending::Reply(command, shape) => match replies.next() {
                    Some(reply) if has_handles && Handle::is_in(reply) => {
                        let (bytes, _) = requests.get(position).cloned().unwrap_or_default();
                        self.output.stream(Streamed::pinned(
                            command,
                            bytes,
                            parts_of(reply),
                            false,
                        ));
                    }
                    Some(reply) => write_reply(reply, command.spec.name, shape, &mut out),
                    None => out.error(CommandError::NO_REPLY.text()),
                },
                Pending::Read(command, read, at) => {
                    let parts = replies.next().map_or(&[][..], parts_of);
                    let Ok(Some(request)) = decoder.decode(&self.input[at..]) else {
                        out.error(CommandError::NO_REPLY.text());
                        continue;
                    };
                    let (spec, precedes_write) = (command.spec, Some(position) < last_write);
                    let copy = || Bytes::copy_from_slice(&self.input[at..][..request.consumed()]);
                    // A read must not return an earlier state than one before it that runs again.
                    let result = if has_rerun {
                        Err(CommandError::ANSWER_TOO_LARGE)
                    } else if has_handles && parts.iter().any(Handle::is_in) {
                        self.output.stream(Streamed::pinned(command, copy(), parts, false));
                        continue;
                    } else {
                        read.answer(spec, &request, Source::Replies(parts), &mut context, &mut out)
                    };
                    if result == Err(CommandError::ANSWER_TOO_LARGE) && !precedes_write {
                        has_rerun = true;
                        self.output.stream_again(copy(), parts);
                    } else if let Err(error) = result {
                        out.error(error.text());
                    }
                }
                Pending::Exec(exec) => {
                    let before = self.output.bytes();
                    self.answer_exec(&exec, replies.next());
                    large.add(&frontend, position, self.output.bytes().saturating_sub(before));
                    continue;
                }
                other => {
                    self.answer_locally(&other);
                    continue;
                }
            }
            frontend.count_if_error(self.thread, &self.client, self.output.since(mark));
            self.doubt.see_reply(self.output.since(mark));
            large.add(&frontend, position, self.output.since(mark).len());
        }
        self.pending = window;
        large.record(self);
        frontend.stats.thread(self.thread).add_hits(context.hits);
    }

    /// Answers a batch that failed. Its reads may still succeed from this node's view.
    async fn answer_failure(&mut self, failure: &CommandError) {
        self.doubt.see_error(failure.text().as_bytes());
        let frontend = Arc::clone(&self.frontend);
        let database = frontend.handle.database();
        let has_reads = self.pending.iter().any(|it| matches!(it, Pending::Read(..)));
        let view = match has_reads {
            true => database.reads(Freshness::Linearizable).view(|| ReadSet::Everything).await,
            false => Ok(None),
        };
        let mut decoder = Decoder::new(limits::REQUEST);
        let now_ms = || database.now_ms();
        let mut context = Context::new(&now_ms).with_accesses(&*frontend);
        // A write with an unknown outcome may be in the view, and an earlier read must not see it.
        let last_write = self.pending.iter().rposition(Pending::is_write);
        let last_write = last_write.filter(|_| *failure == CommandError::UNKNOWN);
        // Only a lone read is certain to be the cause of the failure, such as an exceeded limit.
        // A full disk is the cause for every read that was routed together with a write.
        let is_alone = self.pending.len() == 1 && *failure != CommandError::UNKNOWN;
        let is_own = is_alone || failure.is_out_of_space();
        for (position, pending) in core::mem::take(&mut self.pending).into_iter().enumerate() {
            let result = match pending {
                Pending::Read(..) if Some(position) < last_write => Err(CommandError::NO_LEADER),
                Pending::Read(command, read, at) => {
                    match (&view, decoder.decode(&self.input[at..])) {
                        (Ok(Some(view)), Ok(Some(request))) => {
                            let source = Source::Local(&mut Applied(view));
                            let out = &mut self.output.encoder(self.protocol);
                            read.answer(command.spec, &request, source, &mut context, out)
                        }
                        (Err(error), _) => Err(CommandError::of_read(*error)),
                        (Ok(None), _) if !is_own => Err(CommandError::NO_LEADER),
                        _ => Err(failure.clone()),
                    }
                }
                other if self.answer_locally(&other) => Ok(()),
                _ => Err(failure.clone()),
            };
            if let Err(error) = result {
                self.answer_error(&error);
            }
        }
    }
}

#[inline]
const fn flushes(pending: &Pending) -> bool {
    matches!(pending, Pending::Reply(command, _) if is_flush(command.spec))
}

/// Returns false if all flushes of a batch have certainly failed.
fn may_have_flushed(pending: &[Pending], outcome: &Result<Vec<Reply>, CommandError>) -> bool {
    let commands = pending.iter().filter(|it| it.command().is_some());
    let has_failed =
        |reply: &Reply| matches!(reply, Reply::Error(it) if *it != ReplyError::Undecided);
    match outcome {
        Ok(replies) => commands.zip(replies).any(|(it, reply)| flushes(it) && !has_failed(reply)),
        Err(error) => *error == CommandError::UNKNOWN,
    }
}
