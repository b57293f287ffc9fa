//! Errors in reading a backup, with their location.

use std::io;

use engine::EngineError;

/// Why a backup can't be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("this is not a backup: it doesn't begin with \"kontiki backup\"")]
    Foreign,
    /// A newer release wrote the file.
    #[error("the backup has format {found}, and this release reads up to {known}: use a newer one")]
    Newer {
        /// Its version.
        found: u32,
        /// The newest version that can be read.
        known: u32,
    },
    /// The file is truncated.
    #[error("the backup is truncated: it ends at byte {at}, and more should follow")]
    Cut {
        /// Its length.
        at: u64,
    },
    /// The file is corrupt.
    #[error("the backup is damaged at byte {at}: {what}")]
    Damaged {
        /// The offset of the corrupt block.
        at: u64,
        /// A description of the corruption.
        what: Box<str>,
    },
    /// An I/O error.
    #[error("the backup can't be read at byte {at}")]
    Read {
        /// The offset in the file.
        at: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl BackupError {
    pub(crate) fn damaged(at: u64, what: impl Into<Box<str>>) -> Self {
        let what = what.into();
        Self::Damaged { at, what }
    }

    /// Converts an error of the snapshot reader, which may wrap one of the file reader. `at` is the
    /// block's offset.
    pub(crate) fn of_snapshot(error: EngineError, at: u64) -> Self {
        match error {
            EngineError::SnapshotRead(error) => Self::of_io(error, at),
            EngineError::Snapshot { what } => Self::damaged(at, format!("in the snapshot, {what}")),
            other => Self::damaged(at, other.to_string()),
        }
    }

    pub(crate) fn of_io(error: io::Error, at: u64) -> Self {
        error.downcast::<Self>().unwrap_or_else(|source| Self::Read { at, source })
    }
}
