//! Messages between members: request/reply pairs, leadership transfer, read index requests and
//! snapshot delegation.
//!
//! Pairs are named as in the paper. Variant numbers are the wire values; zero is reserved, and
//! retired numbers are never reused.
//!
//! Some replies are *promises*: a granted vote, an acknowledged append, an installed snapshot. They
//! must survive a crash, so they are sent only once the state is durable. The types in `persist.rs`
//! enforce this.

use core::time::Duration;

use bytes::Bytes;
use stdx::{LogIndex, NodeId, Term};

use crate::entry::{Entries, LogBase};

/// A message and the member it is for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Envelope {
    /// The member it is for.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

/// Distinguishes a member's successive memberships in the group.
///
/// A node that was removed and added again within one term must not be credited with
/// acknowledgements from its earlier membership (trap 6 in `TRAPS.md`). The session is the index of
/// the membership entry that added it (or of the leader's first entry), which no leader of that
/// term uses twice.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Session(pub u64);

/// A numbered round of heartbeats of one leader in one term; counts from 1.
///
/// A quorum that answered a round still followed this leader when the round was sent.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Round(pub u64);

/// Identifies a snapshot. Ids differ between snapshots and between senders.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct SnapshotId(pub u64);

/// A message between members.
#[derive(Clone, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum Message {
    /// A pre-vote request.
    RequestPreVote(RequestPreVote) = 1,
    /// The reply, which changes no state.
    RequestPreVoteReply(RequestPreVoteReply) = 2,
    /// A vote request.
    RequestVote(RequestVote) = 3,
    /// The reply; a granted vote must be durable first.
    RequestVoteReply(RequestVoteReply) = 4,
    /// Entries, a heartbeat, or an update of the commit index.
    AppendEntries(AppendEntries) = 5,
    /// The reply; accepted entries must be durable first.
    AppendEntriesReply(AppendEntriesReply) = 6,
    /// A chunk of a snapshot.
    InstallSnapshot(InstallSnapshot) = 7,
    /// The reply; an installation must be durable first.
    InstallSnapshotReply(InstallSnapshotReply) = 8,
    /// A leadership transfer: the receiver campaigns immediately.
    TimeoutNow(TimeoutNow) = 9,
    /// A follower's request for a read index.
    ReadIndex(ReadIndex) = 10,
    /// The answer.
    ReadIndexReply(ReadIndexReply) = 11,
    /// Directs a follower to fetch a snapshot from a nearby member.
    SnapshotOffer(SnapshotOffer) = 12,
    /// A request for a snapshot chunk.
    PullSnapshot(PullSnapshot) = 13,
    /// The requested snapshot chunk.
    SnapshotPiece(SnapshotPiece) = 14,
}

/// Asks whether a campaign for `term` would get this vote.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestPreVote {
    /// The term the sender would campaign for: its own plus one.
    pub term: Term,
    /// The sender's last entry.
    pub last_index: LogIndex,
    /// The term of that entry.
    pub last_term: Term,
}

/// Answers a [`RequestPreVote`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestPreVoteReply {
    /// The term asked for if granted, else the voter's own (trap 9a in `TRAPS.md`: a refusal must
    /// convey a newer term).
    pub term: Term,
    /// Whether the vote would be given.
    pub granted: bool,
}

/// Asks for a vote.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestVote {
    /// The term the sender campaigns for.
    pub term: Term,
    /// The sender's last entry.
    pub last_index: LogIndex,
    /// The term of that entry.
    pub last_term: Term,
    /// The old leader's permission to campaign although it is alive.
    pub transfer: Option<TransferTicket>,
    /// The sender's knowledge of leases, and the lease that it would claim.
    pub lease: LeaseClaim,
}

/// A candidate's statement about leases.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LeaseClaim {
    /// The longest lease that any member may hold, as far as the sender knows. A voter that has
    /// lost its state must assume it.
    pub longest: Duration,
    /// The time, from this message's creation, for which the sender would serve inherited reads if
    /// elected.
    pub inherit: Duration,
}

/// Answers a [`RequestVote`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestVoteReply {
    /// The voter's term.
    pub term: Term,
    /// Whether it voted for the sender.
    pub granted: bool,
    /// The remaining time of old leases, as far as the voter knows; counted from receipt.
    pub old_lease: Duration,
}

/// A leader's permission to override the promise not to vote while it is alive.
///
/// The leader may revoke it: heartbeats carry the highest revoked ticket number, and a voter that
/// acknowledged such a heartbeat no longer honours them. That is what makes it safe to regain a
/// lease after a transfer that failed (trap 13 in `TRAPS.md`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TransferTicket {
    /// The term of the transferring leader.
    pub term: Term,
    /// The attempt's number, from 1.
    pub number: u32,
    /// No member needs to wait for that leader's lease, or for an earlier one.
    pub void: bool,
}

/// The lease information in a leader's message.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LeaseGrant {
    /// The time, from sending, for which the leader relies on the receiver. Zero unless leases are
    /// waited out and one can be acquired.
    pub duration: Duration,
    /// A true time by which the last entry of the sender's log was appended; zero if unknown.
    pub appended_by: u64,
}

/// Entries or, without any, a heartbeat or an update of the commit index.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AppendEntries {
    /// The leader's term.
    pub term: Term,
    /// The follower's membership session.
    pub session: Session,
    /// The index that precedes the entries. Zero matches every log.
    pub prev_index: LogIndex,
    /// The term of that entry.
    pub prev_term: Term,
    /// The leader's commit index.
    pub commit: LogIndex,
    /// The newest round when this was sent.
    pub round: Round,
    /// Transfer tickets up to this number are void.
    pub revoked: u32,
    /// The sender's lease.
    pub lease: LeaseGrant,
    /// The entries, in order, without gaps.
    pub entries: Entries,
}

/// Answers an [`AppendEntries`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AppendEntriesReply {
    /// The follower's term.
    pub term: Term,
    /// As in the request.
    pub session: Session,
    /// As in the request.
    pub round: Round,
    /// For how long after receipt the follower refuses to vote for others: the leader needn't
    /// assume that all nodes are configured alike (trap 15 in `TRAPS.md`).
    pub promise: Duration,
    /// The follower's disk is unfit for a leader.
    pub unfit: bool,
    /// The result of the consistency check.
    pub outcome: AppendOutcome,
}

/// The result of a follower's log consistency check.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AppendOutcome {
    /// The entries were accepted.
    Accepted {
        /// The last durable index that matches the leader's log.
        matched: LogIndex,
        /// The last matching index in memory; the entries after `matched` are being written.
        received: LogIndex,
    },
    /// The entry before them is missing or of another term.
    Rejected {
        /// `prev_index` of the request, to detect a stale reply.
        prev_index: LogIndex,
        /// The conflict hint: the follower's last index, up to `prev_index`, whose term is not
        /// newer than `prev_term`.
        hint_index: LogIndex,
        /// The term at `hint_index`. The leader skips its own newer terms in turn, so that each
        /// round trip passes a whole term, not an entry.
        hint_term: Term,
    },
}

/// A chunk of the state at `base`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct InstallSnapshot {
    /// The leader's term.
    pub term: Term,
    /// The follower's membership session.
    pub session: Session,
    /// The newest round when this was sent.
    pub round: Round,
    /// Transfer tickets up to this number are void.
    pub revoked: u32,
    /// The sender's lease.
    pub lease: LeaseGrant,
    /// The log position and membership of the snapshot.
    pub base: LogBase,
    /// The snapshot that this chunk belongs to.
    pub snapshot: SnapshotId,
    /// The chunk's offset in the snapshot.
    pub offset: u64,
    /// CRC32C of `data`.
    pub crc: u32,
    /// Whether it is the last chunk.
    pub done: bool,
    /// The chunk.
    pub data: Bytes,
}

/// Answers an [`InstallSnapshot`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InstallSnapshotReply {
    /// The follower's term.
    pub term: Term,
    /// As in the request.
    pub session: Session,
    /// As in the request.
    pub round: Round,
    /// As in [`AppendEntriesReply::promise`].
    pub promise: Duration,
    /// As in the request.
    pub snapshot: SnapshotId,
    /// The follower's progress.
    pub outcome: SnapshotOutcome,
}

/// A follower's progress with a snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SnapshotOutcome {
    /// The follower has the first `offset` bytes; the leader continues from there.
    Received {
        /// The number of bytes stored.
        offset: u64,
    },
    /// The follower's log durably matches the leader's through `index`; the transfer is complete.
    Installed {
        /// The last matching index.
        index: LogIndex,
    },
}

/// Directs a follower to fetch a snapshot from a member other than its leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SnapshotOffer {
    /// The leader's term.
    pub term: Term,
    /// The follower's membership session.
    pub session: Session,
    /// The member to fetch from.
    pub source: NodeId,
    /// The minimum index of a usable snapshot.
    pub floor: LogIndex,
}

/// Requests a snapshot chunk from a member other than the leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PullSnapshot {
    /// The sender's term.
    pub term: Term,
    /// The snapshot; `None` for any that is recent enough.
    pub snapshot: Option<SnapshotId>,
    /// The chunk's offset.
    pub offset: u64,
    /// The minimum index of a usable snapshot.
    pub floor: LogIndex,
}

/// Answers a [`PullSnapshot`]. It acknowledges nothing and implies nothing about the leader.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SnapshotPiece {
    /// The sender's term.
    pub term: Term,
    /// The log position and membership of the snapshot.
    pub base: LogBase,
    /// The snapshot that this chunk belongs to.
    pub snapshot: SnapshotId,
    /// The chunk's offset in the snapshot.
    pub offset: u64,
    /// CRC32C of `data`.
    pub crc: u32,
    /// Whether it is the last chunk.
    pub done: bool,
    /// The chunk.
    pub data: Bytes,
}

/// Asks the receiver to campaign at once.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TimeoutNow {
    /// The leader's term.
    pub term: Term,
    /// The number for the [`TransferTicket`].
    pub number: u32,
    /// The end of the sender's log when it gave up its lease, if a leader with exactly that log
    /// need not wait for any lease; otherwise zero.
    pub void_at: LogIndex,
}

/// Asks the leader for the read index of a batch of reads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReadIndex {
    /// The follower's term.
    pub term: Term,
    /// The batch's id, which this node never reuses.
    pub batch: u64,
}

/// Answers a [`ReadIndex`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReadIndexReply {
    /// The answering node's term.
    pub term: Term,
    /// As in the request.
    pub batch: u64,
    /// The read index; `None` if this node cannot provide one, for instance because it is not the
    /// leader.
    pub index: Option<LogIndex>,
}

impl Message {
    /// The term that the message carries.
    #[must_use]
    pub const fn term(&self) -> Term {
        match self {
            Self::RequestPreVote(message) => message.term,
            Self::RequestPreVoteReply(message) => message.term,
            Self::RequestVote(message) => message.term,
            Self::RequestVoteReply(message) => message.term,
            Self::AppendEntries(message) => message.term,
            Self::AppendEntriesReply(message) => message.term,
            Self::InstallSnapshot(message) => message.term,
            Self::InstallSnapshotReply(message) => message.term,
            Self::TimeoutNow(message) => message.term,
            Self::ReadIndex(message) => message.term,
            Self::ReadIndexReply(message) => message.term,
            Self::SnapshotOffer(message) => message.term,
            Self::PullSnapshot(message) => message.term,
            Self::SnapshotPiece(message) => message.term,
        }
    }

    /// Whether the message is short, keeps a leader in office or elects one, and causes no
    /// retransmission if it arrives early. See [`crate::Raft::on_overtake`]. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn may_overtake(&self) -> bool {
        match self {
            Self::AppendEntries(append) => append.entries.is_empty(),
            Self::AppendEntriesReply(reply) => {
                matches!(reply.outcome, AppendOutcome::Accepted { .. })
            }
            Self::RequestPreVote(_)
            | Self::RequestPreVoteReply(_)
            | Self::RequestVote(_)
            | Self::RequestVoteReply(_)
            | Self::ReadIndex(_)
            | Self::ReadIndexReply(_) => true,
            Self::InstallSnapshot(_)
            | Self::InstallSnapshotReply(_)
            | Self::TimeoutNow(_)
            | Self::SnapshotOffer(_)
            | Self::PullSnapshot(_)
            | Self::SnapshotPiece(_) => false,
        }
    }

    /// A copy without entries, which postpones the receiver's timeout but extends no lease. A driver
    /// may send it at any later time, since it is no more than a duplicate.
    ///
    /// A leader whose lease is waited out has none: it steps down when the lease ends, and every
    /// duplicate would make its successor wait longer.
    #[must_use]
    pub fn keepalive(&self) -> Option<Self> {
        match self {
            Self::AppendEntries(append) if !append.lease.duration.is_zero() => None,
            Self::AppendEntries(append) => {
                Some(Self::AppendEntries(AppendEntries { entries: Entries::default(), ..*append }))
            }
            Self::AppendEntriesReply(reply) => Some(Self::AppendEntriesReply(*reply)),
            _ => None,
        }
    }
}

macro_rules! into_message {
    ($($name:ident),+ $(,)?) => {$(
        impl From<$name> for Message {
            fn from(message: $name) -> Self {
                Self::$name(message)
            }
        }
    )+};
}

into_message!(
    RequestPreVote,
    RequestPreVoteReply,
    RequestVote,
    RequestVoteReply,
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    TimeoutNow,
    ReadIndex,
    ReadIndexReply,
    SnapshotOffer,
    PullSnapshot,
    SnapshotPiece,
);
