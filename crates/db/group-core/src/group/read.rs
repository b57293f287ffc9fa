//! Reads that cannot be served by the lease.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::batch::take_payload_header;
use kv_core::{Command, SystemChange};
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
    /// The host shows the system records as of this committed entry.
    published_through: LogIndex,
    /// The last entry whose changes it could not show in advance.
    last_unknown: LogIndex,
}

impl<H: Host> PendingReads<H> {
    pub(super) const fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            last_token: 0,
            of_system: BTreeSet::new(),
            published_through: LogIndex::ZERO,
            last_unknown: LogIndex::ZERO,
        }
    }

    pub(super) fn finish(&mut self, host: &mut H, token: ReadToken, result: Result<(), ReadError>) {
        self.of_system.remove(&token.0);
        answer(host, self.waiting.remove(&token.0).unwrap_or_default(), result);
    }

    /// Publishes the system records of unapplied entries, and answers the reads that they cover.
    pub(super) fn release_system_reads(&mut self, host: &mut H, raft: &mut Raft) {
        if self.of_system.is_empty() || self.last_unknown > raft.applied() {
            return;
        }
        self.published_through = self.published_through.max(raft.applied());
        while self.published_through < raft.committed()
            && let Some(entry) = raft.cached_entry(self.published_through.next())
        {
            let is_published = system_changes(entry).is_some_and(|changes| {
                changes.is_empty() || host.publish_system_changes(entry.index, &changes)
            });
            if !is_published {
                self.last_unknown = entry.index;
                break;
            }
            self.published_through = entry.index;
        }
        raft::take_confirmed_reads(raft, |token, index| {
            let is_ready = index <= self.published_through && self.of_system.contains(&token.0);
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

/// As [`Group::read`], for readers of the system records alone. They do not wait for an apply task:
/// see [`Host::publish_system_changes`].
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

/// An entry's changes of system records; `None` if only the state machine can tell them.
fn system_changes(entry: &Entry) -> Option<Vec<SystemChange<'_>>> {
    let Payload::Data(payload) = &entry.payload else { return Some(Vec::new()) };
    let (mut commands, mut changes) = (&payload[..], Vec::new());
    take_payload_header(&mut commands).ok()?;
    while !commands.is_empty() {
        match Command::decode(&mut commands).ok()? {
            Command::System(change) => changes.push(*change),
            Command::Restore(_) => return None,
            _ => {}
        }
    }
    Some(changes)
}

fn answer<H: Host>(host: &mut H, waiting: Vec<H::Reader>, result: Result<(), ReadError>) {
    for reader in waiting {
        host.answer_read(reader, result);
    }
}
