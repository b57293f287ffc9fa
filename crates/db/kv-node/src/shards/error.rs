//! Errors of configuration changes.

use kv_core::{ReplyError, SlotSet};
use shard_core::ChangeError;
use stdx::NodeId;
use thiserror::Error;

use crate::error::{AdminError, ExecuteError, ReadError};

/// Why a change was not made.
#[derive(Debug, Error)]
pub enum ShardError {
    /// The change is invalid.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The node is not a member of the cluster, so it cannot host a group.
    #[error("node {} is not a member of the cluster", .0.get())]
    NotAMember(NodeId),
    /// The latest configuration can't be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Writing the configuration failed, or has an unknown outcome.
    #[error(transparent)]
    Execute(#[from] ExecuteError),
    /// The members of a group can't be changed at the moment.
    #[error(transparent)]
    Members(#[from] AdminError),
    /// Concurrent changes won every attempt.
    #[error("too many concurrent configuration changes: try again later")]
    Contended,
    /// The configuration is no longer retained. Only the last thousand are, and fewer of large
    /// ones.
    #[error("configuration {0} does not exist, or is no longer retained")]
    Forgotten(u64),
    /// A node that was declared lost is connected to the cluster.
    #[error("node {} is running, and has its data: stop it, or do not name it as lost", .0.get())]
    NotLost(NodeId),
    /// The nodes that were declared lost are needed for a majority of the cluster's voters.
    #[error(
        "the cluster has no majority without these nodes, so it cannot recover single groups: \
         stop all nodes, and name the survivors' directories"
    )]
    NoMajority,
    /// No survivor has some slots.
    #[error("no surviving replica has the keys of slots {0}")]
    Missing(Box<SlotSet>),
    /// The cluster does not use the formats of a recovery yet.
    #[error(
        "the recovery of single groups needs feature level 13: stop all nodes, and name their directories"
    )]
    LevelTooLow,
    /// The state machine refused.
    #[error("this cluster's groups can't be changed: {0}")]
    Refused(ReplyError),
}
