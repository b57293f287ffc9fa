//! Turns an overlay into transactions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Entry, FRAMING_BYTES, OptimisticCommand, Overlay, Stored};
use crate::batch::Batch;
use crate::command::Command;
use crate::reply::Reply;
use crate::transaction::{Compare, Operand, Transaction};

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
}

impl Overlay {
    /// The transactions of all units. They may run in any order. Each releases those of its keys
    /// that it finds in `reserved`, and removes them from that set.
    #[must_use]
    pub fn commits(&self, reserved: &mut BTreeSet<Bytes>) -> Vec<Commit> {
        let (roots, absent) = (self.roots(), Vec::from_iter(self.absent.iter()));
        let mut parts = BTreeMap::<usize, (Vec<usize>, Vec<Bytes>, Transaction<'_>)>::new();
        for (unit, root) in roots.iter().enumerate() {
            parts.entry(*root).or_default().0.push(unit);
        }
        for entry in &self.entries {
            let owner = entry.anchor.map_or(entry, |at| &self.entries[at]);
            let Some(unit) = owner.unit else {
                continue;
            };
            let (_, keys, transaction) = parts.entry(roots[unit]).or_default();
            let key = &owner.key[..];
            if entry.anchor.is_none() {
                keys.push(entry.key.clone());
                transaction.compares.push(entry.compare());
                if reserved.remove(key) {
                    let release = Command::Optimistic(OptimisticCommand::Release { key });
                    transaction.then.push(release);
                }
            }
            if entry.is_dirty {
                transaction.then.push(self.store(key, entry));
            }
        }
        for (unit, key) in &absent {
            parts.entry(roots[*unit]).or_default().2.compares.push(Compare::version(key, 0));
        }
        for (at, class, name) in &self.events {
            let (Entry { key, unit, .. }, class) = (&self.entries[*at], *class);
            if let Some((.., transaction)) = unit.and_then(|it| parts.get_mut(&roots[it])) {
                let notify = OptimisticCommand::Notify { key, class, name };
                transaction.then.push(Command::Optimistic(notify));
            }
        }
        // Only the last unit can have flushed or swapped.
        if let Some((.., transaction)) = roots.last().and_then(|root| parts.get_mut(root)) {
            transaction.then.extend(self.layered_writes());
        }
        let commits = parts.into_values().map(|(units, keys, transaction)| {
            let mut batch = Batch::with_capacity(2 * FRAMING_BYTES * transaction.then.len());
            if !transaction.compares.is_empty() || !transaction.then.is_empty() {
                batch.push(&Command::Transaction(Box::new(transaction)));
            }
            Commit { units, keys, batch }
        });
        commits.collect()
    }

    pub(super) fn store<'a>(&self, key: &'a [u8], entry: &'a Entry) -> Command<'a> {
        let clock = entry.clock;
        let record = entry.record.as_ref().map(|(meta, value)| Stored {
            kind: meta.kind,
            expires_ms: meta.expires_ms,
            counted_from_ms: if entry.is_relative { clock.now_ms() } else { 0 },
            clock: (self.sends_clocks && meta.expires_ms != 0).then_some(clock),
            value,
        });
        if let (Some(patched), Some(whole)) = (&entry.patched, record) {
            let parts = patched.parts.iter().map(|it| (it.start as u64, &whole.value[it.clone()]));
            let (length, parts) = (whole.value.len() as u64, parts.collect());
            let record = Some(Box::new(Stored { value: &[], ..whole }));
            return Command::Optimistic(OptimisticCommand::Patch { key, record, length, parts });
        }
        let page = entry.anchor.map_or(&[][..], |_| &entry.key);
        let record = record.map(Box::new);
        Command::Optimistic(OptimisticCommand::Store { key, page, record })
    }

    /// For each unit, the first one that it is linked to, directly or not (union-find).
    fn roots(&self) -> Vec<usize> {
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
