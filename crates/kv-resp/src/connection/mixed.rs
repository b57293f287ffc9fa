//! Running a batch of writes, and of reads between them.

use std::time::Instant;

use kv_core::Reply;
use kv_node::node::{Handle, ReadError};
use resp::{Decoder, Encoder, Request};

use super::{Connection, Next, Pending, write_reply};
use crate::error::CommandError;
use crate::limits;
use crate::looks::{Looks, Sight, Way};
use crate::table::{Command, Handler, Hits, Reading, Spec};

/// How long values can be after the writes of a batch, beyond what they were before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    /// The longest write that replaces a value.
    replaced: usize,
    /// All that other writes may have added to one value.
    added: usize,
}

impl Growth {
    /// Notes a write of so many bytes.
    pub(super) fn note(&mut self, spec: &Spec, bytes: usize) {
        match spec.name {
            "set" | "mset" | "incr" | "incrby" | "decr" | "decrby" | "del" | "expire" => {
                self.replaced = self.replaced.max(bytes);
            }
            // They name a place or another key: a short one can make a long value.
            "setrange" | "rename" | "renamenx" => self.added = usize::MAX,
            _ => self.added = self.added.saturating_add(bytes),
        }
    }

    fn bytes_max(self) -> usize {
        self.replaced.saturating_add(self.added)
    }
}

impl Connection {
    /// Puts the read that the input begins with into the batch behind the writes that wait there,
    /// or says that the batch must run first.
    pub(super) fn read_behind_writes(&mut self, command: Command) -> Option<Next> {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Some(Next::Execute);
        };
        // Many reads in a row are cheaper from a view, which takes no place in the log.
        let few = self.reads_behind < limits::READS_BEHIND_WRITES_MAX
            && request.len() <= limits::KEYS_BEHIND_WRITES_MAX
            && self.batch.len() < limits::BATCH_COMMANDS_MAX;
        let is_sharded = self.door.handle.database().is_sharded();
        let goes = if is_sharded {
            // No single view has all keys: the router runs a large read alone.
            few || self.pending.is_empty()
        } else {
            few && self.door.handle.database().logs_reads()
        };
        // Of all keys only those that this node leads are shown.
        let is_own = is_sharded && self.door.shows_leaders;
        let way = Way::of(command.spec).filter(|way| goes && !(is_own && *way == Way::Count));
        let Some(way) = way else {
            return Some(if self.pending.is_empty() {
                Next::Everywhere
            } else {
                Next::Execute
            });
        };
        if request.len() - 1 > kv_core::limits::BATCH_COMMANDS_MAX {
            self.done += request.consumed();
            self.refuse(CommandError::TOO_MANY_KEYS);
            return None;
        }
        if command.spec.sees_values && !is_sharded {
            let growth = self.growth.bytes_max();
            let view = self.door.handle.database().view();
            let keys = command.spec.keys.positions(request.len());
            let values = keys.map(|at| request.get(at).and_then(|key| view.get(key).ok()?));
            let before = values.map(|found| found.map_or(0, |found| found.value.len()));
            self.value_bytes = before.fold(self.value_bytes, |sum, length| {
                sum.saturating_add(length).saturating_add(growth)
            });
            if self.value_bytes > limits::VALUE_BYTES_BEHIND_WRITES_MAX {
                return Some(Next::Execute);
            }
        }
        let count = if is_sharded {
            way.push_whole(command.spec, &request, &mut self.batch)
        } else {
            way.push(command.spec, &request, &mut self.batch)
        };
        self.pending.push(Pending::Looks {
            command,
            at: self.done,
            count,
        });
        self.reads_behind += if few {
            1
        } else {
            limits::READS_BEHIND_WRITES_MAX
        };
        self.done += request.consumed();
        self.count(command);
        None
    }

    /// Runs the batch and answers its commands.
    pub(super) async fn execute(&mut self) {
        let began = Instant::now();
        let batch = core::mem::take(&mut self.batch);
        (self.reads_behind, self.value_bytes) = (0, 0);
        self.growth = Growth::default();
        let outcome = if batch.is_empty() {
            Ok(Vec::new())
        } else {
            self.door
                .handle
                .database()
                .execute_ordered(batch, self.door.order)
                .await
        };
        let stats = self.door.stats.thread(self.thread);
        let spent = began.elapsed();
        stats.writes.record(spent);
        // They ran together: each gets its share.
        let share = spent / u32::try_from(self.pending.len().max(1)).unwrap_or(u32::MAX);
        for pending in &self.pending {
            if let Pending::Reply(command, _) | Pending::Looks { command, .. } = pending {
                stats.spend(command.index, share);
            }
        }
        match outcome {
            Ok(replies) => self.answer(&replies),
            Err(error) => self.answer_failure(&CommandError::of_execute(error)).await,
        }
    }

    fn answer(&mut self, replies: &[Reply]) {
        let stats = self.door.stats.thread(self.thread);
        let mut decoder = Decoder::new(limits::REQUEST);
        let mut encoder = Encoder::new(&mut self.output, self.protocol);
        let mut replies = replies.iter();
        let mut hits = Hits::default();
        for pending in self.pending.drain(..) {
            match pending {
                Pending::Error(error) => encoder.error(error.text()),
                Pending::Reply(command, shape) => match replies.next() {
                    Some(reply) => write_reply(reply, command.spec, shape, &mut encoder),
                    // The node promises one reply per command.
                    None => encoder.error("ERR internal error: a reply is missing"),
                },
                Pending::Looks { command, at, count } => {
                    let found = replies.by_ref().take(count).flat_map(parts_of);
                    if let Ok(Some(request)) = decoder.decode(&self.input[at..]) {
                        answer_read(
                            command.spec,
                            &request,
                            found,
                            (&self.door.handle, &mut hits),
                            &mut encoder,
                        );
                    }
                }
            }
        }
        stats.key_hits.add(hits.hits);
        stats.key_misses.add(hits.misses);
    }

    /// Answers a batch whose writes failed. Its reads may succeed all the same.
    async fn answer_failure(&mut self, failure: &CommandError) {
        let reads = self.pending.iter();
        let has_reads = reads
            .into_iter()
            .any(|pending| matches!(pending, Pending::Looks { .. }));
        let barrier = if self.door.handle.database().is_sharded() {
            Err(ReadError::NoLeader { leader: None })
        } else if has_reads {
            self.door.handle.database().read_barrier().await
        } else {
            Ok(())
        };
        let view = barrier.map(|()| self.door.handle.database().view());
        let stats = self.door.stats.thread(self.thread);
        let mut decoder = Decoder::new(limits::REQUEST);
        let mut encoder = Encoder::new(&mut self.output, self.protocol);
        for pending in self.pending.drain(..) {
            match pending {
                Pending::Error(error) => encoder.error(error.text()),
                Pending::Reply(..) => encoder.error(failure.text()),
                Pending::Looks { command, at, .. } => {
                    match (&view, decoder.decode(&self.input[at..])) {
                        (Ok(view), Ok(Some(request))) => {
                            let reading = Reading {
                                view: Sight::Whole(view),
                                handle: &self.door.handle,
                                user: self.pass.user(),
                                hits: Hits::default(),
                            };
                            run(command.spec, &request, reading, &mut encoder);
                            continue;
                        }
                        (Err(error), _) => encoder.error(CommandError::of_read(*error).text()),
                        (Ok(_), _) => encoder.error(failure.text()),
                    }
                }
            }
            stats.errors.add(1);
        }
    }
}

/// The looks that went together as one.
fn parts_of(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Transaction(done) => &done.replies,
        reply => core::slice::from_ref(reply),
    }
}

/// Answers a read from its looks.
pub(super) fn answer_read<'r>(
    spec: &Spec,
    request: &Request<'_>,
    found: impl Iterator<Item = &'r Reply>,
    (handle, hits): (&Handle, &mut Hits),
    out: &mut Encoder<'_>,
) {
    match Looks::new(spec, request, found) {
        Ok(looks) => {
            let reading = Reading {
                view: Sight::Looks(&looks),
                handle,
                user: None,
                hits: *hits,
            };
            *hits = run(spec, request, reading, out);
        }
        Err(error) => out.error(error.text()),
    }
}

/// Runs a read, and writes its error if it fails.
pub(super) fn run(
    spec: &Spec,
    request: &Request<'_>,
    mut reading: Reading<'_, '_>,
    out: &mut Encoder<'_>,
) -> Hits {
    let Handler::Read(read) = spec.handler else {
        return reading.hits;
    };
    let before = out.len();
    if let Err(error) = read(&mut reading, request, out) {
        out.truncate(before);
        out.error(error.text());
    }
    reading.hits
}
