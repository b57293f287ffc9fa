//! Errors returned to callers that wait on a group.

use core::time::Duration;
use std::sync::Arc;

use stdx::NodeId;
use thiserror::Error;

/// A failure to execute commands. Only [`Self::Unknown`] leaves the outcome open.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ExecuteError {
    /// Not executed: there is no leader, or it is unreachable.
    #[error("no leader: try again")]
    NoLeader {
        /// The presumed leader.
        leader: Option<NodeId>,
    },
    /// Not executed: too many writes are in flight.
    #[error("overloaded: too many writes are in flight; try again later")]
    Overloaded,
    /// Not executed: the commands exceed the size of an entry.
    #[error("{bytes} bytes of commands exceed the limit of {bytes_max}")]
    TooLarge {
        /// Encoded size of the commands.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// Not executed: the node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// Not executed: no majority of the voters has free disk space.
    #[error("the disk is full: writes are refused until there is space again")]
    DiskFull,
    /// The commands may have been executed, may be executed later, or never.
    #[error("the outcome is unknown: the commands may have been executed")]
    Unknown,
}

/// A failure to serve a read. It is safe to retry.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ReadError {
    /// There is no leader, or it is unreachable.
    #[error("no leader: try again")]
    NoLeader {
        /// The presumed leader.
        leader: Option<NodeId>,
    },
    /// Too many reads are waiting.
    #[error("overloaded: too many reads are pending; try again later")]
    Overloaded,
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// The node cannot prove the staleness bound, and the leader is unreachable.
    #[error(
        "this node can't prove that its data is at most {bound:?} old: it can't reach the leader, \
         or is lagging"
    )]
    TooOld {
        /// The staleness bound.
        bound: Duration,
    },
    /// This node cannot write its log, so it lags behind the others.
    #[error(
        "this node can't follow the leader, because its disk is full or stalled: try another node"
    )]
    Behind,
    /// The leader did not confirm the read in time.
    #[error("timed out while waiting for the leader's confirmation: try again")]
    TimedOut,
}

/// A failed membership change or leadership transfer.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum AdminError {
    /// This node is not the leader.
    #[error("this node is not the leader{}", leader_hint(*leader, address.as_deref()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
        /// The leader's gRPC address, if known.
        address: Option<Arc<str>>,
    },
    /// The request is invalid, or conflicts with another one.
    #[error("{reason}")]
    Refused {
        /// The reason.
        reason: Box<str>,
    },
    /// The request timed out, and may still take effect.
    #[error("timed out; the change may still take effect: check the cluster's status")]
    TimedOut,
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// The node lost its leadership meanwhile; the request may have taken effect.
    #[error("the outcome is unknown: check the cluster's status")]
    Unknown,
}

fn leader_hint(leader: Option<NodeId>, address: Option<&str>) -> String {
    match (leader, address) {
        (Some(leader), Some(address)) => format!("; {leader} at {address} is"),
        (Some(leader), None) => format!("; {leader} is"),
        (None, _) => "; no leader is known".to_owned(),
    }
}
