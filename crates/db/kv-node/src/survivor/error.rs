//! Errors of disaster recovery.

use std::io;
use std::path::PathBuf;

use kv_core::SlotSet;
use stdx::LogIndex;
use thiserror::Error;

use crate::error::StartError;

/// Why no cluster can be recovered from a survivor. Its directory is unchanged.
#[derive(Debug, Error)]
pub enum SurvivorError {
    /// The directory holds no node's data.
    #[error("{} holds no node's data", dir.display())]
    NoNode {
        /// The directory.
        dir: PathBuf,
    },
    /// The target directory is not empty.
    #[error("{} exists and is not empty", dir.display())]
    Taken {
        /// The directory.
        dir: PathBuf,
    },
    /// A part of the data would be missing.
    #[error("the keys of slots {slots} are in none of these directories")]
    Missing {
        /// The missing slots.
        slots: SlotSet,
    },
    /// The cluster was in the middle of a restore, so it has no complete data.
    #[error("a backup was being restored: restore it again, into a new cluster")]
    Restoring,
    /// The directory can't be used.
    #[error(transparent)]
    Start(Box<StartError>),
    /// There is no log, or one that this release can't read.
    #[error(transparent)]
    Log(#[from] wal::DumpError),
    /// Entries can't be read.
    #[error("the log can't be read from entry {from} on")]
    Entries {
        /// The first of them.
        from: LogIndex,
        /// The cause.
        #[source]
        source: wal::ReadError,
    },
    /// A newer release wrote an entry.
    #[error("entry {index} cannot be decoded: use the release that wrote it, or a newer one")]
    Unknown {
        /// The entry's index.
        index: LogIndex,
    },
    /// An entry can't be applied.
    #[error("entry {index} can't be applied")]
    Apply {
        /// The entry's index.
        index: LogIndex,
        /// The cause.
        #[source]
        source: engine::EngineError,
    },
    /// The state on disk can't be read.
    #[error("the storage engine in {} can't be used", dir.display())]
    Engine {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        source: engine::EngineError,
    },
    /// An I/O error.
    #[error("could not {action} {}", path.display())]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

impl From<StartError> for SurvivorError {
    fn from(error: StartError) -> Self {
        Self::Start(Box::new(error))
    }
}

impl From<wal::OpenError> for SurvivorError {
    fn from(error: wal::OpenError) -> Self {
        Self::Log(error.into())
    }
}

impl From<wal::WalError> for SurvivorError {
    fn from(error: wal::WalError) -> Self {
        StartError::from(error).into()
    }
}
