//! Reads that cannot be served by the lease.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::Command;
use kv_core::batch::take_payload_header;
use raft::{Entry, Payload, Raft, ReadToken};
use stdx::{Instant, LogIndex};

use super::Group;
use crate::error::ReadError;
use crate::host::Host;

/// The readers of each unanswered `ReadIndex` request, by token.
pub(super) struct PendingReads<H: Host> {
    waiting: BTreeMap<u64, Vec<H::Reader>>,
    last_token: u64,
    /// The tokens whose readers need only the system records.
    of_system: BTreeSet<u64>,
    /// No unapplied entry up to this committed one changes system records.
    unchanged_through: LogIndex,
    /// The last entry that was found to change them.
    last_change: LogIndex,
}

impl<H: Host> PendingReads<H> {
    pub(super) const fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            last_token: 0,
            of_system: BTreeSet::new(),
            unchanged_through: LogIndex::ZERO,
            last_change: LogIndex::ZERO,
        }
    }

    pub(super) fn finish(&mut self, host: &mut H, token: ReadToken, result: Result<(), ReadError>) {
        self.of_system.remove(&token.0);
        answer(host, self.waiting.remove(&token.0).unwrap_or_default(), result);
    }

    /// Answers the confirmed reads of system records that no unapplied entry affects.
    pub(super) fn release_system_reads(&mut self, host: &mut H, raft: &mut Raft) {
        if self.of_system.is_empty() || self.last_change > raft.applied() {
            return;
        }
        self.unchanged_through = self.unchanged_through.max(raft.applied());
        while self.unchanged_through < raft.committed()
            && let Some(entry) = raft.cached_entry(self.unchanged_through.next())
        {
            if may_change_system(entry) {
                self.last_change = entry.index;
                break;
            }
            self.unchanged_through = entry.index;
        }
        raft::take_confirmed_reads(raft, |token, index| {
            let is_ready = index <= self.unchanged_through && self.of_system.contains(&token.0);
            if is_ready {
                self.finish(host, token, Ok(()));
            }
            is_ready
        });
    }

    pub(super) fn fail_all(&mut self, host: &mut H) {
        self.of_system.clear();
        for waiting in core::mem::take(&mut self.waiting).into_values() {
            answer(host, waiting, Err(ReadError::ShuttingDown));
        }
    }
}

impl<H: Host> Group<H> {
    /// Confirms reads with one `ReadIndex` round for all of them.
    pub fn read(&mut self, now: Instant, readers: impl IntoIterator<Item = H::Reader>) {
        let waiting: Vec<_> = readers.into_iter().collect();
        if self.raft.readable_now(now) {
            return answer(&mut self.host, waiting, Ok(()));
        }
        self.reads.last_token += 1;
        match self.raft.read_index(now, ReadToken(self.reads.last_token)) {
            Ok(()) => {
                self.reads.waiting.insert(self.reads.last_token, waiting);
            }
            Err(raft::ReadError::NoLeader) => {
                answer(&mut self.host, waiting, Err(ReadError::NoLeader { leader: None }));
            }
            Err(raft::ReadError::Overloaded { .. }) => {
                answer(&mut self.host, waiting, Err(ReadError::Overloaded));
            }
        }
    }
}

/// As [`Group::read`], for readers of the system records alone. They wait for an apply task only if
/// an unapplied entry may change those. Internal.
pub fn read_system<H: Host>(
    group: &mut Group<H>,
    now: Instant,
    readers: impl IntoIterator<Item = H::Reader>,
) {
    let token = group.reads.last_token + 1;
    group.read(now, readers);
    if group.reads.waiting.contains_key(&token) {
        group.reads.of_system.insert(token);
    }
}

fn may_change_system(entry: &Entry) -> bool {
    let Payload::Data(payload) = &entry.payload else { return false };
    let mut commands = &payload[..];
    let mut may_change = take_payload_header(&mut commands).is_err();
    while !may_change && !commands.is_empty() {
        let command = Command::decode(&mut commands);
        may_change = matches!(command, Ok(Command::System(_) | Command::Restore(_)) | Err(_));
    }
    may_change
}

fn answer<H: Host>(host: &mut H, waiting: Vec<H::Reader>, result: Result<(), ReadError>) {
    for reader in waiting {
        host.answer_read(reader, result);
    }
}
