//! Admission of an overlay's commits on a full disk.
//!
//! A commit stores records, not commands, so its leader cannot tell a pop from a push. As in Redis under
//! `maxmemory`, the first write of a request decides: a script that begins by taking a job may
//! also record that it did. Unlike in Redis, a write that changes nothing does not count.

use std::collections::BTreeMap;

use super::{OptimisticCommand, Overlay};
use crate::batch::Batch;
use crate::command::Command;
use crate::slot::hash_slot;
use crate::transaction::{Compare, Operand, Relation, Transaction};

/// A transaction that compares a key with this version may store records on a full disk. No key
/// reaches it, so to every release the comparison simply holds.
const WAIVER: Operand<'static> = Operand::Version(u64::MAX - 1);

impl Overlay {
    /// Begins a further request of the running unit, such as a script. If it `allows_oom`, none of
    /// its writes counts as adding data.
    pub const fn begin_request(&mut self, allows_oom: bool) {
        self.awaits_first_write = !allows_oom;
    }

    /// Whether the running request is refused if its next write adds data while space is short.
    #[must_use]
    pub const fn awaits_first_write(&self) -> bool {
        self.awaits_first_write
    }

    /// Returns true if none of these units has a request whose first write added data.
    #[must_use]
    pub fn adds_nothing(&self, units: &[usize]) -> bool {
        !units.iter().any(|unit| self.adding_units.binary_search(unit).is_ok())
    }

    /// Records that a command has changed a record.
    pub(super) fn wrote(&mut self, command: &Command<'_>) {
        if core::mem::take(&mut self.awaits_first_write) && !command.adds_nothing() {
            self.adding_units.push(self.units.saturating_sub(1));
        }
    }

    /// The batch of a [`super::Commit`], in a form that a leader admits on a full disk.
    #[must_use]
    pub fn waive_space(commit: &Batch) -> Batch {
        let mut waived = Batch::new();
        for (mut command, _) in commit.each() {
            if let Command::Transaction(transaction) = command.unwrapped() {
                // One for each slot, so that each group's part of the transaction has one.
                let keys = transaction.then.iter().filter_map(Command::first_key);
                let keys: BTreeMap<_, _> = keys.map(|key| (hash_slot(key), key)).collect();
                let waiver = |key| Compare { key, relation: Relation::NotEqual, with: WAIVER };
                transaction.compares.extend(keys.into_values().map(waiver));
            }
            waived.push(&command);
        }
        waived
    }
}

impl Transaction<'_> {
    /// See [`Command::adds_nothing`]. A waiver covers only what no client can send.
    pub(crate) fn adds_nothing(&self) -> bool {
        let is_waived = self.compares.iter().any(|it| it.with == WAIVER);
        self.commands().all(|command| match command {
            Command::Optimistic(
                OptimisticCommand::Store { .. }
                | OptimisticCommand::Patch { .. }
                | OptimisticCommand::Edit { .. },
            ) if is_waived => true,
            other => other.adds_nothing(),
        })
    }
}
