//! Errors, one enum per operation. Every message names a remedy.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use stdx::{ByteSize, GroupId, LogIndex};
use thiserror::Error;

use crate::options::Identity;

/// Durable data is corrupt.
///
/// The log never repairs this by itself: dropping the corrupt part could lose a vote or an
/// acknowledged write, which breaks the guarantees of the whole cluster.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error(
    "{} is corrupt at byte {offset}: expected {expected}, found {found}; nothing was changed. \
     A member of a database cluster resyncs from its peers when it starts. Otherwise restore a \
     backup, or salvage a database node with `kontiki recover`. Check the disk for errors",
    file.display()
)]
pub struct CorruptError {
    /// The damaged file.
    pub file: PathBuf,
    /// The offset in the file.
    pub offset: u64,
    /// The expected content.
    pub expected: Box<str>,
    /// The actual content.
    pub found: Box<str>,
}

/// Why a log could not be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Another process has the log open.
    #[error(
        "the data directory {} is in use by another process: stop that process, or choose another \
         directory",
        dir.display()
    )]
    InUse {
        /// The log's directory.
        dir: PathBuf,
    },
    /// The directory belongs to another node or cluster.
    #[error(
        "the data directory {} belongs to {found}, but this is {expected}: choose this node's own \
         directory, or an empty one",
        dir.display()
    )]
    OtherIdentity {
        /// The log's directory.
        dir: PathBuf,
        /// The identity of the opening node.
        expected: Identity,
        /// The log's owner.
        found: Identity,
    },
    /// The log is in the other format.
    #[error(
        "the log in {} is in the {found} format, but the configuration says {expected}: set the \
         log format to {found}, or choose an empty directory",
        dir.display()
    )]
    OtherFormat {
        /// The log's directory.
        dir: PathBuf,
        /// The requested format.
        expected: &'static str,
        /// The format found.
        found: Box<str>,
    },
    /// A newer version wrote the log.
    #[error(
        "{} has format version {found}, but this release supports up to {known}: use the \
         release that wrote it, or a newer one",
        file.display()
    )]
    NewerVersion {
        /// The file.
        file: PathBuf,
        /// Its version.
        found: u32,
        /// The newest version that can be read.
        known: u32,
    },
    /// An option is out of its range.
    #[error("invalid segment size {segment_bytes}: choose between {min} and {max}")]
    SegmentBytes {
        /// The requested size.
        segment_bytes: ByteSize,
        /// The minimum.
        min: ByteSize,
        /// The maximum.
        max: ByteSize,
    },
    /// Durable data is corrupt.
    #[error(transparent)]
    Corrupt(#[from] CorruptError),
    /// No room for the first segment.
    #[error("the disk is full: could not allocate {wanted} in {}; free some space and start again", dir.display())]
    DiskFull {
        /// The log's directory.
        dir: PathBuf,
        /// The space that was needed.
        wanted: ByteSize,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// An I/O error.
    #[error("could not {action} {}", path.display())]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

/// The failure that poisoned a log.
#[derive(Debug, Error)]
#[error("could not {action} {}", path.display())]
pub struct PoisonCause {
    /// The operation that failed.
    pub action: &'static str,
    /// The file.
    pub path: PathBuf,
    /// The operating system's error.
    #[source]
    pub source: io::Error,
}

/// Why a write failed.
#[derive(Clone, Debug, Error)]
pub enum WalError {
    /// A write or an fsync failed, now or earlier. The log stays closed until a restart has read
    /// back what is really on the disk: after a failed fsync Linux marks the pages clean, so that
    /// a second fsync reports success for data that is lost ("fsyncgate", 2018; Rebello et al.,
    /// "Can applications recover from fsync failures?", USENIX ATC 2020).
    #[error(
        "the log is closed after a failed write, because data may be lost that a repeated fsync \
         would report as safe (fsyncgate): check the disk, then restart the node"
    )]
    Poisoned(#[source] Arc<PoisonCause>),
    /// No room for the next segment. Nothing of the batch was written and nothing is lost.
    #[error(
        "the disk is full: could not allocate {wanted} for the log in {}; nothing was written and \
         nothing is lost: free some space and try again",
        dir.display()
    )]
    DiskFull {
        /// The log's directory.
        dir: PathBuf,
        /// The space that was needed.
        wanted: ByteSize,
        /// The operating system's error.
        #[source]
        source: Arc<io::Error>,
    },
    /// The entries' indexes are not contiguous with the log or each other. Nothing was written.
    #[error("entry {found} of {group} does not continue the log: expected {expected}")]
    Gap {
        /// The group.
        group: GroupId,
        /// The expected index, or the highest acceptable one.
        expected: LogIndex,
        /// The actual index.
        found: LogIndex,
    },
    /// One append exceeds the maximum record size. Nothing was written.
    #[error("an append of {bytes} for {group} exceeds the largest record, {bytes_max}")]
    TooLarge {
        /// The group.
        group: GroupId,
        /// Its size when encoded.
        bytes: ByteSize,
        /// The limit.
        bytes_max: ByteSize,
    },
}

/// Why entries could not be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The entries were compacted; a snapshot covers them.
    #[error("entries of {group} through {base} are compacted")]
    Compacted {
        /// The group.
        group: GroupId,
        /// The last compacted index.
        base: LogIndex,
    },
    /// The entries are not in the log, or not yet.
    #[error("{group} has entries {first} to {last}, not {from} to {to}")]
    OutOfRange {
        /// The group.
        group: GroupId,
        /// The first requested index.
        from: LogIndex,
        /// The last requested index.
        to: LogIndex,
        /// The log's first index.
        first: LogIndex,
        /// The log's last index.
        last: LogIndex,
    },
    /// The log is corrupt.
    #[error(transparent)]
    Corrupt(#[from] CorruptError),
    /// An I/O error.
    #[error("could not read {}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}
