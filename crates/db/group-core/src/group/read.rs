//! Reads that cannot be served by the lease.

use raft::ReadToken;
use stdx::Instant;

use super::Group;
use crate::error::ReadError;
use crate::host::Host;

impl<H: Host> Group<H> {
    /// Confirms reads with one `ReadIndex` round for all of them.
    pub fn read(&mut self, now: Instant, readers: impl IntoIterator<Item = H::Reader>) {
        let waiting: Vec<_> = readers.into_iter().collect();
        if self.raft.readable_now(now) {
            return self.answer_reads(waiting, Ok(()));
        }
        self.last_token += 1;
        match self.raft.read_index(now, ReadToken(self.last_token)) {
            Ok(()) => {
                self.reads.insert(self.last_token, waiting);
            }
            Err(raft::ReadError::NoLeader) => {
                self.answer_reads(waiting, Err(ReadError::NoLeader { leader: None }));
            }
            Err(raft::ReadError::Overloaded { .. }) => {
                self.answer_reads(waiting, Err(ReadError::Overloaded));
            }
        }
    }

    /// The answer to [`Self::read`].
    pub(super) fn finish_read(&mut self, token: ReadToken, result: Result<(), ReadError>) {
        if let Some(waiting) = self.reads.remove(&token.0) {
            self.answer_reads(waiting, result);
        }
    }

    pub(super) fn answer_reads(&mut self, waiting: Vec<H::Reader>, result: Result<(), ReadError>) {
        for reader in waiting {
            self.host.answer_read(reader, result);
        }
    }
}
