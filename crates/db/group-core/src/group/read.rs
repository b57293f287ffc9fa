//! Reads that cannot be served by the lease.

use std::collections::BTreeMap;

use raft::ReadToken;
use stdx::Instant;

use super::Group;
use crate::error::ReadError;
use crate::host::Host;

/// The readers of each unanswered `ReadIndex` request, by token.
pub(super) struct PendingReads<H: Host> {
    waiting: BTreeMap<u64, Vec<H::Reader>>,
    last_token: u64,
}

impl<H: Host> PendingReads<H> {
    pub(super) const fn new() -> Self {
        Self { waiting: BTreeMap::new(), last_token: 0 }
    }

    pub(super) fn finish(&mut self, host: &mut H, token: ReadToken, result: Result<(), ReadError>) {
        answer(host, self.waiting.remove(&token.0).unwrap_or_default(), result);
    }

    pub(super) fn fail_all(&mut self, host: &mut H) {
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

fn answer<H: Host>(host: &mut H, waiting: Vec<H::Reader>, result: Result<(), ReadError>) {
    for reader in waiting {
        host.answer_read(reader, result);
    }
}
