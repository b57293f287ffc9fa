//! Storage errors.

use std::io;
use std::path::PathBuf;

use kv_core::{ApplyError, DecodeError};

/// Why the engine failed.
///
/// A failure while applying an entry or writing a checkpoint poisons the engine: its memory may
/// have diverged from other replicas, so the process must restart from disk and the log. A full
/// disk is the exception ([`Self::DiskFull`]).
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The key's slot may differ from that of the other replicas.
    #[error("this node's copy of the key differs from the others, and is about to be replaced")]
    Diverged,
    /// A committed entry cannot be decoded, perhaps because a newer version wrote it.
    #[error("cannot decode the log entry")]
    Entry(#[source] DecodeError),
    /// An entry does not directly follow the last applied one.
    #[error("entry {index} does not follow {applied}")]
    Gap {
        /// The entry's index.
        index: u64,
        /// The last applied index.
        applied: u64,
    },
    /// An earlier failure; see its log line.
    #[error("the storage engine is stopped after an earlier failure; restart the node")]
    Poisoned,
    /// Another process has the directory open.
    #[error("{path} is in use by another process; stop it first")]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The disk is full. Nothing is lost: the changes stay in memory and in the log. The engine
    /// remains usable, and the call may be retried.
    #[error(
        "the disk is full: no room to {action} in {path}; nothing is lost: free some space \
         (reads go on, and so do writes once there is space)"
    )]
    DiskFull {
        /// The failed operation.
        action: &'static str,
        /// The directory or file.
        path: PathBuf,
    },
    /// The LSM failed.
    #[error("the LSM in {path} failed to {action}{}", lsm_advice(source))]
    Lsm {
        /// The failed operation.
        action: &'static str,
        /// The directory.
        path: PathBuf,
        /// The LSM's own error.
        #[source]
        source: fjall::Error,
    },
    /// A file could not be read or written.
    #[error("failed to {action} {path}")]
    File {
        /// The failed operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The data on disk is corrupt.
    #[error("the data in {path} is corrupt: {what}; restore the node from a peer")]
    Corrupt {
        /// The directory.
        path: PathBuf,
        /// A description of the defect.
        what: &'static str,
    },
    /// The data on disk has a format that this version does not know.
    #[error("the data in {path} has format {found}, this version reads {expected}")]
    Format {
        /// The file with the format version.
        path: PathBuf,
        /// The format found.
        found: String,
        /// The format that this version writes.
        expected: u32,
    },
    /// A snapshot that can't be installed; nothing was changed.
    #[error("the snapshot is damaged: {what}")]
    Snapshot {
        /// A description of the defect.
        what: &'static str,
    },
    /// A snapshot could not be read; nothing was changed.
    #[error("failed to read the snapshot")]
    SnapshotRead(#[source] io::Error),
}

impl EngineError {
    /// Whether the disk is full: nothing is lost, and a retry may succeed.
    #[must_use]
    pub const fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }

    /// Whether stored data is corrupt, so that a retry cannot succeed.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. } => true,
            Self::Lsm { source, .. } => is_lsm_damage(source),
            Self::File { source, .. } => is_damage(source),
            _ => false,
        }
    }
}

fn is_lsm_damage(error: &fjall::Error) -> bool {
    match io_cause(error) {
        Some(error) => is_damage(error),
        None => !matches!(error, fjall::Error::Locked | fjall::Error::Poisoned),
    }
}

/// The LSM's own errors are only the names of their variants, so the message adds the meaning.
fn lsm_advice(error: &fjall::Error) -> &'static str {
    if is_lsm_damage(error) {
        " (a file is damaged or missing; restore the node from a peer or a backup)"
    } else {
        ""
    }
}

/// Whether stored data is unreadable, or one of the engine's files is truncated or missing.
fn is_damage(error: &io::Error) -> bool {
    /// `EIO`: bad sectors.
    const INPUT_OUTPUT: i32 = 5;
    error.raw_os_error() == Some(INPUT_OUTPUT)
        || matches!(
            error.kind(),
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound
        )
}

/// The operating system's error among the causes.
fn io_cause<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a io::Error> {
    stdx::error::chain(error).find_map(|cause| cause.downcast_ref())
}

/// Whether an error or one of its causes indicates a full disk.
pub(crate) fn says_disk_full(error: &(dyn std::error::Error + 'static)) -> bool {
    io_cause(error).is_some_and(|error| {
        matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    })
}

impl From<ApplyError<Self>> for EngineError {
    fn from(error: ApplyError<Self>) -> Self {
        match error {
            ApplyError::Decode(error) => Self::Entry(error),
            ApplyError::Table(error) => error,
        }
    }
}
