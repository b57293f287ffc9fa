//! The properties of a command that routing, leases and admission depend on.
//!
//! Those of a data command follow from its [`crate::opcode::Description`]; a composite command has
//! those of its parts.

use crate::command::{Changes, Command};
use crate::opcode::{Description, Effect, Keys};
use crate::restore::RestoreStep;
use crate::shards::{PartStep, ShiftStep, StagedStep};
use crate::system::{COPY, RESTORES, SCRIPTS, SHARDS, STANDBYS};
use crate::types::databases::DatabaseCommand;

impl<'a> Command<'a> {
    /// The first key that the command names.
    #[inline]
    #[must_use]
    pub fn first_key(&self) -> Option<&'a [u8]> {
        match self {
            Self::Put(put) => Some(put.key),
            other => other.first_key_of_other(),
        }
    }

    fn first_key_of_other(&self) -> Option<&'a [u8]> {
        match self {
            Self::Transaction(transaction) => transaction.first_key(),
            Self::Once(once) => once.command.first_key(),
            Self::Fenced(fenced) => fenced.command.first_key(),
            other => other.keys().first(),
        }
    }

    /// Calls back for every key that the command names, some perhaps more than once.
    pub fn for_each_key(&self, see: &mut dyn FnMut(&'a [u8])) {
        match self {
            Self::Transaction(transaction) => {
                let compares = transaction.compares.iter();
                compares.for_each(|compare| see(compare.key));
                let commands = transaction.commands();
                commands.for_each(|command| command.for_each_key(see));
            }
            Self::Once(once) => once.command.for_each_key(see),
            Self::Fenced(fenced) => fenced.command.for_each_key(see),
            other => other.keys().for_each(see),
        }
    }

    /// Returns true if the command is a single read.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        match self.describe() {
            Some(description) => matches!(description.effect, Effect::Reads),
            None => matches!(self, Self::Read(_)),
        }
    }

    /// Returns true if the command counts the keys of one database or of all.
    #[must_use]
    pub const fn is_count(&self) -> bool {
        matches!(self, Self::Count | Self::Database(DatabaseCommand::Count(_)))
    }

    /// Returns true if a view can answer the command: it is a read, or a transaction of reads.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Transaction(transaction) => transaction.commands().all(Self::is_read),
            other => other.is_read(),
        }
    }

    /// Returns true if the command, or one inside it, reads or deletes keys that it does not name.
    #[must_use]
    pub fn is_keyspace_wide(&self) -> bool {
        match self {
            Self::Read(_) => true,
            Self::Transaction(transaction) => transaction.commands().any(Self::is_keyspace_wide),
            Self::Once(once) => once.command.is_keyspace_wide(),
            Self::Fenced(fenced) => fenced.command.is_keyspace_wide(),
            other => other.keys() == Keys::All,
        }
    }

    /// Returns true if the command, or one inside it, may read keys that its arguments only imply.
    #[must_use]
    pub fn reads_unnamed_keys(&self) -> bool {
        match self {
            Self::Call(call) => call.reads_unnamed_keys(),
            Self::Transaction(transaction) => transaction.commands().any(Self::reads_unnamed_keys),
            Self::Once(once) => once.command.reads_unnamed_keys(),
            Self::Fenced(fenced) => fenced.command.reads_unnamed_keys(),
            _ => false,
        }
    }

    /// Returns true if the command needs no space for data, so that it may run on a full disk.
    #[must_use]
    pub fn adds_nothing(&self) -> bool {
        match self {
            Self::Fenced(fenced) => fenced.command.adds_nothing(),
            // Its saved reply expires.
            Self::Once(once) => once.command.adds_nothing(),
            Self::Transaction(transaction) => transaction.adds_nothing(),
            Self::Shift(shift) => {
                !matches!(shift.step, ShiftStep::Open { .. } | ShiftStep::Records { .. })
            }
            Self::Part(part) => match &part.step {
                PartStep::Hold { part, .. } | PartStep::Prepare { part, .. } => part.adds_nothing(),
                PartStep::Staged(StagedStep::Add { chunk, .. }) => chunk.adds_nothing(),
                _ => true,
            },
            // A worker loads its scripts before it drains a queue, and a failed voter is replaced.
            // The total size of these records is bounded.
            Self::System(change) => change.writes.iter().all(|(name, _)| {
                [SHARDS, RESTORES, SCRIPTS, COPY, STANDBYS].iter().any(|it| name.starts_with(it))
            }),
            Self::Restore(restore) => matches!(
                restore.step,
                RestoreStep::Seal | RestoreStep::End { .. } | RestoreStep::Abandon
            ),
            Self::Read(_) => true,
            other => other.describe().is_some_and(|it| it.effect != Effect::Writes),
        }
    }

    /// The keys that the command may change, whatever they hold. Expiry is not included.
    #[must_use]
    pub fn changes(&self) -> Changes<'a> {
        match self {
            Self::Transaction(transaction) => transaction.changes(),
            Self::Once(once) => once.command.changes(),
            Self::Fenced(fenced) => fenced.command.changes(),
            Self::Shift(_) | Self::Part(_) | Self::Restore(_) => Changes::Everything,
            read if read.is_read() => Changes::Keys(Vec::new()),
            write if write.keys() == Keys::All => Changes::Everything,
            write => {
                let mut keys = Vec::new();
                write.keys().for_each(|key| keys.push(key));
                Changes::Keys(keys)
            }
        }
    }

    const fn keys(&self) -> Keys<'_, 'a> {
        match self.describe() {
            Some(Description { keys, .. }) => keys,
            None => Keys::None,
        }
    }
}
