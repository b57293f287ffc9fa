//! Pipelined reads, whose replies are encoded straight from this node's views.

use core::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use engine::{KeyHash, ReadView};
use kv_commands::{Command, CommandTable, Context, Flags, Handler, Lookup, Read, Source, Spec};
use kv_core::ClusterTime;
use kv_core::opcode::{Found, Records};
use kv_node::api::shards::Order;
use kv_node::api::{Confirmation, Fallback, Freshness, KeyViews, ReadError, ReadSet, ReplyStream};
use resp::{Decoder, Encoder, Request};

use super::Connection;
use super::auth::admit;
use super::long_reads::Timed;
use super::observe::replied;
use super::output::{Mark, Streamed};
use crate::error::{CommandError, FromNode as _};
use crate::limits::{self, VIEW_TIME_MAX};

/// A view of the storage engine, as the command layer reads it.
pub(super) struct Applied<'a, 'v>(pub(super) &'a ReadView<'v>);

impl Records for Applied<'_, '_> {
    type Error = CommandError;

    fn time(&self) -> ClusterTime {
        self.0.time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        let found = self.0.get(key).map_err(CommandError::storage)?;
        Ok(found.map(|found| (found.meta, found.value)))
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        let found = self.0.get_page(key).map_err(CommandError::storage)?;
        Ok(found.map(|found| (found.meta, found.value)))
    }
}

/// The same for the views of several groups.
struct Spread<'a, 'v>(&'a KeyViews<'v>);

impl Records for Spread<'_, '_> {
    type Error = CommandError;

    fn time(&self) -> ClusterTime {
        self.0.time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        let found = self.0.of(key).get(key).map_err(CommandError::storage)?;
        Ok(found.map(|found| (found.meta, found.value)))
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        let found = self.0.of(key).get_page(key).map_err(CommandError::storage)?;
        Ok(found.map(|found| (found.meta, found.value)))
    }
}

/// Why a series of reads has ended.
#[derive(Eq, PartialEq)]
enum Stop {
    /// The next request needs something else.
    Done,
    /// They take too long.
    Late,
    /// The reply to the last one, which is this request, must be streamed.
    Large(Bytes),
}

impl Connection {
    /// The staleness that this client's reads accept.
    pub(super) fn freshness(&self) -> Freshness {
        match self.client.read_only.load(Ordering::Relaxed) {
            true => Freshness::Within(self.frontend.max_staleness),
            false => Freshness::Linearizable,
        }
    }

    /// Answers the leading reads that this node can serve at once, and at least one. Returns true
    /// if it stops because they take too long.
    pub(super) fn read_locally(&mut self, freshness: Freshness) -> Result<bool, Fallback> {
        let frontend = Arc::clone(&self.frontend);
        let mut guard = frontend.handle.database().reads(freshness).guard()?;
        guard.prefetch(&upcoming_keys(
            &frontend.commands,
            &self.input,
            self.done,
            &mut self.prefetched,
        ));
        // Only `step` redirects, which it does by group.
        if frontend.redirects || frontend.order == Order::Strict {
            guard.confine();
        }
        let (done, written) = (self.done, self.output.mark());
        let stop = self.answer_reads(|spec, read, request, context, encoder| {
            let reads = || read_set(spec, request);
            guard.read(reads, |view| {
                let records = &mut Timed::new(Applied(view), spec);
                read.answer(spec, request, Source::Local(records), context, encoder)
            })
        });
        let fallback = guard.fallback();
        if self.done > done && guard.confirm() {
            if let Stop::Large(request) = stop {
                self.output.stream(Streamed::Read(request));
                return Ok(false);
            }
            return Ok(stop == Stop::Late);
        }
        self.discard_reads(done, written);
        Err(fallback)
    }

    /// Answers the leading reads from this node's replicas of any groups, and then has those groups
    /// confirm them. Otherwise they join the next batch.
    pub(super) async fn read_and_confirm(&mut self) {
        let frontend = Arc::clone(&self.frontend);
        let mut series = frontend.handle.database().unconfirmed_reads();
        let (done, written) = (self.done, self.output.mark());
        while let Some(mut reads) = series.take() {
            reads.prefetch(&upcoming_keys(
                &frontend.commands,
                &self.input,
                done,
                &mut self.prefetched,
            ));
            let stop = self.answer_reads(|spec, read, request, context, encoder| {
                reads.read(&read_set(spec, request), |views| {
                    let records = &mut Timed::new(Spread(views), spec);
                    read.answer(spec, request, Source::Local(records), context, encoder)
                })
            });
            match reads.confirm().await {
                Confirmation::Current if self.done > done => {
                    if let Stop::Large(request) = stop {
                        self.output.stream(Streamed::Read(request));
                    }
                    return;
                }
                Confirmation::Repeat(again) => series = Some(again),
                Confirmation::Current | Confirmation::Route => {}
            }
            self.discard_reads(done, written);
        }
        self.reads_at_leader = true;
    }

    /// Discards unconfirmed replies, so that their requests run again.
    fn discard_reads(&mut self, done: usize, written: Mark) {
        self.done = done;
        self.output.rewind(written);
        self.decoder.restart();
    }

    /// Waits for a read barrier, and answers all reads that have arrived.
    pub(super) async fn wait_to_read(&mut self) {
        match self.frontend.handle.database().reads(self.freshness()).wait().await {
            // The barrier also holds for later views.
            Ok(()) => {
                while self.read_locally(Freshness::Any) == Ok(true) {
                    self.yield_thread().await;
                }
            }
            // This node's disk is full or stalled. Writes are forwarded and succeed, so reads must,
            // too.
            Err(ReadError::Behind) => self.reads_at_leader = true,
            Err(error) => {
                self.answer_reads(|_, _, _, _, _| Some(Err(CommandError::of_read(error))));
            }
        }
    }

    /// Answers the reads that the input begins with, until `answer` declines one.
    fn answer_reads(
        &mut self,
        mut answer: impl FnMut(
            &'static Spec,
            Read,
            &Request<'_>,
            &mut Context<'_>,
            &mut Encoder<'_>,
        ) -> Option<Result<(), CommandError>>,
    ) -> Stop {
        let (end, database) = (readable_end(self), self.database());
        let bytes_max = ReplyStream::scaled_bytes_max(self.frontend.handle.database());
        let stats = self.frontend.stats.thread(self.thread);
        let is_single = self.mode.is_tracking || self.output.is_skipping();
        let mut encoder = self.output.encoder(self.protocol);
        let now_ms = || self.frontend.handle.database().now_ms();
        let mut context = Context::new(&now_ms).with_accesses(&*self.frontend);
        let (began, parties) = (Instant::now(), (&*self.frontend, &*self.client, &self.auth));
        let (mut last, mut since, mut stop) = (None, began, Stop::Done);
        for _ in 0..limits::READS_PER_VIEW_MAX {
            let before = encoder.len();
            if before >= limits::OUTPUT_BYTES_MAX || self.done >= end || stop != Stop::Done {
                break;
            }
            let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
                break;
            };
            if request.is_empty() {
                self.done += request.consumed();
                if let Some(why) = self.decoder.refused() {
                    encoder.error(CommandError::generic(why).text());
                    self.frontend.count_error(self.thread, &self.client, b"ERR");
                }
                break;
            }
            let Ok(command) = admit(&self.frontend, &self.auth, Some(database), &request) else {
                break;
            };
            let Handler::Read(read) = command.spec.handler else { break };
            // These need `step`, which has seen only the first read.
            let is_special =
                is_single || command.spec.flags.has(Flags::BLOCKING.with(Flags::READS_ACCESSES));
            let may_wait = last.is_some() && !is_special && !command.spec.flags.has(Flags::FAST);
            if may_wait && began.elapsed() >= VIEW_TIME_MAX {
                stop = Stop::Late;
            }
            if stop == Stop::Late || is_special && last.is_some() {
                break;
            }
            let Some(result) = answer(command.spec, read, &request, &mut context, &mut encoder)
            else {
                break;
            };
            if result == Err(CommandError::ANSWER_TOO_LARGE) || encoder.len() - before > bytes_max {
                encoder.truncate(before);
                let bytes = &self.input[self.done..][..request.consumed()];
                stop = Stop::Large(Bytes::copy_from_slice(bytes));
            } else if let Err(error) = result {
                encoder.error(error.text());
                self.frontend.count_error(self.thread, &self.client, error.text().as_bytes());
            } else {
                self.frontend.count_if_error(self.thread, &self.client, encoder.since(before));
                replied(parties, &self.input[self.done..], encoder.len() - before);
            }
            self.done += request.consumed();
            stats.count_call(command.index, database);
            // Read the clock once per run of the same command.
            if let Some(other) = last.replace(command.index).filter(|it| *it != command.index) {
                let now = Instant::now();
                stats.spend(other, now - since);
                since = now;
            }
        }
        let Some(index) = last else { return stop };
        self.client.last_command.store(index, Ordering::Relaxed);
        stats.add_hits(context.hits);
        let now = Instant::now();
        stats.spend(index, now - since);
        stats.reads.record(now - self.arrived);
        self.read_time += now - began;
        self.took(now - began);
        stop
    }
}

/// The keys of the reads at an offset of the input, unless an earlier call has returned them.
///
/// Decoding these requests twice costs less than waiting for one key's cache misses at a time.
fn upcoming_keys(
    table: &CommandTable,
    input: &[u8],
    mut at: usize,
    prefetched: &mut usize,
) -> Vec<KeyHash> {
    let mut keys = Vec::new();
    if at < *prefetched || input.len() - at < limits::PREFETCH_BYTES_MIN {
        return keys;
    }
    keys.reserve_exact(limits::READS_PER_VIEW_MAX);
    let mut decoder = Decoder::new(limits::REQUEST);
    for _ in 0..limits::READS_PER_VIEW_MAX {
        let request = decoder.decode(&input[at..]).ok().flatten();
        let Some(request) = request.filter(|it| !it.is_empty()) else {
            break;
        };
        let spec = match table.lookup(&request) {
            Lookup::Known(Command { spec, .. }) if spec.accepts(request.len()) => spec,
            _ => break,
        };
        let room = limits::READS_PER_VIEW_MAX - keys.len();
        if room == 0 || !matches!(spec.handler, Handler::Read(_)) {
            break;
        }
        keys.extend(spec.keys_of(&request).take(room).map(KeyHash::of));
        at += request.consumed();
    }
    *prefetched = at;
    keys
}

/// The offset in the input up to which reads can run now.
fn readable_end(connection: &Connection) -> usize {
    // Requests that arrived during a wait have no qualified keys yet.
    let mut end = match connection.database() {
        0 => usize::MAX,
        _ => connection.qualified,
    };
    if connection.frontend.handle.database().reads(Freshness::Any).are_cold() {
        // The records of later reads are not fetched yet.
        end = end.min(connection.prefetched.max(connection.done + 1));
    }
    end
}

#[inline]
fn read_set<'a>(spec: &Spec, request: &Request<'a>) -> ReadSet<'a> {
    let args = || request.iter().collect::<Vec<_>>();
    // The first test spares most commands the allocation of the second.
    if spec.spans_slots(request) && spec.op.is_some_and(|op| (op.reads_unnamed_keys)(&args())) {
        return ReadSet::Everything;
    }
    spec.keys_of(request).collect()
}
