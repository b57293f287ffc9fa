//! Typed events that report state changes to the driver.
//!
//! The core never logs. A driver turns events into log lines, metrics and replies to waiting
//! clients; a simulator hashes them into its trace.

use std::sync::Arc;

use stdx::{Instant, LogIndex, NodeId, Term};

use crate::membership::Membership;

/// Identifies a pending read; chosen by the caller, and unique while it is pending.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ReadToken(pub u64);

/// A node's current role.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum RoleKind {
    /// Accepts entries from a leader, or waits for one.
    Follower,
    /// Runs a pre-vote: asks whether an election could be won, without raising any term.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Accepts proposals and replicates the log.
    Leader,
}

/// Why a read failed. It had no effect, and may be retried.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReadFailure {
    /// The leader has changed or is unknown.
    LeaderChanged,
    /// The leader didn't answer in time.
    TimedOut,
}

/// The outcome of a leadership transfer, at the leader that started it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TransferOutcome {
    /// Another member leads a newer term, or is about to.
    SteppedDown,
    /// The target didn't take over in time; this node remains leader and accepts proposals again.
    TimedOut,
    /// The target is no longer a voter.
    TargetRemoved,
}

/// An event for the node's driver.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// The node's role changed.
    RoleChanged {
        /// The previous role.
        from: RoleKind,
        /// The new role.
        to: RoleKind,
        /// The term it happened in.
        term: Term,
        /// The cause.
        reason: RoleReason,
    },
    /// The presumed leader has changed; `None` while none is known.
    LeaderChanged {
        /// The leader, possibly this node.
        leader: Option<NodeId>,
        /// Its term.
        term: Term,
    },
    /// A newer term was seen or started.
    TermChanged {
        /// The new term.
        term: Term,
    },
    /// The read may be served from the state machine as it is now.
    ReadReady {
        /// The read.
        token: ReadToken,
        /// The index it linearizes after; applied here already.
        index: LogIndex,
    },
    /// The read can't be served; nothing happened.
    ReadFailed {
        /// The read.
        token: ReadToken,
        /// The cause.
        reason: ReadFailure,
    },
    /// The leader's lease was acquired (with its initial expiry) or dropped (`None`). One that is
    /// merely not renewed in time isn't reported: see [`crate::Raft::lease_until`].
    LeaseChanged {
        /// When it ends unless renewed.
        until: Option<Instant>,
    },
    /// The effective membership changed: an entry was appended, truncated or snapshotted.
    MembershipChanged {
        /// The index of the entry or log base that holds it.
        index: LogIndex,
        /// The members.
        membership: Arc<Membership>,
    },
    /// The effective membership is committed, and can no longer be rolled back.
    MembershipCommitted {
        /// The entry.
        index: LogIndex,
        /// The members.
        membership: Arc<Membership>,
    },
    /// A transfer that this node started is over.
    TransferEnded {
        /// The transfer's target.
        to: NodeId,
        /// How it ended.
        outcome: TransferOutcome,
    },
    /// Entries from this index on were replaced here. The outcome of proposals there is *unknown*:
    /// another node may still hold one, lead later and commit it. A proposal is certainly lost only
    /// once an entry of another term is applied at its index.
    Truncated {
        /// The first truncated index.
        from: LogIndex,
    },
    /// A follower needs a snapshot, because the entries it misses are compacted.
    SnapshotStarted {
        /// The follower.
        to: NodeId,
    },
    /// A follower has installed the snapshot, and replication resumes.
    SnapshotSent {
        /// The follower.
        to: NodeId,
        /// The snapshot's index.
        index: LogIndex,
    },
    /// This node replaced its state by a snapshot.
    SnapshotInstalled {
        /// The snapshot's index.
        index: LogIndex,
    },
    /// This new leader defers commits until then, because an earlier leader may still have a lease.
    LeaseWait {
        /// By this node's clock.
        until: Instant,
    },
    /// The oldest disk write has been in flight for too long: the node transfers leadership or
    /// steps down, and does not campaign until the disk responds.
    DiskStalled {
        /// When that write was issued.
        since: Instant,
    },
    /// A peer sent a message that violates the protocol; it was dropped.
    Misbehaved {
        /// The peer.
        peer: NodeId,
        /// The violation.
        what: Misbehaviour,
    },
}

/// The reason for a role change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RoleReason {
    /// The election timeout elapsed without contact from a leader.
    ElectionTimeout,
    /// Enough voters would vote for this node.
    PreVoteWon,
    /// A quorum voted for this node.
    Elected,
    /// A quorum refused.
    Refused,
    /// A peer is in a newer term.
    NewerTerm,
    /// Another node leads this term.
    LeaderFound,
    /// The leader asked this node to take over.
    TransferReceived,
    /// Check-quorum failed: no quorum responded within an election timeout.
    QuorumLost,
    /// A majority didn't renew the lease in time.
    LeaseLost,
    /// This node is no longer a voter.
    Removed,
    /// A disk write timed out.
    DiskStalled,
}

/// A peer's protocol violation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Misbehaviour {
    /// Two leaders in one term.
    SecondLeader,
    /// Entries that contradict what is committed here.
    ContradictsCommitted,
    /// A snapshot chunk with a wrong checksum.
    ChunkChecksum,
    /// An acknowledgement of entries that were never sent, or that the peer has lost since, as
    /// after a start from an earlier copy of its disk. Such a peer must be replaced.
    AcknowledgedTooMuch,
    /// Entries that aren't in order.
    EntriesOutOfOrder,
}
