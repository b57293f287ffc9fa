//! The commands of the state machine.
//!
//! A [`Command`] borrows its keys and values: from the client's request when a frontend encodes it,
//! and from the log entry when a replica decodes it. Nothing is copied or reference-counted between
//! the log and the table.
//!
//! Every command in the log, even a read-only one, takes exactly one position and yields exactly
//! one [`crate::Reply`]. The modules of [`crate::types`] describe each data command.

use crate::collections::Call;
use crate::listing::ListQuery;
use crate::lock::{Fenced, LockCommand};
use crate::once::Once;
pub use crate::options::{Condition, Deadline, Expiry};
use crate::restore::Restore;
use crate::shards::{Part, Shift};
use crate::slot_set::SlotSet;
use crate::system::SystemChange;
use crate::transaction::Transaction;
use crate::types::databases::DatabaseCommand;
use crate::types::optimistic::OptimisticCommand;
use crate::types::strings::StringCommand;

/// One operation, applied at one position of the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Command<'a> {
    /// Reads a value through the log. Reply: `Value`.
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// Reads a key's record. Reply: `Seen`.
    Look {
        /// The key.
        key: &'a [u8],
        /// Includes the value.
        with_value: bool,
    },
    /// Lists records by prefix. Reply: `Listing`.
    List(ListQuery<'a>),
    /// Counts the keys of all databases. Reply: `Integer`.
    Count,
    /// One step of a scan in slot order; answered only from a view. Reply: `Transaction` of
    /// `Version`, the next cursor (0 at the end), and `Listing`, keys only.
    Scan {
        /// The position to start at; 0 at first.
        cursor: u64,
        /// The approximate number of keys to examine.
        count: u64,
        /// The pattern that keys must match, see [`crate::glob_match`]; empty: none.
        pattern: &'a [u8],
    },
    /// Runs several commands as one. Reply: `Transaction`.
    Transaction(Box<Transaction<'a>>),
    /// An idempotent request. Reply: the command's, or the one saved under its idempotency key.
    Once(Box<Once<'a>>),
    /// Acquires, renews or releases a lock. Reply: see [`LockCommand`].
    Lock(LockCommand<'a>),
    /// Runs a command if a lock is held under a token. Reply: the command's, or an error for
    /// a stale fencing token.
    Fenced(Box<Fenced<'a>>),
    /// Writes a value if a condition holds.
    ///
    /// Reply: what `returning` asks for; if the condition fails, `Nil` (`IfAbsent`,
    /// `IfPresent`, `IfMatches`), or an error with the current version (`IfVersion`, `IfValue`).
    /// With [`Returning::Old`] the reply is always the old value, as Redis's `SET GET`.
    Put(Put<'a>),
    /// Appends to a value, creating it if absent. Reply: see [`AppendReturning`].
    Append {
        /// The key.
        key: &'a [u8],
        /// The bytes to append.
        value: &'a [u8],
        /// The form of the reply.
        returning: AppendReturning,
    },
    /// Overwrites part of a value, padding with zero bytes. Reply: `Integer`, the new
    /// length.
    SetRange {
        /// The key.
        key: &'a [u8],
        /// The position of the first byte.
        offset: u64,
        /// The bytes to write; nothing changes if there are none.
        value: &'a [u8],
    },
    /// Removes keys. Reply: `Integer`, how many existed.
    Delete {
        /// The keys; a key named twice counts once.
        keys: Vec<&'a [u8]>,
    },
    /// Removes one key if a condition holds. Reply: `Integer` 1 or 0, or the
    /// condition's error.
    DeleteIf {
        /// The key.
        key: &'a [u8],
        /// The condition.
        condition: Condition<'a>,
    },
    /// Adds to an integer, zero if absent. Reply: `Integer`, the sum.
    Increment {
        /// The key.
        key: &'a [u8],
        /// The number to add.
        by: i64,
    },
    /// Adds to a decimal number, zero if absent. Reply: `Float`, the sum.
    IncrementFloat {
        /// The key.
        key: &'a [u8],
        /// The number to add, as text; check it with [`crate::Extended::parse`].
        by: &'a [u8],
    },
    /// Removes a key. Reply: `Value`, what it held.
    GetDelete {
        /// The key.
        key: &'a [u8],
    },
    /// Reads a value and changes its expiry. Reply: `Value`.
    GetExpire {
        /// The key.
        key: &'a [u8],
        /// The new expiry.
        expiry: Expiry,
    },
    /// Sets a key's deadline; a deadline that has passed removes the key. Reply:
    /// `Integer` 1, or 0 if the key is absent or the condition fails.
    Expire {
        /// The key.
        key: &'a [u8],
        /// The deadline.
        deadline: Deadline,
        /// The condition on the present deadline.
        condition: ExpireCondition,
    },
    /// Removes a key's deadline. Reply: `Integer` 1, or 0 if it had none.
    Persist {
        /// The key.
        key: &'a [u8],
    },
    /// Writes several keys at once. Reply: `Ok`, or with `only_if_none_exists`
    /// `Integer` 1 or 0 (nothing written).
    MultiPut {
        /// Keys and values; of a key named twice the last value counts.
        pairs: Vec<(&'a [u8], &'a [u8])>,
        /// Write nothing if any of the keys exists.
        only_if_none_exists: bool,
    },
    /// Renames a key, replacing the target. Reply: `Ok` or `NoSuchKey`; with
    /// `only_if_absent` `Integer` 1, or 0 if the target exists.
    Rename {
        /// The key to rename.
        source: &'a [u8],
        /// Its new name.
        target: &'a [u8],
        /// Refuse to replace an existing target.
        only_if_absent: bool,
    },
    /// Removes every key. Reply: `Ok`.
    Clear,
    /// Changes system records; not allowed in a transaction or an idempotent request. Reply:
    /// `Version`, or an error with the version of a record that is not as expected.
    System(Box<SystemChange<'a>>),
    /// A step of a slot migration. Reply: see [`crate::shards::ShiftStep`].
    Shift(Box<Shift<'a>>),
    /// A step of two-phase commit. Reply: see [`crate::shards::PartStep`].
    Part(Box<Part<'a>>),
    /// Does nothing but carry the entry's time, so that keys expire. Reply: `Ok`.
    Tick,
    /// Makes the next commands a *chain*: once one of them is refused because its keys are locked or
    /// have moved, the later ones are refused too, so none overtakes it. Reply: `Ok`. Needs feature
    /// level 13.
    Chain {
        /// The number of those commands, which are in the same entry.
        count: u64,
    },
    /// A step of restoring a backup. Reply: see [`crate::RestoreStep`].
    Restore(Restore<'a>),
    /// All keys that match a pattern; answered only from a view. Reply: `Listing`, keys only.
    Keys {
        /// See [`crate::glob_match`].
        pattern: &'a [u8],
    },
    /// Reads a consistent snapshot; answered only from a view. Reply: see [`ShardRead`].
    Read(Box<ShardRead<'a>>),
    /// A string command that has no variant of its own. Reply: see [`StringCommand`].
    String(StringCommand<'a>),
    /// A collection command. Reply: see [`Call`].
    Call(Call<'a>),
    /// A command on whole databases. Reply: see [`DatabaseCommand`].
    Database(DatabaseCommand),
    /// A step of optimistic execution. Reply: see [`OptimisticCommand`].
    Optimistic(OptimisticCommand<'a>),
}

/// One group's share of a read that spans groups.
///
/// Reply: a `Transaction` of `Version` (the applied index), `Value` (the stamp) and one reply per
/// read. A validation is answered with `Ok` if nothing was applied since, else with the `Value` of
/// the current stamp.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ShardRead<'a> {
    /// The transaction whose locks the reader holds; empty for an optimistic read.
    pub holder: &'a [u8],
    /// The slots that keyspace-wide reads cover. The group must serve all of them.
    pub slots: SlotSet,
    /// Reads of keys, `List`, `Count` or `Keys`.
    pub reads: Vec<Command<'a>>,
    /// Makes this a validation of a read at that applied index.
    pub validates: Option<u64>,
}

/// The keys that a command may change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Changes<'a> {
    /// These keys; perhaps none.
    Keys(Vec<&'a [u8]>),
    /// Every key.
    Everything,
}

/// The fields of [`Command::Put`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Put<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// The effect on the key's expiry.
    pub expiry: Expiry,
    /// The condition for writing.
    pub condition: Condition<'a>,
    /// The form of the reply.
    pub returning: Returning,
}

impl<'a> Put<'a> {
    /// An unconditional write that clears the expiry, answered with `Ok`.
    #[must_use]
    pub const fn new(key: &'a [u8], value: &'a [u8]) -> Self {
        Self {
            key,
            value,
            expiry: Expiry::Clear,
            condition: Condition::Always,
            returning: Returning::Status,
        }
    }

    /// Returns true for a put as [`Self::new`] makes it.
    #[inline]
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        matches!(
            self,
            Self {
                expiry: Expiry::Clear,
                condition: Condition::Always,
                returning: Returning::Status,
                ..
            }
        )
    }
}

/// The reply of a put.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Returning {
    /// `Ok`.
    Status,
    /// `Value`: what the key held before, whether or not it was written.
    Old,
    /// `Version`: the key's version after the write.
    Version,
}

/// The reply of an append.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AppendReturning {
    /// `Integer`: the length after it.
    NewLength,
    /// `Integer`: the length before it.
    OldLength,
    /// `Value`: what the key held before.
    OldValue,
    /// As `NewLength`, and the string may grow beyond [`crate::limits::VALUE_BYTES_MAX`], where only
    /// Redis commands can read it.
    LargeLength,
}

/// The condition of an `Expire` on a key that exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExpireCondition {
    /// Always.
    Always,
    /// If the key has no deadline (`NX`).
    IfNone,
    /// If the key has a deadline (`XX`).
    IfSome,
    /// If the key has a deadline and the new one is later (`GT`). No deadline counts as infinite.
    IfLater,
    /// If the new deadline is sooner, or the key has none (`LT`).
    IfSooner,
    /// If the key has a deadline and the new one is sooner (`XX LT`).
    IfSomeAndSooner,
}
