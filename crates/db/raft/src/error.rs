//! Errors returned to the driver. An error leaves the state unchanged.

use stdx::NodeId;

use crate::membership::ChangeError;

/// Why a proposal was rejected. It will never be executed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// Only the leader takes proposals.
    #[error("not the leader{}", hint_text(*.hint))]
    NotLeader {
        /// The presumed leader.
        hint: Option<NodeId>,
    },
    /// The payload exceeds the entry size limit.
    #[error("an entry of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The limit on uncommitted bytes is reached.
    #[error("{bytes} bytes of proposals are uncommitted, and the limit is {bytes_max}: try again")]
    Overloaded {
        /// The bytes of uncommitted entries.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred to {to}: try again there")]
    Transferring {
        /// The transfer's target.
        to: NodeId,
    },
    /// An earlier leader may still have a lease, and this group's policy is to wait until it
    /// expires.
    #[error("an earlier leader's lease has not expired yet: try again")]
    LeaseWait,
}

/// Why a membership change was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes members.
    #[error("not the leader{}", hint_text(*.hint))]
    NotLeader {
        /// The presumed leader.
        hint: Option<NodeId>,
    },
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred to {to}: try again there")]
    Transferring {
        /// The transfer's target.
        to: NodeId,
    },
    /// No entry of the leader's own term is committed yet (trap 3 in `TRAPS.md`).
    #[error("the leader has not committed an entry of its term yet: try again")]
    TermNotCommitted,
    /// An earlier change is still in progress.
    #[error("an earlier membership change is still in progress: try again")]
    InProgress,
    /// The learner lags too far to be promoted.
    #[error(
        "{id} lags by {lag} entries, and the limit is {lag_max}: try again when it has caught up"
    )]
    LearnerBehind {
        /// The learner.
        id: NodeId,
        /// Its lag, in entries.
        lag: u64,
        /// The limit.
        lag_max: u64,
    },
    /// The change is invalid for the current membership.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// Why a transfer wasn't started.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TransferError {
    /// Only the leader can transfer leadership.
    #[error("not the leader{}", hint_text(*.hint))]
    NotLeader {
        /// The presumed leader.
        hint: Option<NodeId>,
    },
    /// Only another voter can take over.
    #[error("{to} is not another voter")]
    NotVoter {
        /// The requested target.
        to: NodeId,
    },
    /// No other voter is responsive.
    #[error("no other voter answers")]
    NoTarget,
    /// A transfer is in progress.
    #[error("leadership is being transferred to {to} already")]
    InProgress {
        /// The transfer's target.
        to: NodeId,
    },
}

/// Why a read was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ReadError {
    /// No leader is known.
    #[error("no leader is known: try again")]
    NoLeader,
    /// Too many reads are pending.
    #[error("{count} reads are already waiting for a quorum: try again")]
    Overloaded {
        /// The number of pending reads.
        count: usize,
    },
}

fn hint_text(hint: Option<NodeId>) -> String {
    hint.map_or_else(String::new, |id| format!("; {id} may be"))
}
