//! Errors returned to callers that wait on a group.

use core::time::Duration;
use std::sync::Arc;

use stdx::NodeId;
use thiserror::Error;

/// Why commands were not executed, or may not have been.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ExecuteError {
    /// Certainly not executed: nobody leads right now, or the leader can't be reached.
    #[error("no leader: try again")]
    NoLeader {
        /// Who is thought to lead.
        leader: Option<NodeId>,
    },
    /// Certainly not executed: too much is under way.
    #[error("overloaded: too many writes are under way; try again later")]
    Overloaded,
    /// Certainly not executed: it can never be.
    #[error("{bytes} bytes of commands exceed the limit of {bytes_max}")]
    TooLarge {
        /// Encoded size of the commands.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// Certainly not executed: the node is on its way out.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// Certainly not executed: the leader's disk is full.
    #[error("the disk is full: writes are refused until there is space again")]
    DiskFull,
    /// The commands may have been executed, may be executed later, or never.
    #[error("the outcome is unknown: the commands may have been executed")]
    Unknown,
}

/// Why a linearizable read can't be served. Nothing happened: try again.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ReadError {
    /// Nobody leads right now, or the leader can't be reached.
    #[error("no leader: try again")]
    NoLeader {
        /// Who is thought to lead.
        leader: Option<NodeId>,
    },
    /// Too many reads wait.
    #[error("overloaded: too many reads wait; try again later")]
    Overloaded,
    /// The node is on its way out.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// What this node has may be older than the read tolerates, and the leader can't be asked.
    #[error(
        "this node can't prove that its data is at most {bound:?} old: it doesn't reach the leader, \
         or falls behind"
    )]
    TooOld {
        /// How old it might have been.
        bound: Duration,
    },
    /// This node's log can't be written, so it falls behind the others.
    #[error(
        "this node can't follow the leader, because its disk is full or hangs: ask another one"
    )]
    Behind,
    /// The confirmation did not come in time.
    #[error("timed out while waiting for the leader's confirmation: try again")]
    TimedOut,
}

/// Why a change of members or of the leader was not made.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum AdminError {
    /// Only the leader can do it.
    #[error("this node is not the leader{}", leader_hint(*leader, address.as_deref()))]
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
        /// The address of its gRPC door, if known.
        address: Option<Arc<str>>,
    },
    /// It makes no sense, or not now.
    #[error("{reason}")]
    Refused {
        /// Why.
        reason: Box<str>,
    },
    /// It did not happen in time; it may still.
    #[error("timed out; it may still happen: look at the status")]
    TimedOut,
    /// The node is on its way out.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// Leadership was lost on the way: it may have happened.
    #[error("the outcome is unknown: look at the status")]
    Unknown,
}

fn leader_hint(leader: Option<NodeId>, address: Option<&str>) -> String {
    match (leader, address) {
        (Some(leader), Some(address)) => format!("; {leader} at {address} is"),
        (Some(leader), None) => format!("; {leader} is"),
        (None, _) => "; nobody is at the moment".to_owned(),
    }
}
