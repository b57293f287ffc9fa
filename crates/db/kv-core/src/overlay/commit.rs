//! Turns an overlay into transactions.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Entry, OptimisticCommand, Overlay, Stored};
use crate::batch::Batch;
use crate::command::Command;
use crate::reply::Reply;
use crate::transaction::{Compare, Operand};

/// The transaction of some units that share keys.
#[derive(Debug)]
pub struct Commit {
    /// The units, in order.
    pub units: Vec<usize>,
    /// The keys that they used. Beyond 65,536, absent ones may be left out.
    pub keys: Vec<Bytes>,
    /// One transaction, which succeeds unless there was a conflict. Empty if it has nothing to do.
    pub batch: Batch,
}

impl Commit {
    /// Wraps the transaction in the idempotency key and fencing token of `original`, which ran
    /// alone and gave `reply`. Its own reply is then that one, or the one that was saved for an
    /// earlier attempt.
    pub fn wrap(&mut self, original: Command<'_>, reply: &Reply) {
        let (unwrapped, reply) = (core::mem::take(&mut self.batch), reply.encoded());
        let mut transaction = match unwrapped.each().next() {
            Some((Command::Transaction(transaction), _)) => transaction,
            _ if unwrapped.is_empty() => Box::default(),
            // It does not decode, which its sender reports.
            _ => return self.batch.append(&unwrapped),
        };
        // The reply is saved in the slot of the first key.
        let anchor = Compare::anchor(original.first_key().unwrap_or_default());
        transaction.compares.insert(0, anchor);
        let foreseen = OptimisticCommand::Foreseen { reply: &reply };
        transaction.otherwise = vec![Command::Optimistic(foreseen)];
        let mut wrapped = original;
        *wrapped.unwrapped() = Command::Transaction(transaction);
        self.batch.push(&wrapped);
    }
}

impl Entry {
    /// Holds if a user's key is as it was read.
    pub(super) fn compare(&self) -> Compare<'_> {
        let read = Operand::Version(self.read_version);
        Compare::unchanged(&self.key, self.missing_since.map_or(read, Operand::Missing))
    }

    /// Its key if it is a page, and otherwise nothing.
    pub(super) fn page(&self) -> &[u8] {
        self.anchor.map_or(&[], |_| &self.key)
    }
}

impl Overlay {
    /// The transactions of all units. They may run in any order. Each releases those of its keys
    /// that it finds in `reserved`, and removes them from that set.
    #[must_use]
    pub fn commits(&self, reserved: &mut BTreeSet<Bytes>) -> Vec<Commit> {
        self.encode_commits(reserved).iter().map(|it| it.to_commit()).collect()
    }

    /// The record that a dirty entry stores; `None` if it is removed.
    pub(super) fn stored<'a>(&self, entry: &'a Entry) -> Option<Stored<'a>> {
        entry.record.as_ref().map(|(meta, value)| Stored {
            kind: meta.kind,
            expires_ms: meta.expires_ms,
            counted_from_ms: if entry.is_relative { entry.clock.now_ms() } else { 0 },
            clock: (self.sends_clocks && meta.expires_ms != 0).then_some(entry.clock),
            value,
        })
    }

    pub(super) fn store<'a>(&self, key: &'a [u8], entry: &'a Entry) -> Command<'a> {
        let record = self.stored(entry);
        if let (Some(patched), Some(whole)) = (&entry.patched, record) {
            let parts = patched.parts.iter().map(|it| (it.start as u64, &whole.value[it.clone()]));
            let (length, parts) = (whole.value.len() as u64, parts.collect());
            let record = Some(Box::new(Stored { value: &[], ..whole }));
            return Command::Optimistic(OptimisticCommand::Patch { key, record, length, parts });
        }
        let (page, record) = (entry.page(), record.map(Box::new));
        Command::Optimistic(OptimisticCommand::Store { key, page, record })
    }

    /// For each unit, the first one that it is linked to, directly or not (union-find).
    pub(super) fn roots(&self) -> Vec<usize> {
        let mut parents: Vec<usize> = (0..self.units).collect();
        let find = |parents: &[usize], mut unit: usize| {
            while parents[unit] != unit {
                unit = parents[unit];
            }
            unit
        };
        for (a, b) in &self.links {
            let (a, b) = (find(&parents, *a), find(&parents, *b));
            parents[a.max(b)] = a.min(b);
        }
        (0..self.units).map(|unit| find(&parents, unit)).collect()
    }
}
