//! The errors of a node's API.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::levels::Feature;
pub use group_core::{AdminError, ExecuteError, ReadError};
pub(crate) use stdx::error::describe;

/// Why a node could not start. Each message says what to do.
#[derive(Debug, Error)]
pub enum StartError {
    /// The address cannot be bound.
    #[error("cannot bind the gRPC listener")]
    Listen(#[source] listen::Error),
    /// Another process is using the directory.
    #[error("the data directory {} is in use by another process; stop it or choose another directory", dir.display())]
    DirectoryInUse {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory was declared lost, or its node has founded a second cluster by mistake.
    #[error("{reason}")]
    Retired {
        /// What has happened, and what to do.
        reason: Box<str>,
    },
    /// A replica has applied an entry differently from its peers.
    #[error("a script's change does not fit this node's copy of a collection")]
    Diverged,
    /// The directory belongs to another node or cluster.
    #[error(
        "the data directory {} belongs to {found}, but this is {expected}: choose the directory of \
         this node, or an empty one", dir.display()
    )]
    OtherIdentity {
        /// The directory.
        dir: PathBuf,
        /// The directory's owner.
        found: Box<str>,
        /// The identity of the starting node.
        expected: Box<str>,
    },
    /// The directory belongs to a cluster with other members, which an embedded node cannot reach.
    #[error(
        "the data directory {} belongs to a cluster of several nodes: run its node with `kontiki serve`, \
         and use the addresses of the cluster instead of the directory", dir.display()
    )]
    NotAlone {
        /// The directory.
        dir: PathBuf,
    },
    /// A metadata file of the directory is malformed.
    #[error("{} line {line} is invalid: {what}; restore the file from a backup of this node", file.display())]
    Malformed {
        /// The file.
        file: PathBuf,
        /// The line, from 1.
        line: usize,
        /// A description of the defect.
        what: &'static str,
    },
    /// The directory may hold formats that this node does not support.
    #[error(
        "the data directory {} requires feature level {required}, but this node supports at most \
         level {supported}: {}", dir.display(),
        if *required > Feature::LEVEL_MAX { "run a newer release" } else { "raise --max-feature-level" }
    )]
    FeatureLevel {
        /// The directory.
        dir: PathBuf,
        /// The level that the directory requires.
        required: u32,
        /// The newest level that this node supports.
        supported: u32,
    },
    /// The log can't be opened.
    #[error(transparent)]
    Log(#[from] wal::OpenError),
    /// The log can't be read or written during start.
    #[error(transparent)]
    LogWrite(#[from] wal::WalError),
    /// A membership in the log cannot be decoded.
    #[error(
        "the log holds a membership that this release cannot decode: use the release that wrote it, or a newer one"
    )]
    Membership,
    /// The log and the state machine are inconsistent.
    #[error(
        "the state machine in {} is at {applied}, but the log ends at {last} and no snapshot \
         explains it: parts of the data directory are missing or of different age; start it \
         with an empty directory and run `kontiki member replace`, or, if it is the only node, \
         restore a backup", dir.display()
    )]
    Mismatch {
        /// The directory.
        dir: PathBuf,
        /// The state machine's applied index.
        applied: stdx::LogIndex,
        /// The log's last index.
        last: stdx::LogIndex,
    },
    /// The storage engine can't be opened.
    #[error("could not open the storage engine in {}", dir.display())]
    Engine {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        source: engine::EngineError,
    },
    /// This node's data is corrupt, and resyncing from its peers failed.
    #[error(
        "this node can't read its data, and could not resync from its peers: {reason}; start them \
         first. If a majority of them is lost for good, see `kontiki recover`"
    )]
    Unrepaired {
        /// The reason that the resync failed.
        reason: Box<str>,
        /// The corruption.
        #[source]
        damage: Box<Self>,
    },
    /// The cluster refused to add this node.
    #[error("could not join: {reason}")]
    Join {
        /// The reason.
        reason: Box<str>,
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
