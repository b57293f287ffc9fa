//! The types of a node's status.

use core::time::Duration;
use std::net::SocketAddr;
use std::sync::Arc;

use engine::EngineStats;
use raft::{LeasePolicy, Zone};
use stdx::{LogIndex, NodeId, Term};

use crate::condition::Condition;
use crate::visitors::CountsByFrontend;

/// A node's Raft role.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Runs a pre-vote, to check whether it could win an election.
    PreCandidate,
    /// Stands for election.
    Candidate,
    /// Leads.
    Leader,
    /// Receives the log but does not vote.
    Learner,
}

impl Role {
    /// The role's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Learner => "learner",
        }
    }
}

/// A snapshot of a node's status.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// This node.
    pub node_id: NodeId,
    /// The cluster it belongs to, as 16 hexadecimal digits.
    pub cluster_id: Box<str>,
    /// Its role.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The known leader.
    pub leader: Option<NodeId>,
    /// The leader's gRPC address, if known.
    pub leader_address: Option<Arc<str>>,
    /// The last index of its log.
    pub last_index: LogIndex,
    /// The last index that is on its own disk.
    pub durable: LogIndex,
    /// The last index known to be committed.
    pub committed: LogIndex,
    /// The last index that is in the state machine.
    pub applied: LogIndex,
    /// The first index that is still in the log.
    pub first_index: LogIndex,
    /// All members and, at the leader, their progress.
    pub members: Vec<MemberStatus>,
    /// Disk usage.
    pub disk: DiskStatus,
    /// The size of the data.
    pub data: DataStatus,
    /// The number of watches on this node.
    pub watches: u64,
    /// Time since the node started.
    pub uptime: Duration,
    /// Whether linearizable reads can be served at once.
    pub has_lease: bool,
    /// The lease policy, as last applied here.
    pub lease_policy: LeasePolicy,
    /// The preferred zones for leaders, best first.
    pub preferred_zones: Vec<Zone>,
    /// The number of zones that a commit must span; 0 and 1 impose no constraint.
    pub commit_zones: u8,
    /// Its problems, the most urgent first.
    pub conditions: Vec<Condition>,
    /// The line frontend's counters.
    pub line: LineStatus,
    /// The connection counts of each frontend.
    pub connections: CountsByFrontend,
}

impl NodeStatus {
    /// The text of the most urgent condition.
    #[must_use]
    pub fn trouble(&self) -> Option<&str> {
        self.conditions.first().map(|condition| &*condition.text)
    }
}

/// The name of a policy in commands and metrics.
#[must_use]
pub const fn lease_policy_name(policy: LeasePolicy) -> &'static str {
    match policy {
        LeasePolicy::Promised => "promised",
        LeasePolicy::Off => "off",
        LeasePolicy::WaitOut(_) => "wait-out",
        LeasePolicy::Log(..) => "log",
    }
}

/// One member of the cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MemberStatus {
    /// Its id.
    pub node_id: NodeId,
    /// Its gRPC address, if known.
    pub address: Option<Arc<str>>,
    /// Whether it is a voter.
    pub voter: bool,
    /// The last index known to be on its disk; zero except at the leader.
    pub matched: LogIndex,
    /// Entries that it still lacks; zero except at the leader.
    pub lag: u64,
    /// The state of replication to it, as text.
    pub state: &'static str,
    /// Its zone, if it has one.
    pub zone: Option<Zone>,
    /// Its wall clock's offset from the cluster's in milliseconds, if it has reported recently.
    pub clock_ahead_ms: Option<i64>,
}

/// A node's disk usage.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DiskStatus {
    /// Bytes of the log.
    pub wal_bytes: u64,
    /// Files of the log.
    pub wal_segments: u64,
    /// Bytes of the engine.
    pub engine_bytes: u64,
    /// Whether writes are refused because the disk is full.
    pub full: bool,
    /// Checkpoints of the data since the start.
    pub saves: u64,
    /// The last of them, if there was one.
    pub saved: Option<Saved>,
}

/// A checkpoint of the data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Saved {
    /// Its completion time, in seconds since 1970.
    pub at_seconds: u64,
    /// Its duration.
    pub took_seconds: u64,
}

/// The size of a node's data.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DataStatus {
    /// Keys.
    pub keys: u64,
    /// Keys with an expiry.
    pub expiring_keys: u64,
    /// Keys that have expired since the start, including expirations replayed from the log.
    pub expired_keys: u64,
    /// Bytes that keys and values take in memory.
    pub memory_bytes: u64,
}

impl DataStatus {
    pub(crate) const fn of(stats: &EngineStats) -> Self {
        Self {
            keys: stats.keys,
            expiring_keys: stats.expiring_keys,
            expired_keys: stats.expired_keys,
            memory_bytes: stats.resident_bytes,
        }
    }
}

/// The line frontend's counters since the node started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LineStatus {
    /// Its address; `None` if it was never started.
    pub address: Option<SocketAddr>,
    /// Clients that are connected.
    pub active: u64,
    /// Clients that have disconnected, for any reason.
    pub dropped: u64,
    /// Clients that were refused because there were too many.
    pub refused: u64,
    /// Lines that were executed or invalid.
    pub requests: u64,
    /// Lines that were answered with an error.
    pub errors: u64,
    /// Replies that were dropped because a client did not read them.
    pub answers_dropped: u64,
}
