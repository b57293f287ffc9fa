//! The log interface, common to both formats.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use stdx::{GroupId, LogIndex, NodeId, Term};

use crate::error::{ReadError, WalError};
use crate::options::Identity;

/// One entry of a group's log. The payload and its kind are opaque to this crate.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LogEntry {
    /// Position in the group's log; the first is 1.
    pub index: LogIndex,
    /// The term of the leader that created it.
    pub term: Term,
    /// The payload's kind, defined by the owner (no-op, membership, data, ...).
    pub kind: u8,
    /// The entry's content.
    pub payload: Bytes,
}

/// The election state of one group, which must never go backwards.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Vote {
    /// The newest term that this node has seen.
    pub term: Term,
    /// This node's vote in that term.
    pub vote: Option<NodeId>,
}

/// The point that a group's log follows: the end of a snapshot or of a compacted prefix.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Base {
    /// The last position that is no longer in the log.
    pub index: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// The owner's opaque data: the membership at that position.
    pub data: Bytes,
}

/// One group's writes in a batch. They become durable atomically: in the binary format they are one
/// record.
///
/// It is applied in this order: vote, base, entries.
#[derive(Clone, Debug)]
pub struct Append<'a> {
    /// The group.
    pub group: GroupId,
    /// The new election state, if it changed.
    pub vote: Option<Vote>,
    /// Consecutive entries. If the first one's index is not past the end of the log, the old
    /// entries from there on are dropped.
    pub entries: &'a [LogEntry],
    /// A new base, when a snapshot was installed. Later entries are kept only if the log holds an
    /// entry with this index and term (Raft paper, section 7); otherwise the whole log is dropped.
    pub base: Option<Base>,
}

impl<'a> Append<'a> {
    /// Entries only.
    #[must_use]
    pub const fn entries(group: GroupId, entries: &'a [LogEntry]) -> Self {
        Self { group, vote: None, entries, base: None }
    }

    /// An election state only.
    #[must_use]
    pub const fn vote(group: GroupId, vote: Vote) -> Self {
        Self { group, vote: Some(vote), entries: &[], base: None }
    }
}

/// A durable log that holds the logs of all Raft groups of a node.
///
/// ```text
/// loop {
///     log.append(&everything_that_all_groups_want_written)?;   // one write
///     log.sync()?;                                             // one fdatasync
///     // only now notify the groups that it is durable
/// }
/// ```
///
/// After [`WalError::Poisoned`], every later call fails with the same error: the state of the disk
/// is unknown until a restart.
pub trait Log: Send + fmt::Debug {
    /// Writes a batch to the operating system, in order. Nothing is durable before [`Log::sync`].
    ///
    /// # Errors
    ///
    /// [`WalError::DiskFull`], [`WalError::Gap`] and [`WalError::TooLarge`] are found before
    /// anything is written: the log is as it was. Any failing write poisons the log.
    fn append(&mut self, batch: &[Append<'_>]) -> Result<(), WalError>;

    /// Makes everything appended so far durable, then reclaims the space of compacted entries.
    ///
    /// # Errors
    ///
    /// Any failure poisons the log, because the operating system may have dropped the data that it
    /// could not write, and would report success the next time.
    fn sync(&mut self) -> Result<(), WalError>;

    /// Makes everything appended so far durable. The rest of [`Log::sync`] may be left to
    /// [`Log::give_back`].
    ///
    /// # Errors
    ///
    /// As for [`Log::sync`].
    fn sync_data(&mut self) -> Result<(), WalError> {
        self.sync()
    }

    /// Reclaims one obsolete file, which takes some milliseconds. Returns false if there is none,
    /// or none before the next sync. For callers whose appends cannot wait until all are reclaimed.
    ///
    /// # Errors
    ///
    /// As for [`Log::sync`].
    fn give_back(&mut self, _spares: Spares) -> Result<bool, WalError> {
        Ok(false)
    }

    /// Compacts a group's log through `base.index`. Readers lose the entries immediately; their
    /// space is freed after the next [`Log::sync`]. A base that is not past the current one changes
    /// nothing.
    ///
    /// # Errors
    ///
    /// As for [`Log::append`]. A full disk does not stop it, because a segment is kept in reserve.
    fn compact(&mut self, group: GroupId, base: Base) -> Result<(), WalError>;

    /// Removes a group, including its vote: this node has left it, and its number may be reused.
    /// Durable after the next [`Log::sync`]; after an earlier crash, part of it may remain and must
    /// be removed again.
    ///
    /// # Errors
    ///
    /// As for [`Log::compact`].
    fn forget(&mut self, _group: GroupId) -> Result<(), WalError> {
        Ok(())
    }

    /// Notes a group's commit index for human readers of the text format. It is never read back.
    ///
    /// # Errors
    ///
    /// A failing write poisons the log.
    fn show_commit(&mut self, _group: GroupId, _index: LogIndex) -> Result<(), WalError> {
        Ok(())
    }

    /// A reader for other threads.
    fn reader(&self) -> Arc<dyn LogReader>;

    /// The log's disk usage.
    fn usage(&self) -> Usage;
}

/// The treatment of spare segment files in [`Log::give_back`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Spares {
    /// Keep as many as were needed recently.
    Keep,
    /// Keep one: the disk is full, or all data was removed.
    Drop,
}

/// Reads entries while the log is being written.
pub trait LogReader: Send + Sync + fmt::Debug {
    /// Reads the entries `from..=to` of a group, up to about `bytes_max` bytes including framing.
    ///
    /// Returns at least one entry. The payloads exceed the limit only if the first alone does. The
    /// entries may not be durable yet.
    ///
    /// # Errors
    ///
    /// [`ReadError::Compacted`] if `from` is no longer in the log, [`ReadError::OutOfRange`] if
    /// `to` is not yet in it or `from > to`, [`ReadError::Corrupt`] if the data read is corrupt.
    fn entries(
        &self,
        group: GroupId,
        from: LogIndex,
        to: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, ReadError>;
}

/// A log's disk usage.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    /// Bytes of retained records and lines.
    pub bytes: u64,
    /// The size of the files, including preallocated space.
    pub allocated_bytes: u64,
    /// Files that hold the log.
    pub segments: u64,
    /// Files kept for the next segments.
    pub spare_segments: u64,
}

/// The state of one group, as found when the log was opened.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Recovered {
    /// Its election state.
    pub vote: Vote,
    /// The point that its log follows.
    pub base: Base,
    /// The last entry; `base.index` if there is none.
    pub last_index: LogIndex,
    /// The first index of every run of entries with the same term, after `base`.
    pub terms: Vec<(LogIndex, Term)>,
    /// The entries after `base` whose kind is one of [`crate::Options::special_kinds`].
    pub special: Vec<LogEntry>,
}

/// An open log and its recovered state.
#[derive(Debug)]
pub struct Opened {
    /// The log, ready for appends.
    pub log: Box<dyn Log>,
    /// Every group that has any state.
    pub groups: BTreeMap<GroupId, Recovered>,
    /// The log's owner.
    pub identity: Identity,
    /// Bytes after the last complete record that were dropped: a batch that a crash interrupted
    /// before it was durable.
    pub torn_bytes: u64,
}
