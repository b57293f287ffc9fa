//! The commands of optimistic execution.

use crate::time::ClusterTime;
use crate::value::Kind;

/// A step of optimistic execution.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum OptimisticCommand<'a> {
    /// Reads a record as it is stored. Reply: `Seen`.
    Fetch {
        /// The user's key.
        key: &'a [u8],
        /// The hidden record, or nothing.
        page: &'a [u8],
    },
    /// Reads what [`crate::Compare::unchanged`] compares. Reply: `Version` if the key exists; `Nil`
    /// if it may have been removed with a version above `since`; otherwise `Integer`, the version
    /// floor of its slot. [`crate::Compare::watch`] gets `Seen` for a sorted set whose background
    /// cleanup will change its version.
    Watch {
        /// The key.
        key: &'a [u8],
        /// An earlier version floor of its slot.
        since: u64,
    },
    /// Writes or removes a record as it is given; no other record changes. Reply: `Ok`.
    Store {
        /// The user's key.
        key: &'a [u8],
        /// The hidden record, or nothing.
        page: &'a [u8],
        /// `None` removes the record.
        record: Option<Box<Stored<'a>>>,
    },
    /// Removes a key and frees its pages, without a keyspace event. Reply: `Ok`.
    Discard {
        /// The key.
        key: &'a [u8],
    },
    /// As `Store`, for an existing string that is padded to `length` and written at some offsets.
    /// `record` has no value.
    Patch {
        /// The key.
        key: &'a [u8],
        /// The record's metadata.
        record: Option<Box<Stored<'a>>>,
        /// The string's new length.
        length: u64,
        /// The bytes to write, each with its offset.
        parts: Vec<(u64, &'a [u8])>,
    },
    /// As `Store`, for a key's existing record and pages, each given as a [delta](crate::delta).
    /// Reply: `Ok`, or `Nil` if a delta cannot be applied here and all values stay as they are. The
    /// key gets its new version in either case.
    Edit {
        /// The key.
        key: &'a [u8],
        /// Its value is a delta. `None` leaves the key's own record as it is.
        record: Option<Box<Stored<'a>>>,
        /// See [`crate::delta::PageDeltas`].
        pages: &'a [u8],
    },
    /// As the only command of a transaction's `otherwise`, makes the router run it by two-phase
    /// commit, and reply with `reply` if it commits. A conflict is `VersionMismatch`, and is not
    /// saved under an idempotency key. It never reaches a log.
    Foreseen {
        /// An encoded reply.
        reply: &'a [u8],
    },
    /// Asks the group's leader to delay other writes to some keys, until a `Release` or for a
    /// while. It changes no state, and is sent to the group as a batch of its own. Reply: `Ok`.
    Reserve {
        /// The keys. Without any, it is [`OptimisticCommand::priority`].
        keys: Vec<&'a [u8]>,
        /// The longest delay, in milliseconds.
        for_ms: u64,
    },
    /// Ends the reservation of a key. The batch that contains it is not delayed. In a
    /// cross-shard transaction it takes effect after the last step. Reply: `Ok`.
    Release {
        /// The key.
        key: &'a [u8],
    },
    /// Keeps some keys from changing by expiry: those that would expire within a time, or whose
    /// alarm would run, do so after it. A key's expiry is postponed only once. Reply: `Ok`.
    Postpone {
        /// The keys, which are in one group.
        keys: Vec<&'a [u8]>,
        /// The time, in milliseconds.
        for_ms: u64,
    },
    /// Emits the keyspace event of a command that ran outside the log. Reply: `Ok`.
    Notify {
        /// The key.
        key: &'a [u8],
        /// The event's letter in `notify-keyspace-events`.
        class: u8,
        /// The event's name.
        name: &'a str,
    },
}

/// The record that a `Store` writes. Its version is assigned when it is applied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Stored<'a> {
    /// Its type.
    pub kind: Kind,
    /// Its deadline; 0 means never.
    pub expires_ms: u64,
    /// If the deadline was given as a duration, the time from which that was counted; otherwise 0.
    /// The deadline is postponed by the time until the commit, so that it is never early.
    pub counted_from_ms: u64,
    /// The clock by which these two were computed, if known. They are converted if the slot has
    /// migrated to a group with another clock since.
    pub clock: Option<ClusterTime>,
    /// Its value.
    pub value: &'a [u8],
}
