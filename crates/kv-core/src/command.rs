//! The commands of the state machine.
//!
//! A [`Command`] borrows its keys and values: from the client's request when a frontend encodes it,
//! and from the log entry when a replica decodes it. Nothing is copied or reference-counted between
//! the log and the table.
//!
//! Every command in the log, even a read-only one, takes exactly one position and yields exactly
//! one [`crate::Reply`].

use crate::listing::ListQuery;
use crate::lock::{Fenced, LockCommand};
use crate::matching::Match;
use crate::once::Once;
use crate::restore::Restore;
use crate::shards::{Part, PartStep, Shift, ShiftStep};
use crate::system::{SHARDS, SystemChange};
use crate::transaction::Transaction;
use crate::view::ShardRead;

/// One operation, applied at one position of the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Command<'a> {
    /// Reads a value through the log. Reply: `Value`.
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// Looks at all that is known of a key. Reply: `Seen`.
    Look {
        /// The key.
        key: &'a [u8],
        /// Whether the value is wanted, too.
        with_value: bool,
    },
    /// Lists records by prefix. Reply: `Listing`.
    List(ListQuery<'a>),
    /// Counts all keys. Reply: `Integer`.
    Count,
    /// Some of the keys, in the order of hash slots: never through the log. Reply: `Transaction` of
    /// `Version`, the cursor at which to go on (0 at the end), and `Listing`, keys alone.
    Scan {
        /// Where to begin; 0 at first.
        cursor: u64,
        /// About how many keys are looked at.
        count: u64,
        /// The pattern that keys must match, see [`crate::glob_match`]; empty: none.
        pattern: &'a [u8],
    },
    /// Runs several commands as one. Reply: `Transaction`.
    Transaction(Box<Transaction<'a>>),
    /// Runs a command unless the same request was run before. Reply: what the command answers, or
    /// answered then.
    Once(Box<Once<'a>>),
    /// Takes, renews or frees a lock. Reply: see [`LockCommand`].
    Lock(LockCommand<'a>),
    /// Runs a command if a lock is held under a token. Reply: what the command answers, or why the
    /// token is worth nothing.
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
        /// What to append.
        value: &'a [u8],
        /// What to answer.
        returning: AppendReturning,
    },
    /// Overwrites part of a value, padding with zero bytes. Reply: `Integer`, the new
    /// length.
    SetRange {
        /// The key.
        key: &'a [u8],
        /// Where to write.
        offset: u64,
        /// What to write; nothing changes if it is empty.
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
    /// Adds to a whole number, zero if absent. Reply: `Integer`, the sum.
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
    /// Changes records of the system, by itself only: not in a transaction, nor with a name. Reply: `Version`, or
    /// an error with the version of a record that is not as expected.
    System(Box<SystemChange<'a>>),
    /// Moves slots to or from this group. Reply: see [`crate::shards::ShiftStep`].
    Shift(Box<Shift<'a>>),
    /// Goes on with a command on keys of several groups. Reply: see [`crate::shards::PartStep`].
    Part(Box<Part<'a>>),
    /// Does nothing but carry the entry's time, so that keys expire. Reply: `Ok`.
    Tick,
    /// Goes on with filling an empty cluster. Reply: see [`crate::RestoreStep`].
    Restore(Restore<'a>),
    /// All keys that match a pattern; answered only from a view. Reply: `Listing`, keys only.
    Keys {
        /// See [`crate::glob_match`].
        pattern: &'a [u8],
    },
    /// Reads a consistent snapshot; answered only from a view. Reply: see [`ShardRead`].
    Read(Box<ShardRead<'a>>),
}

impl<'a> Command<'a> {
    /// The key that the command is about, or the first of several.
    #[inline]
    #[must_use]
    pub fn first_key(&self) -> Option<&'a [u8]> {
        match self {
            Self::Put(put) => Some(put.key),
            Self::Get { key }
            | Self::Look { key, .. }
            | Self::Append { key, .. }
            | Self::SetRange { key, .. }
            | Self::DeleteIf { key, .. }
            | Self::Increment { key, .. }
            | Self::IncrementFloat { key, .. }
            | Self::GetDelete { key }
            | Self::GetExpire { key, .. }
            | Self::Expire { key, .. }
            | Self::Persist { key }
            | Self::Rename { source: key, .. } => Some(key),
            Self::Transaction(transaction) => transaction.first_key(),
            Self::Once(once) => once.command.first_key(),
            Self::Fenced(fenced) => fenced.command.first_key(),
            Self::Delete { keys } => keys.first().copied(),
            Self::MultiPut { pairs, .. } => pairs.first().map(|(key, _)| *key),
            Self::List(_)
            | Self::Count
            | Self::Scan { .. }
            | Self::Keys { .. }
            | Self::Read(_)
            | Self::Lock(_)
            | Self::Clear
            | Self::System(_)
            | Self::Shift(_)
            | Self::Part(_)
            | Self::Tick
            | Self::Restore(_) => None,
        }
    }

    /// Calls back for every key that the command names, some perhaps more than once.
    pub fn for_each_key(&self, see: &mut dyn FnMut(&'a [u8])) {
        match self {
            Self::Delete { keys } => keys.iter().for_each(|key| see(key)),
            Self::MultiPut { pairs, .. } => pairs.iter().for_each(|(key, _)| see(key)),
            Self::Rename { source, target, .. } => {
                see(source);
                see(target);
            }
            Self::Transaction(transaction) => {
                let compares = transaction.compares.iter();
                compares.for_each(|compare| see(compare.key));
                let commands = transaction.then.iter().chain(&transaction.otherwise);
                commands.for_each(|command| command.for_each_key(see));
            }
            Self::Once(once) => once.command.for_each_key(see),
            Self::Fenced(fenced) => fenced.command.for_each_key(see),
            other => other.first_key().into_iter().for_each(see),
        }
    }

    /// Whether the command only looks.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Get { .. }
                | Self::Look { .. }
                | Self::List(_)
                | Self::Count
                | Self::Scan { .. }
                | Self::Keys { .. }
                | Self::Read(_)
                | Self::Tick
        )
    }

    /// Whether a view can answer the command: it is a read, or a transaction of reads.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Transaction(transaction) => transaction.commands().all(Self::is_read),
            other => other.is_read(),
        }
    }

    /// Whether the command, or a command inside it, reads or deletes keys that it does not name.
    #[must_use]
    pub fn is_keyspace_wide(&self) -> bool {
        match self {
            Self::List(_) | Self::Count | Self::Keys { .. } | Self::Read(_) | Self::Clear => true,
            Self::Transaction(transaction) => transaction.commands().any(Self::is_keyspace_wide),
            Self::Once(once) => once.command.is_keyspace_wide(),
            Self::Fenced(fenced) => fenced.command.is_keyspace_wide(),
            _ => false,
        }
    }

    /// Whether the command takes no room for data: it looks, removes, holds what is held, ends what was begun, or has
    /// slots leave.
    #[must_use]
    pub fn adds_nothing(&self) -> bool {
        match self {
            Self::Delete { .. }
            | Self::DeleteIf { .. }
            | Self::GetDelete { .. }
            | Self::Clear
            | Self::Lock(LockCommand::Renew { .. } | LockCommand::Release { .. }) => true,
            Self::Fenced(fenced) => fenced.command.adds_nothing(),
            // Its saved reply expires.
            Self::Once(once) => once.command.adds_nothing(),
            Self::Transaction(it) => it.then.iter().chain(&it.otherwise).all(Self::adds_nothing),
            Self::Shift(shift) => !matches!(
                shift.step,
                ShiftStep::Open { .. } | ShiftStep::Records { .. }
            ),
            Self::Part(part) => match &part.step {
                PartStep::Hold { part, .. } | PartStep::Prepare { part, .. } => part
                    .then
                    .iter()
                    .chain(&part.otherwise)
                    .all(Self::adds_nothing),
                _ => true,
            },
            Self::System(change) => change
                .writes
                .iter()
                .all(|(name, _)| name.starts_with(SHARDS)),
            other => other.is_read(),
        }
    }

    /// The keys that the command may change, whatever they hold. What expires because time goes
    /// on isn't among them.
    #[must_use]
    pub fn changes(&self) -> Changes<'a> {
        match self {
            Self::Get { .. }
            | Self::Look { .. }
            | Self::List(_)
            | Self::Count
            | Self::Scan { .. }
            | Self::Keys { .. }
            | Self::Read(_)
            | Self::Lock(_)
            | Self::System(_)
            | Self::Tick => Changes::Keys(Vec::new()),
            Self::Transaction(transaction) => transaction.changes(),
            Self::Once(once) => once.command.changes(),
            Self::Fenced(fenced) => fenced.command.changes(),
            Self::Put(put) => Changes::Keys(vec![put.key]),
            Self::Append { key, .. }
            | Self::SetRange { key, .. }
            | Self::DeleteIf { key, .. }
            | Self::Increment { key, .. }
            | Self::IncrementFloat { key, .. }
            | Self::GetDelete { key }
            | Self::GetExpire { key, .. }
            | Self::Expire { key, .. }
            | Self::Persist { key } => Changes::Keys(vec![*key]),
            Self::Rename { source, target, .. } => Changes::Keys(vec![*source, *target]),
            Self::Delete { keys } => Changes::Keys(keys.clone()),
            Self::MultiPut { pairs, .. } => {
                Changes::Keys(pairs.iter().map(|(key, _)| *key).collect())
            }
            Self::Clear | Self::Shift(_) | Self::Part(_) | Self::Restore(_) => Changes::Everything,
        }
    }
}

/// What a command may change.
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
    /// What becomes of the key's expiry.
    pub expiry: Expiry,
    /// When to write.
    pub condition: Condition<'a>,
    /// What to answer.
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

    /// Whether this is what [`Self::new`] makes.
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

/// What a write does to a key's expiry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Expiry {
    /// Leaves it as it is.
    Keep,
    /// Removes it: the key lives until it is deleted.
    Clear,
    /// Sets it. A deadline that has passed removes the key.
    Set(Deadline),
}

/// When a key expires.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Deadline {
    /// At this many milliseconds since 1970, by the calendar of the moment: what happens to
    /// clocks later changes nothing.
    At(i64),
    /// This many milliseconds after the log entry's time, which nobody can set.
    After(i64),
}

/// When a put or a conditional delete acts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Condition<'a> {
    /// Always.
    Always,
    /// If the key is absent.
    IfAbsent,
    /// If the key is present.
    IfPresent,
    /// If the key has this version; version 0 means absent.
    IfVersion(u64),
    /// If the key holds this value.
    IfValue(&'a [u8]),
    /// If the comparison is true.
    IfMatches(Match<'a>),
}

/// What a put answers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Returning {
    /// `Ok`.
    Status,
    /// `Value`: what the key held before, whether or not it was written.
    Old,
    /// `Version`: the key's version after the write.
    Version,
}

/// What an append answers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AppendReturning {
    /// `Integer`: the length after it.
    NewLength,
    /// `Integer`: the length before it.
    OldLength,
    /// `Value`: what the key held before.
    OldValue,
}

/// When `Expire` acts, given that the key exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExpireCondition {
    /// Always.
    Always,
    /// If the key has no deadline (`NX`).
    IfNone,
    /// If the key has a deadline (`XX`).
    IfSome,
    /// If the key has a deadline and the new one is later (`GT`): no deadline is later
    /// than any.
    IfLater,
    /// If the new deadline is sooner, or the key has none (`LT`).
    IfSooner,
    /// If the key has a deadline and the new one is sooner (`XX LT`).
    IfSomeAndSooner,
}
