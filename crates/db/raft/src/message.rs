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
/// acknowledgements of its former stay (trap 6). The session is the index of the
/// membership entry that added it (or of the leader's first entry), which no leader
/// of that term uses twice.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Session(pub u64);

/// A numbered round of heartbeats of one leader in one term; counts from 1.
///
/// A quorum that answered a round still followed this leader when the round was sent.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Round(pub u64);

/// A snapshot at its sender; another snapshot, or one of another node, has another id.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct SnapshotId(pub u64);

/// Everything members say to each other.
#[derive(Clone, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum Message {
    /// "Would you vote for me?"
    RequestPreVote(RequestPreVote) = 1,
    /// The answer; changes nothing anywhere.
    RequestPreVoteReply(RequestPreVoteReply) = 2,
    /// "Vote for me."
    RequestVote(RequestVote) = 3,
    /// The answer; a granted vote is a promise.
    RequestVoteReply(RequestVoteReply) = 4,
    /// Entries, a heartbeat, or news of the commit index.
    AppendEntries(AppendEntries) = 5,
    /// The answer; an acceptance is a promise.
    AppendEntriesReply(AppendEntriesReply) = 6,
    /// A chunk of a snapshot.
    InstallSnapshot(InstallSnapshot) = 7,
    /// The answer; an installation is a promise.
    InstallSnapshotReply(InstallSnapshotReply) = 8,
    /// "Campaign now: I hand over to you."
    TimeoutNow(TimeoutNow) = 9,
    /// "From which index on may I serve reads?"
    ReadIndex(ReadIndex) = 10,
    /// The answer.
    ReadIndexReply(ReadIndexReply) = 11,
    /// "You need a snapshot, and that member is near you."
    SnapshotOffer(SnapshotOffer) = 12,
    /// "Send me a chunk of a snapshot."
    PullSnapshot(PullSnapshot) = 13,
    /// That chunk.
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
    /// The term asked for if granted, else the voter's own (trap 9a: a refusal must
    /// teach a newer term).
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
    /// The old leader's permission to campaign although it was heard just now.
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
/// The leader may take it back: heartbeats say up to which number tickets are revoked,
/// and a voter that acknowledged such a heartbeat no longer honours them. That is what
/// makes it safe to regain a lease after a transfer that failed (trap 13).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TransferTicket {
    /// The term of the leader that hands over.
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
    /// A true time by which the last entry of the sender's log was appended; zero if it can't
    /// tell.
    pub appended_by: u64,
}

/// Entries, a heartbeat (no entries), or news of the commit index (likewise).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AppendEntries {
    /// The leader's term.
    pub term: Term,
    /// The follower's membership session.
    pub session: Session,
    /// The entry before the first one here; zero means "nothing claimed".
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
    /// For how long after receipt the follower refuses to vote for others: the leader
    /// needn't assume that all nodes are configured alike (trap 15).
    pub promise: Duration,
    /// The follower's disk is in no state to lead with.
    pub unfit: bool,
    /// Whether the entries fit.
    pub outcome: AppendOutcome,
}

/// Whether entries fit onto a follower's log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AppendOutcome {
    /// They did.
    Accepted {
        /// The follower's log equals the leader's through here, durably.
        matched: LogIndex,
        /// The same in memory; what lies between is being written.
        received: LogIndex,
    },
    /// The entry before them is missing or of another term.
    Rejected {
        /// `prev_index` of the request, to tell a late reply.
        prev_index: LogIndex,
        /// The best place where the logs may agree: the follower's last index, not
        /// after `prev_index`, whose term isn't newer than `prev_term` ...
        hint_index: LogIndex,
        /// ... and that term. The leader skips its own newer terms in turn, so that
        /// each round trip passes a whole term, not an entry.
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
    /// It holds the first `offset` bytes: go on from there.
    Received {
        /// Bytes held.
        offset: u64,
    },
    /// Its log equals the leader's through here, durably; no more is needed.
    Installed {
        /// That index.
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
    /// A snapshot of a state before this index is of no use.
    pub floor: LogIndex,
}

/// Asks a member that doesn't lead for a chunk of a snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PullSnapshot {
    /// The sender's term.
    pub term: Term,
    /// The snapshot; `None` for any that is recent enough.
    pub snapshot: Option<SnapshotId>,
    /// The chunk's offset.
    pub offset: u64,
    /// A snapshot of a state before this index is of no use.
    pub floor: LogIndex,
}

/// Answers a [`PullSnapshot`]. It promises nothing and says nothing about who leads.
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

/// Asks the leader for an index from which on a batch of reads may be served.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReadIndex {
    /// The follower's term.
    pub term: Term,
    /// Names the batch; never used again by this node.
    pub batch: u64,
}

/// Answers a [`ReadIndex`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReadIndexReply {
    /// The answering node's term.
    pub term: Term,
    /// As in the request.
    pub batch: u64,
    /// The index; `None` if this node can't say, for instance because it doesn't lead.
    pub index: Option<LogIndex>,
}

impl Message {
    /// The term the sender speaks for.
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
