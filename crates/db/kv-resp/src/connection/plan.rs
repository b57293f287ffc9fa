//! Turns the requests of a transaction into commands of the state machine.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_commands::{Command, Control, Flags, Handler, Listing, Method, Read, Shape, Walk};
use kv_core::once::Fingerprint;
use kv_core::staging::Tail;
use kv_core::{Batch, Reply, ReplyError, SlotSet, hash_slot};
use kv_node::api::shards::is_shareable;
use kv_node::api::{Pipeline, Staging};
use resp::Request;

use super::check::check;
use super::copies::Copies;
use super::long_reads::may_be_long;
use super::queue::{Queue, for_each_in};
use crate::databases::selected_by;
use crate::error::{CommandError, NOT_IN_TRANSACTION};
use crate::random;
use crate::session::Frontend;

/// A transaction as commands of the state machine.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Plan {
    /// One for each queued request.
    pub(super) parts: Vec<Part>,
    /// All commands, or those before the `tail`.
    pub(super) commands: Batch,
    pub(super) tail: Option<QueueTail>,
    /// The number and the bytes of all commands.
    pub(super) count: usize,
    pub(super) bytes: usize,
    pub(super) writes: bool,
    /// It only reads, but runs in the log, which pins its large replies.
    pub(super) is_logged: bool,
    /// It has a read such as `SORT_RO .. BY`, whose keys cannot be pinned.
    pub(super) reads_unnamed_keys: bool,
    /// It must not run under a view: `KEYS` or a long read would block writes, and a command such
    /// as `INFO` takes a view of its own, which deadlocks with a waiting write.
    pub(super) excludes_view: bool,
    /// The database of the next request.
    database: u8,
    /// It contains a script, so the executor must run all of it.
    pub(super) has_script: bool,
    pub(super) copies: Copies,
    /// See [`Copies::include_a_large_one`].
    pub(super) has_large_copy: bool,
    /// Of all commands, if the transaction may have a token.
    pub(super) fingerprint: Fingerprint,
}

/// The requests of a large transaction that are encoded again while they are staged.
#[derive(Clone)]
pub(super) struct QueueTail {
    pub(super) frontend: Arc<Frontend>,
    queue: Arc<Queue>,
    /// Their first segment, and the database of its first request.
    first: usize,
    database: u8,
}

impl Tail for QueueTail {
    fn pieces(&self) -> Box<dyn Iterator<Item = Batch> + Send + '_> {
        let mut plan = Plan { database: self.database, ..Plan::default() };
        Box::new(self.queue.segments[self.first..].iter().map(move |segment| {
            plan.parts.clear();
            plan.add_all(&self.frontend, segment);
            core::mem::take(&mut plan.commands)
        }))
    }
}

pub(super) enum Part {
    /// The next command.
    Write(Command, Shape),
    /// The next N commands.
    Read(Command, Read, usize),
    /// The next command.
    Listing(Command, Listing),
    /// It runs when its reply is written.
    Local(Command),
    /// It has no effect: the transaction ends the watch in any case.
    Unwatch,
    /// Its arguments are invalid. The other commands run, as in Redis.
    Refused(CommandError),
}

impl Plan {
    pub(super) fn of(
        frontend: &Arc<Frontend>,
        database: u8,
        queue: &Arc<Queue>,
        has_terms: bool,
    ) -> Self {
        let limits = Staging(frontend.handle.database()).limits();
        let is_large = queue.bytes > limits.bytes_max || queue.count > limits.steps_max;
        let mut plan = Self { database, parts: Vec::with_capacity(queue.count), ..Self::default() };
        let (mut head, mut has_key) = (Batch::new(), false);
        for (first, segment) in queue.segments.iter().enumerate() {
            // A token's reply is saved in the slot of the first key, so the tail begins after that.
            if has_key && plan.tail.is_none() {
                let (frontend, queue) = (Arc::clone(frontend), Arc::clone(queue));
                plan.tail = Some(QueueTail { frontend, queue, first, database: plan.database });
            }
            plan.add_all(frontend, segment);
            let commands = core::mem::take(&mut plan.commands);
            if has_terms {
                commands.each().for_each(|(it, _)| plan.fingerprint.add(&it));
            }
            plan.count += commands.len();
            plan.bytes += commands.bytes().len();
            has_key = is_large && commands.each().any(|it| it.0.first_key().is_some());
            if first == 0 {
                head = commands;
            } else if plan.tail.is_none() {
                head.append(&commands);
            }
        }
        Self { commands: head, ..plan }
    }

    /// The plan of a small transaction, unless it must run by itself. With a script, its commands
    /// are incomplete.
    pub(super) fn for_window(frontend: &Frontend, requests: &[u8]) -> Option<Self> {
        let mut plan = Self::default();
        plan.add_all(frontend, requests);
        let (database, commands) = (frontend.handle.database(), &plan.commands);
        let limits = Staging(database).limits();
        let fits = commands.len() <= limits.steps_max && commands.bytes().len() <= limits.bytes_max;
        let can_be_split = !Pipeline(database).may_refuse_cross_slot()
            || commands.each().all(|(it, _)| is_shareable(&it));
        let has_effect = plan.has_script || !commands.is_empty();
        (fits && has_effect && can_be_split && plan.copies.is_empty()).then_some(plan)
    }

    /// Whether it only reads little, and from one slot. If it did more, it could have to run again
    /// to stream its replies.
    pub(super) fn is_short_read(&self) -> bool {
        let mut slots = BTreeSet::new();
        for (read, _) in self.commands.each() {
            read.for_each_key(&mut |key| _ = slots.insert(hash_slot(key)));
        }
        slots.len() == 1 && !self.excludes_view && !self.reads_unnamed_keys
    }

    fn add_all(&mut self, frontend: &Frontend, requests: &[u8]) {
        for_each_in(requests, |request| {
            let part = self.add(frontend, request);
            self.parts.push(part.unwrap_or_else(Part::Refused));
        });
    }

    /// Whether it can run again on pins, outside the log, if its replies turn out to be large.
    pub(super) fn can_be_streamed(&self) -> bool {
        !self.reads_unnamed_keys
            && self.parts.iter().all(|part| matches!(part, Part::Read(..) | Part::Listing(..)))
    }

    /// Whether a read-only transaction has a reply that was too large, and cannot be streamed.
    pub(super) fn is_cut(&self, reply: Option<&Reply>) -> bool {
        let too_large = Reply::Error(ReplyError::AnswerTooLarge);
        matches!(reply, Some(Reply::Transaction(done)) if done.replies.contains(&too_large))
            && !self.can_be_streamed()
    }

    /// Whether the executor can run it without tokens, and does so better: in the log, a scan would
    /// delay all writes for as long as `KEYS`, and a large copy until it is done. Only the executor
    /// asks other nodes for accesses.
    pub(super) fn prefers_executor(&self) -> bool {
        let is_scan = |part: &&Part| matches!(part, Part::Listing(_, it) if it.is_scan());
        let scans = self.parts.iter().filter(is_scan).count();
        let asks = |part: &Part| matches!(part, Part::Read(it, ..) if it.spec.flags.has(Flags::READS_ACCESSES));
        self.has_large_copy
            || (self.writes && scans > 0 || self.parts.iter().any(asks))
                && self.tail.is_none()
                && self.commands.each().filter(|it| it.0.first_key().is_none()).count() == scans
    }

    fn add(&mut self, frontend: &Frontend, request: &Request<'_>) -> Result<Part, CommandError> {
        // It was checked when it was queued.
        let command = check(frontend, request).map_err(|_| CommandError::SYNTAX)?;
        Ok(match command.spec.handler {
            Handler::Write(write) => {
                self.writes = true;
                let shape = write(request, &mut self.commands)?;
                if command.spec.keys.last == 2 {
                    self.copies.add(frontend.handle.database(), command.spec, request);
                }
                Part::Write(command, shape)
            }
            Handler::Read(read) => {
                let reads = read.commands(command.spec, request)?;
                reads.iter().for_each(|read| self.commands.push(read));
                self.excludes_view = self.excludes_view
                    || !self.writes
                        && may_be_long(frontend.handle.database(), command.spec, request);
                self.reads_unnamed_keys |= reads.iter().any(kv_core::Command::reads_unnamed_keys);
                Part::Read(command, read, reads.len())
            }
            Handler::Listing(parse) => {
                let listing = parse(request)?.in_database(self.database);
                let walk = walk(&listing, Method::OneRead);
                let read = walk.next_read().ok_or(CommandError::NO_REPLY)?;
                self.commands.push(&read);
                self.excludes_view |= listing.is_keys();
                Part::Listing(command, listing)
            }
            Handler::Local => {
                self.database = selected_by(command.spec, request).unwrap_or(self.database);
                self.excludes_view |= !command.spec.flags.has(Flags::UNDER_VIEW);
                Part::Local(command)
            }
            Handler::Control(Control::Unwatch) => Part::Unwatch,
            Handler::Control(Control::Script) => {
                self.has_script = true;
                return Err(NOT_IN_TRANSACTION);
            }
            Handler::Control(_) | Handler::Container(_) => {
                return Err(NOT_IN_TRANSACTION);
            }
        })
    }
}

pub(super) fn walk(listing: &Listing, method: Method) -> Walk {
    listing.clone().walk(SlotSet::all(), method, random::number())
}
