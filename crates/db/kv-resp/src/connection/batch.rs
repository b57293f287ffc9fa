//! A batch of pipelined writes, and of the reads that run with them.
//!
//! A read joins the batch if writes are waiting before it, or if its keys may be elsewhere. It then
//! runs where they are: at its position in the log, at the leader, or on the shards that own them.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use engine::ReadView;
use kv_commands::{
    Command, Context, Flags, Growth, Placement, Read, ReplyWindow, Source, Spec, returns_value,
    write_reply,
};
use kv_core::collections::{Call, is_whole};
use kv_core::limits::BATCH_COMMANDS_MAX;
use kv_core::{Kind, Reply, ReplyError, Transaction};
use kv_node::api::shards::Order;
use kv_node::api::{Database, Feature, Freshness, Pipeline, ReadSet};
use resp::{Decoder, Request};

use super::notices::OwnWrites;
use super::output::Streamed;
use super::reads::Applied;
use super::reruns::{Reruns, may_pass_writes};
use super::{Connection, Next, Pending, observe};
use crate::error::{CommandError, FromNode as _};
use crate::flushes::{FlushRecorder, is_flush};
use crate::session::Frontend;
use crate::{databases, limits};

/// The most bytes of a reply for one stored byte of a collection.
const FRAMING_FACTOR: usize = 16;

/// Bounds the replies of a batch, which stay in memory until all of it is answered.
#[derive(Debug, Default)]
pub(super) struct Budget {
    /// Reads since the last write.
    reads: usize,
    /// An upper estimate of the bytes of values in the replies.
    value_bytes: usize,
    /// The longest write that replaces a value.
    replaced: usize,
    /// The most that other writes may have added to one value.
    added: usize,
    /// The batch has one command, which may need the executor: see [`Self::admits`].
    is_alone: bool,
    /// The batch before it was such a command, and so may have written a large value.
    follows_alone: bool,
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
    /// pipeline would overtake its second attempt. So do `FLUSHDB` and `SWAPDB`, which may take
    /// several steps, and commands that may be staged.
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
        let fits = spec.growth != Growth::Unbounded || self.add_long_string(spec, request);
        let fits = fits && (!spec.fetches(request) || self.window.admit_write());
        let fits = fits && !(self.is_sealed && spec.flags.has(Flags::WRITE));
        !is_waiting || fits && !(is_alone || self.is_alone)
    }

    /// Counts the string that a write at an offset creates, and returns false if the batch is full.
    /// All records that one log entry writes are in memory together.
    fn add_long_string(&mut self, spec: &Spec, request: &Request<'_>) -> bool {
        let length = spec.offset_written(request);
        let (lengths, bytes) = &mut self.long_strings;
        if length > limits::CREATED_BYTES_MAX / limits::BATCH_COMMANDS_MAX {
            let counted = lengths.entry(request[1].to_vec()).or_default();
            *bytes += length.saturating_sub(*counted);
            *counted = length.max(*counted);
        }
        *bytes <= limits::CREATED_BYTES_MAX
    }

    /// Counts a write whose request has this many bytes.
    pub(super) fn add_write(&mut self, growth: Growth, bytes: usize) {
        self.reads = 0;
        match growth {
            Growth::Replaces => self.replaced = self.replaced.max(bytes),
            Growth::Appends => self.added = self.added.saturating_add(bytes),
            Growth::Unbounded => self.added = usize::MAX,
        }
    }

    /// Counts the values that reads return, and returns false if they exceed the limit.
    fn add_values(&mut self, view: &ReadView<'_>, reads: &[kv_core::Command<'_>]) -> bool {
        let growth = self.replaced.saturating_add(self.added);
        if let [kv_core::Command::Call(call)] = reads {
            let bytes = reply_bytes_max(view, call, growth).unwrap_or(usize::MAX);
            self.value_bytes = self.value_bytes.saturating_add(bytes);
            return self.value_bytes <= limits::VALUE_BYTES_BEHIND_WRITES_MAX;
        }
        let reads = reads.iter().filter(|read| returns_value(read));
        for key in reads.filter_map(kv_core::Command::first_key) {
            // A storage error is reported by the read itself.
            let length = view.get(key).ok().flatten().map_or(0, |it| match it.meta.kind {
                Kind::LargeString => usize::MAX,
                _ => it.value.len(),
            });
            self.value_bytes = self.value_bytes.saturating_add(growth.saturating_add(length));
        }
        self.value_bytes <= limits::VALUE_BYTES_BEHIND_WRITES_MAX
    }
}

/// Whether a command may copy a large collection, as far as this node can tell.
pub(super) fn may_copy_pages(database: &Database, spec: &Spec, request: &Request<'_>) -> bool {
    let has_pages = |view: ReadView<'_>| {
        let source = view.get(&request[1]).ok().flatten();
        source.is_some_and(|it| !is_whole(it.meta.kind, &it.value))
    };
    // Without an operation, only a rename spans slots.
    spec.op.map_or_else(|| spec.spans_slots(request), |op| op.copies_key)
        && database.complete_view().is_none_or(has_pages)
}

/// A bound on the reply of a collection command; `None` if the head of its key does not give one.
fn reply_bytes_max(view: &ReadView<'_>, call: &Call<'_>, growth: usize) -> Option<usize> {
    let ([key], false) = (call.keys(), call.op().is_random || call.reads_unnamed_keys()) else {
        return None;
    };
    let length = match view.get(key).ok()? {
        Some(found) => is_whole(found.meta.kind, &found.value).then_some(found.value.len())?,
        None => 0,
    };
    // Any argument may select every element, and a reply frames them more widely than a record.
    let once = growth.checked_add(length)?.checked_mul(FRAMING_FACTOR)?;
    once.checked_mul(call.args().len())
}

/// Returns true if a routed read may return much of a large value.
fn may_be_streamed(database: &Database, spec: &Spec, request: &Request<'_>) -> bool {
    let reads = database.reads(Freshness::Any);
    let is_bounded = spec.flags.has(Flags::FAST) && spec.op.is_some();
    let is_large = |kind| spec.op.is_some() || kind == Kind::LargeString;
    !is_bounded && spec.keys_of(request).any(|key| reads.paged_kind(key).is_some_and(is_large))
}

/// Whether the read that some requests begin with may take effect after their writes.
fn may_move(frontend: &Frontend, requests: &[u8]) -> bool {
    Pipeline(frontend.handle.database()).may_reorder_keys(frontend.order)
        && may_pass_writes(&frontend.commands, requests)
}

/// Reads are computed at the data once every node knows their opcodes.
pub(super) fn placement(database: &Database, spec: &Spec) -> Placement {
    let feature = match spec.op {
        Some(_) => Feature::Collections,
        None => Feature::ComputedReads,
    };
    if spec.needs_collections() || database.supports(feature) {
        Placement::AtData
    } else {
        Placement::AtCaller
    }
}

impl Connection {
    /// Adds the read that the input begins with to the batch, unless the batch must run first.
    pub(super) fn add_read(&mut self, command: Command, read: Read) -> Option<Next> {
        let database = self.frontend.handle.database();
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Some(Next::Execute);
        };
        let view = database.complete_view().filter(|_| !self.reads_at_leader);
        // Many reads in a row are cheaper from a view, which takes no space in the log.
        let reads_max = match view.is_none() && self.budget.reads == self.pending.len() {
            true => limits::ROUTED_READS_MAX,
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
        // Behind a write it would run in the log, where a large reply stalls its group.
        let may_be_streamed = view.is_none() && may_be_streamed(database, command.spec, &request);
        if !joins || may_be_streamed && self.budget.reads < self.pending.len() {
            return Some(Next::Execute);
        }
        let (at, bytes) = (self.done, request.consumed());
        let is_long = request.len() - 1 > BATCH_COMMANDS_MAX;
        let reads = if is_long && !database.supports(Feature::Level11) {
            Err(CommandError::TOO_MANY_KEYS)
        } else {
            read.commands(command.spec, &request, placement(database, command.spec))
        };
        // In strict order, a read of unknown size cannot run again after a later write. This
        // node's replica may lag, so it does not prove that a collection or a new value is small.
        let may_have_grown = self.budget.follows_alone
            || command.spec.op.is_some() && !command.spec.flags.has(Flags::FAST);
        let is_remote = |key| database.reads(Freshness::Any).is_remote(key);
        let is_unknown = self.frontend.order == Order::Strict
            && (view.is_none() && may_have_grown || command.spec.keys_of(&request).any(is_remote));
        self.budget.is_sealed |=
            self.budget.reads >= limits::READS_BEHIND_WRITES_MAX || may_be_streamed || is_unknown;
        let local = view.zip(reads.as_ref().ok());
        if local.is_some_and(|(view, reads)| !self.budget.add_values(&view, reads)) {
            return Some(Next::Execute);
        }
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

    /// Runs the batch and answers its commands.
    pub(super) async fn execute(&mut self) {
        let began = Instant::now();
        let batch = core::mem::take(&mut self.batch);
        let Budget { is_alone, window, .. } = core::mem::take(&mut self.budget);
        (self.budget.follows_alone, self.reads_at_leader) = (is_alone, false);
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
        let is_write = |pending: &Pending| matches!(pending, Pending::Reply(..));
        if self.pending.iter().any(is_write) {
            stats.writes.record(spent);
        } else {
            stats.reads.record(spent);
            self.read_time += spent;
        }
        // The commands ran as one batch, so each is charged an equal share of the time.
        let share = spent / u32::try_from(self.pending.len().max(1)).unwrap_or(u32::MAX);
        for pending in &self.pending {
            if let Pending::Reply(command, _) | Pending::Read(command, ..) = pending {
                stats.spend(command.index, share);
            }
        }
        match outcome {
            Ok(replies) => self.answer(&replies),
            Err(error) => self.answer_failure(&error).await,
        }
    }

    fn answer(&mut self, replies: &[Reply]) {
        let stats = self.frontend.stats.thread(self.thread);
        let mut decoder = Decoder::new(limits::REQUEST);
        let now_ms = || self.frontend.handle.database().now_ms();
        let mut context = Context::new(&now_ms).with_accesses(&*self.frontend);
        let (mut replies, mut reruns) = (replies.iter(), Reruns::default());
        let last_write = self.pending.iter().rposition(|it| matches!(it, Pending::Reply(..)));
        let mut large = observe::LargeReplies::default();
        for (position, pending) in self.pending.drain(..).enumerate() {
            let (mark, mut out) = (self.output.mark(), self.output.encoder(self.protocol));
            match pending {
                // It was counted when it was refused.
                Pending::Error(error) => {
                    out.error(error.text());
                    continue;
                }
                Pending::Reply(command, shape) => match replies.next() {
                    Some(reply) => write_reply(reply, command.spec.name, shape, &mut out),
                    None => out.error(CommandError::NO_REPLY.text()),
                },
                Pending::Read(command, read, at) => {
                    let source = Source::Replies(replies.next().map_or(&[], parts_of));
                    let Ok(Some(request)) = decoder.decode(&self.input[at..]) else {
                        out.error(CommandError::NO_REPLY.text());
                        continue;
                    };
                    let (spec, precedes_write) = (command.spec, Some(position) < last_write);
                    let result = match reruns.affect(spec, &request, precedes_write) {
                        true => Err(CommandError::ANSWER_TOO_LARGE),
                        false => read.answer(spec, &request, source, &mut context, &mut out),
                    };
                    match result {
                        Ok(()) => {}
                        Err(error)
                            if error == CommandError::ANSWER_TOO_LARGE
                                && (!precedes_write
                                    || may_move(&self.frontend, &self.input[at..self.done])) =>
                        {
                            reruns.add(spec, &request);
                            let bytes = &self.input[at..][..request.consumed()];
                            self.output.stream(Streamed::Read(Bytes::copy_from_slice(bytes)));
                        }
                        Err(error) => out.error(error.text()),
                    }
                }
            }
            self.frontend.count_if_error(self.thread, self.output.since(mark));
            large.add(&self.frontend, position, self.output.since(mark).len());
        }
        large.record(self);
        stats.add_hits(context.hits);
    }

    /// Answers a batch that failed. Its reads may still succeed from this node's view.
    async fn answer_failure(&mut self, failure: &CommandError) {
        let database = self.frontend.handle.database();
        let has_reads = self.pending.iter().any(|it| matches!(it, Pending::Read(..)));
        let view = match has_reads {
            true => database.reads(Freshness::Linearizable).view(|| ReadSet::Everything).await,
            false => Ok(None),
        };
        let mut decoder = Decoder::new(limits::REQUEST);
        let mut out = self.output.encoder(self.protocol);
        let now_ms = || database.now_ms();
        let mut context = Context::new(&now_ms).with_accesses(&*self.frontend);
        // A write with an unknown outcome may be in the view, and an earlier read must not see it.
        let last_write = self
            .pending
            .iter()
            .rposition(|it| matches!(it, Pending::Reply(..)))
            .filter(|_| *failure == CommandError::UNKNOWN);
        // Only a lone read is certain to be the cause of the failure, such as an exceeded limit.
        // A full disk is the cause for every read that was routed together with a write.
        let is_alone = self.pending.len() == 1 && *failure != CommandError::UNKNOWN;
        let is_own = is_alone || failure.is_out_of_space();
        for (position, pending) in self.pending.drain(..).enumerate() {
            let result = match pending {
                Pending::Read(..) if Some(position) < last_write => Err(CommandError::NO_LEADER),
                Pending::Error(error) => {
                    out.error(error.text());
                    continue;
                }
                Pending::Reply(..) => Err(failure.clone()),
                Pending::Read(command, read, at) => {
                    match (&view, decoder.decode(&self.input[at..])) {
                        (Ok(Some(view)), Ok(Some(request))) => {
                            let source = Source::Local(&mut Applied(view));
                            read.answer(command.spec, &request, source, &mut context, &mut out)
                        }
                        (Err(error), _) => Err(CommandError::of_read(*error)),
                        (Ok(None), _) if !is_own => Err(CommandError::NO_LEADER),
                        _ => Err(failure.clone()),
                    }
                }
            };
            if let Err(error) = result {
                out.error(error.text());
                self.frontend.count_error(self.thread, error.text().as_bytes());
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
    let commands = pending.iter().filter(|it| !matches!(it, Pending::Error(_)));
    let has_failed =
        |reply: &Reply| matches!(reply, Reply::Error(it) if *it != ReplyError::Undecided);
    match outcome {
        Ok(replies) => commands.zip(replies).any(|(it, reply)| flushes(it) && !has_failed(reply)),
        Err(error) => *error == CommandError::UNKNOWN,
    }
}

/// The replies for the keys of one read.
fn parts_of(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Transaction(done) => &done.replies,
        reply => core::slice::from_ref(reply),
    }
}
