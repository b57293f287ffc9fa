//! The leader's replication state for each follower.
//!
//! A follower is *probed*, one message at a time, until the leader finds where their logs match.
//! Appends are then *streamed*: pipelined without waiting for replies, to hide latency, within
//! limits on messages and bytes in flight. A follower that needs compacted entries gets a
//! *snapshot*.

use std::collections::VecDeque;

use stdx::{Instant, LogIndex, NodeId};

use crate::config::Config;
use crate::entry::LogBase;
use crate::fetch::FetchId;
use crate::message::{Round, Session, SnapshotId};

/// The replication state of a follower.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum ProgressState {
    /// One message at a time, to find where the logs match.
    Probe,
    /// Pipelined messages, without waiting for each reply.
    Replicate,
    /// The entries that it needs are compacted, so it gets a snapshot.
    Snapshot,
}

/// A follower's replication progress, for monitoring.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PeerProgress {
    /// The follower.
    pub id: NodeId,
    /// Whether its vote counts.
    pub voter: bool,
    /// Its membership session.
    pub session: Session,
    /// The last durable index that matches the leader's log.
    pub matched: LogIndex,
    /// The next entry to send.
    pub next: LogIndex,
    /// Its replication state.
    pub state: ProgressState,
    /// The number of the leader's entries that it has not acknowledged.
    pub lag: u64,
    /// The time of its last message.
    pub last_heard: Instant,
    /// It reports that its disk is unfit for a leader.
    pub unfit: bool,
}

/// The halves of a joint configuration in which a node votes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Seat {
    pub(crate) incoming: bool,
    pub(crate) outgoing: bool,
}

impl Seat {
    pub(crate) const fn votes(self) -> bool {
        self.incoming || self.outgoing
    }
}

/// The leader's state for one follower.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) seat: Seat,
    pub(crate) session: Session,
    /// Invariant: below `next`.
    pub(crate) matched: LogIndex,
    /// The round in which `matched` last advanced. Later rounds were sent after that.
    pub(crate) matched_round: Round,
    pub(crate) next: LogIndex,
    pub(crate) flow: Flow,
    /// The newest heartbeat round that it acknowledged.
    pub(crate) acked_round: Round,
    /// The expiry of its promise not to vote, as the leader counts it.
    pub(crate) lease_end: Instant,
    pub(crate) last_contact: Instant,
    /// It reports that its disk is unfit for a leader.
    pub(crate) unfit: bool,
    /// The last commit index sent to it.
    pub(crate) commit_sent: LogIndex,
    /// The index that its pending reads wait for.
    pub(crate) awaited: LogIndex,
    /// When entries were last sent, and in which round, to detect their loss.
    pub(crate) sent_at: Instant,
    pub(crate) sent_round: Round,
    /// When a message last overtook what had been sent to it.
    pub(crate) overtaken_at: Instant,
    /// Entries are being read from disk for it.
    pub(crate) fetch: Option<FetchId>,
    /// A heartbeat is due.
    pub(crate) heartbeat_due: bool,
}

/// The data in flight to a follower.
#[derive(Clone, Debug)]
pub(crate) enum Flow {
    /// One message at a time; `waiting` for its answer.
    Probe {
        waiting: bool,
    },
    Replicate(Inflight),
    Snapshot(Sending),
}

/// Messages that were sent and not yet acknowledged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inflight {
    /// The last index and the bytes of each.
    messages: VecDeque<(LogIndex, usize)>,
    bytes: usize,
}

impl Inflight {
    pub(crate) fn add(&mut self, last: LogIndex, bytes: usize) {
        self.messages.push_back((last, bytes));
        self.bytes += bytes;
    }

    pub(crate) fn free_through(&mut self, matched: LogIndex) {
        while let Some(&(last, bytes)) = self.messages.front()
            && last <= matched
        {
            self.messages.pop_front();
            self.bytes -= bytes;
        }
    }

    pub(crate) fn is_full(&self, config: &Config) -> bool {
        self.messages.len() >= config.inflight_messages_max
            || self.bytes >= config.inflight_bytes_max
    }
}

/// A snapshot being sent to a follower.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sending {
    /// The snapshot, which the driver chooses with the first chunk.
    pub(crate) snapshot: Option<(SnapshotId, LogBase)>,
    /// Bytes that the follower holds.
    pub(crate) offset: u64,
    /// The driver is reading the next chunk.
    pub(crate) reading: bool,
    /// When the last chunk was sent or asked for.
    pub(crate) since: Instant,
    /// Its sender has not been chosen yet.
    pub(crate) undecided: bool,
    /// The member that sends the snapshot, if it is delegated.
    pub(crate) source: Option<NodeId>,
    /// When the delegated transfer last made progress.
    pub(crate) moved: Instant,
}

impl Peer {
    pub(crate) fn new(id: NodeId, session: Session, next: LogIndex, now: Instant) -> Self {
        Self {
            id,
            seat: Seat::default(),
            session,
            matched: LogIndex::ZERO,
            next,
            flow: Flow::Probe { waiting: false },
            acked_round: Round::default(),
            lease_end: Instant::EPOCH,
            last_contact: now,
            unfit: false,
            commit_sent: LogIndex::ZERO,
            awaited: LogIndex::ZERO,
            sent_at: now,
            sent_round: Round::default(),
            overtaken_at: Instant::EPOCH,
            matched_round: Round::default(),
            fetch: None,
            heartbeat_due: false,
        }
    }

    /// Goes back to probing from `next`.
    pub(crate) fn probe_from(&mut self, next: LogIndex) {
        self.next = next.max(self.matched.next());
        self.flow = Flow::Probe { waiting: false };
        self.fetch = None;
    }

    /// Starts streaming after `received`.
    pub(crate) fn replicate_after(&mut self, received: LogIndex) {
        self.next = received.max(self.matched).next();
        self.flow = Flow::Replicate(Inflight::default());
        self.fetch = None;
    }

    /// Whether another append may be sent.
    pub(crate) fn may_send(&self, config: &Config) -> bool {
        match &self.flow {
            Flow::Probe { waiting } => !waiting,
            Flow::Replicate(inflight) => !inflight.is_full(config),
            Flow::Snapshot(_) => false,
        }
    }

    pub(crate) const fn state(&self) -> ProgressState {
        match self.flow {
            Flow::Probe { .. } => ProgressState::Probe,
            Flow::Replicate(_) => ProgressState::Replicate,
            Flow::Snapshot(_) => ProgressState::Snapshot,
        }
    }

    pub(crate) fn check_invariants(&self, last: LogIndex) {
        assert!(self.matched < self.next, "what is sent next isn't matched yet");
        assert!(self.next <= last.next(), "nothing beyond the log is sent");
        assert!(self.commit_sent <= last, "nothing beyond the log is committed");
    }
}
