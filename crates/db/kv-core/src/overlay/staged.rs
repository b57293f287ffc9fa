//! The commit of a large overlay: one staged transaction, which is encoded as it is uploaded.

use core::iter::from_fn;
use std::borrow::Cow;

use bytes::Bytes;

use super::{Commit, Entry, OptimisticCommand, Overlay};
use crate::batch::Batch;
use crate::command::Command;
use crate::reply::{Reply, TransactionReply};
use crate::staging::{StagingLimits, Tail};
use crate::transaction::{Compare, Operand, Transaction};

/// The size of a piece.
const PIECE: StagingLimits = StagingLimits::DEFAULT;

impl Overlay {
    /// An estimate of its memory.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.stack().map(|it| it.held_bytes + it.size.bytes).sum()
    }

    /// Whether its commit may have to be staged.
    #[must_use]
    pub fn exceeds(&self, limits: &StagingLimits) -> bool {
        let size = self.total_size();
        size.bytes > limits.bytes_max || size.steps > limits.steps_max
    }

    /// The transaction of all units, of which this overlay is the [`Tail`]; `None` if no key was
    /// used. It lists no keys, and releases no reservation.
    #[must_use]
    pub fn commit_head(&self) -> Option<Commit> {
        let done = TransactionReply { succeeded: true, replies: Vec::new() };
        let (reply, mut batch) = (Reply::Transaction(Box::new(done)).encoded(), Batch::new());
        let (key, state) = self.read_keys().next()?;
        batch.push(&Command::Transaction(Box::new(Transaction {
            compares: vec![Compare::unchanged(&key, state)],
            then: Vec::new(),
            otherwise: vec![Command::Optimistic(OptimisticCommand::Foreseen { reply: &reply })],
        })));
        Some(Commit { units: (0..self.units).collect(), keys: Vec::new(), batch })
    }

    /// The [`Commit::keys`] of all units.
    #[must_use]
    pub fn used_keys(&self) -> Vec<Bytes> {
        self.used().map(|it| it.key.clone()).collect()
    }

    fn used(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|it| it.anchor.is_none() && it.unit.is_some())
    }

    /// The keys that the commit compares, each with its state.
    fn read_keys(&self) -> impl Iterator<Item = (Cow<'_, [u8]>, Operand<'_>)> {
        let absent = self.absent.iter().map(|(_, key)| (Cow::Owned(key), Operand::Version(0)));
        self.used().map(|it| (Cow::Borrowed(&it.key[..]), it.compare().with)).chain(absent)
    }

    /// Its own stores and events, without those of its layers.
    pub(super) fn writes(&self) -> impl Iterator<Item = Command<'_>> {
        let stores = self.entries.iter().filter(|it| it.is_dirty).filter_map(|entry| {
            let owner = self.owner(entry);
            owner.unit.map(|_| self.store(&owner.key, entry))
        });
        let earlier = self.superseded.iter().map(|it| self.store(&it.state.key, &it.state));
        earlier.chain(stores).chain(self.events.iter().filter_map(|(at, class, name)| {
            let (Entry { key, unit, .. }, class) = (&self.entries[*at], *class);
            unit.map(|_| Command::Optimistic(OptimisticCommand::Notify { key, class, name }))
        }))
    }
}

impl Tail for Overlay {
    fn pieces(&self) -> Box<dyn Iterator<Item = Batch> + Send + '_> {
        let mut reads = self.read_keys().fuse();
        let mut writes = self.writes().chain(self.layered_writes());
        Box::new(from_fn(move || {
            let (mut piece, mut next, mut bytes) = (Batch::new(), Vec::new(), 0);
            while next.len() < PIECE.chunk_steps
                && bytes < PIECE.chunk_bytes
                && let Some((key, state)) = reads.next()
            {
                bytes += key.len();
                next.push((key, state));
            }
            if !next.is_empty() {
                let compares = next.iter().map(|(key, state)| Compare::unchanged(key, *state));
                piece.push_transaction(&Vec::from_iter(compares), &Batch::new(), &Batch::new());
                return Some(piece);
            }
            while piece.bytes().len() < PIECE.chunk_bytes
                && let Some(write) = writes.next()
            {
                piece.push(&write);
            }
            (!piece.is_empty()).then_some(piece)
        }))
    }
}
