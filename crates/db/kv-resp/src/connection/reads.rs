//! Reads from this node's own view: under the leader's lease, within a staleness bound, under an
//! inherited lease or a read lease, or after a read barrier.

use core::convert::Infallible;
use core::sync::atomic::Ordering;
use core::time::Duration;
use std::sync::Arc;
use std::time::Instant;

use engine::{KeyHash, ReadView};
use kv_commands::{Command, Context, Flags, Handler, Lookup, Read, Source, Spec};
use kv_core::ClusterTime;
use kv_core::opcode::{Found, Records};
use kv_node::node::{ReadError, Scope};
use kv_node::shards::Order;
use resp::{Decoder, Encoder, Request};

use super::auth::admit;
use super::{Connection, Next};
use crate::error::{CommandError, FromNode as _};
use crate::limits::{self, VIEW_TIME_MAX};
use crate::session::Frontend;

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

impl Connection {
    /// Answers reads at once if this node leads and its lease is running.
    pub(super) fn read_now(&mut self) -> Option<Next> {
        let frontend = Arc::clone(&self.frontend);
        let Some(guard) = frontend.handle.database().try_read() else {
            return self.read_without_lease(&frontend);
        };
        let (done, written) = (self.done, self.output.len());
        self.run_reads(&Ok(&guard.view()), |_, _| true);
        if guard.confirm() {
            return None;
        }
        // The lease expired during the reads: discard their replies.
        self.rewind(done, written);
        Some(Next::Barrier)
    }

    fn read_without_lease(&mut self, frontend: &Frontend) -> Option<Next> {
        let Some(bound) = self.tolerance() else {
            return self.read_inherited(frontend);
        };
        let (done, written) = (self.done, self.output.len());
        let found = frontend.handle.database().read_within(bound, |view| {
            self.run_reads(&Ok(view), |_, _| true);
            Ok::<(), Infallible>(())
        });
        if found == Ok(Some(())) {
            return None;
        }
        self.rewind(done, written);
        Some(Next::Barrier)
    }

    /// The staleness that this client's reads accept, if any.
    pub(super) fn tolerance(&self) -> Option<Duration> {
        let read_only = self.client.read_only.load(Ordering::Relaxed);
        read_only.then_some(self.frontend.max_staleness)
    }

    /// Under an inherited lease or a read lease, answers the leading reads that are safe to serve
    /// locally. The first other read needs a read barrier.
    fn read_inherited(&mut self, frontend: &Frontend) -> Option<Next> {
        let Some(guard) = frontend.handle.database().try_inherited() else {
            return Some(Next::Barrier);
        };
        let (done, written) = (self.done, self.output.len());
        {
            let view = guard.view();
            self.run_reads(&Ok(&view), |spec, request| {
                if guard.settles_everything() {
                    return true;
                }
                let keys: Vec<&[u8]> = spec.keys_of(request).collect();
                let args = || request.iter().collect::<Vec<&[u8]>>();
                !spec.op.is_some_and(|op| (op.reads_unnamed_keys)(&args()))
                    && guard.settles(Scope::Keys(&keys), &view).unwrap_or(false)
            });
        }
        if self.done > done && guard.confirm() {
            return None;
        }
        self.rewind(done, written);
        Some(Next::Barrier)
    }

    /// Answers single-key reads from this node's replicas, as far as their groups have leases here.
    /// The first other read joins the batch.
    pub(super) fn read_sharded(&mut self, command: Command, first: Read) -> Option<Next> {
        let frontend = Arc::clone(&self.frontend);
        let reads = frontend.handle.database().leased_reads();
        let Some(mut reads) = reads.filter(|_| !self.reads_at_leader) else {
            return self.add_read(command, first);
        };
        reads.prefetch(&self.upcoming_keys());
        // Only `step` redirects, and reads that share a check of their lease may overlap.
        let is_single = frontend.redirects || frontend.order == Order::Strict;
        let (done, written, mut is_first) = (self.done, self.output.len(), true);
        self.answer_reads(|spec, read, request, context, encoder| {
            let mut keys = spec.keys_of(request);
            let is_due = core::mem::take(&mut is_first) || !is_single;
            let key = keys.next().filter(|_| is_due && keys.next().is_none())?;
            if spec.spans_slots(request) {
                return None;
            }
            reads.read(key, |view| {
                let source = Source::Local(&mut Applied(view));
                read.answer(spec, request, source, context, encoder)
            })
        });
        if self.done > done && reads.confirm() {
            return None;
        }
        self.rewind(done, written);
        self.add_read(command, first)
    }

    /// Discards unconfirmed replies, so that their requests run again.
    fn rewind(&mut self, done: usize, written: usize) {
        self.done = done;
        self.output.truncate(written);
        self.decoder.restart();
    }

    /// Waits for a read barrier, and answers all reads that have arrived.
    pub(super) async fn wait_to_read(&mut self) {
        let frontend = Arc::clone(&self.frontend);
        let waited = match self.tolerance() {
            Some(bound) => frontend.handle.database().wait_for_proof(bound).await,
            None => frontend.handle.database().read_barrier().await,
        };
        match waited {
            // The barrier also holds for later views.
            Ok(()) => {
                while self.run_reads(&Ok(&frontend.handle.database().view()), |_, _| true) {
                    self.yield_thread().await;
                }
            }
            // This node's disk is full or stalled. Writes are forwarded and succeed, so reads must,
            // too.
            Err(ReadError::Behind) => self.reads_at_leader = true,
            Err(error) => {
                self.run_reads(&Err(CommandError::of_read(error)), |_, _| true);
            }
        }
    }

    /// Answers the leading reads that `may` accepts, from a view or all with its error. Returns true
    /// if the view's time ran out.
    fn run_reads(
        &mut self,
        view: &Result<&ReadView<'_>, CommandError>,
        may: impl Fn(&Spec, &Request<'_>) -> bool,
    ) -> bool {
        // Slots may have just migrated to another group. This node will learn of it shortly.
        if view.as_ref().is_ok_and(|view| !view.has_all_slots()) {
            return false;
        }
        if let Ok(view) = view {
            view.prefetch(self.upcoming_keys().into_iter());
        }
        self.answer_reads(|spec, read, request, context, encoder| {
            may(spec, request).then(|| {
                let source = Source::Local(&mut Applied(view.clone()?));
                read.answer(spec, request, source, context, encoder)
            })
        })
    }

    /// The keys of the reads that the input begins with, unless an earlier call has returned them.
    ///
    /// Decoding these requests twice costs less than waiting for one key's cache misses at a time.
    fn upcoming_keys(&mut self) -> Vec<KeyHash> {
        let (mut at, mut keys) = (self.done, Vec::new());
        if at < self.prefetched || self.input.len() - at < limits::PREFETCH_BYTES_MIN {
            return keys;
        }
        keys.reserve_exact(limits::READS_PER_VIEW_MAX);
        let mut decoder = Decoder::new(limits::REQUEST);
        for _ in 0..limits::READS_PER_VIEW_MAX {
            let request = decoder.decode(&self.input[at..]).ok().flatten();
            let Some(request) = request.filter(|it| !it.is_empty()) else {
                break;
            };
            let spec = match self.frontend.commands.lookup(&request) {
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
        self.prefetched = at;
        keys
    }

    /// Answers the reads that the input begins with, until `answer` declines one. Returns true if
    /// it stops because they take too long.
    fn answer_reads(
        &mut self,
        mut answer: impl FnMut(
            &'static Spec,
            Read,
            &Request<'_>,
            &mut Context<'_>,
            &mut Encoder<'_>,
        ) -> Option<Result<(), CommandError>>,
    ) -> bool {
        // Requests that arrived during a wait have no qualified keys yet.
        let end = match self.database() {
            0 => usize::MAX,
            _ => self.qualified,
        };
        let stats = self.frontend.stats.thread(self.thread);
        let mut encoder = Encoder::new(&mut self.output, self.protocol);
        let now_ms = || self.frontend.handle.database().now_ms();
        let mut context = Context::new(&now_ms);
        let began = Instant::now();
        let (mut last, mut since, mut is_late) = (None, began, false);
        for _ in 0..limits::READS_PER_VIEW_MAX {
            if encoder.len() >= limits::OUTPUT_BYTES_MAX || self.done >= end {
                break;
            }
            let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
                break;
            };
            if request.is_empty() {
                self.done += request.consumed();
                if let Some(why) = self.decoder.refused() {
                    encoder.error(CommandError::generic(why).text());
                    stats.errors.add(1);
                }
                break;
            }
            let Ok(command) = admit(&self.frontend, &self.auth, &request) else {
                break;
            };
            let Handler::Read(read) = command.spec.handler else {
                break;
            };
            // These need `step`, which has seen only the first read.
            let is_special = self.mode.is_tracking || command.spec.flags.has(Flags::BLOCKING);
            let may_wait = last.is_some() && !is_special && !command.spec.flags.has(Flags::FAST);
            is_late = may_wait && began.elapsed() >= VIEW_TIME_MAX;
            if is_late || is_special && last.is_some() {
                break;
            }
            let Some(result) = answer(command.spec, read, &request, &mut context, &mut encoder)
            else {
                break;
            };
            if let Err(error) = result {
                encoder.error(error.text());
                stats.errors.add(1);
            }
            self.done += request.consumed();
            stats.calls[usize::from(command.index)].add(1);
            // Read the clock once per run of the same command.
            if let Some(other) = last.replace(command.index)
                && other != command.index
            {
                let now = Instant::now();
                stats.spend(other, now - since);
                since = now;
            }
        }
        let Some(index) = last else { return false };
        self.client.last_command.store(index, Ordering::Relaxed);
        stats.add_hits(context.hits);
        let now = Instant::now();
        stats.spend(index, now - since);
        stats.reads.record(now - self.arrived);
        self.read_time += now - began;
        self.took(now - began);
        is_late
    }
}
