//! The node heartbeat: one message between two nodes for all quiesced groups (`quiesce.rs`).
//!
//! Every heartbeat lists all such groups, so any may be lost. It is usually identical to the
//! previous one, and then costs the sender one copy and the receiver one comparison, regardless of
//! the number of groups.
//!
//! ```text
//! incarnation u64 | group u64, term u64 ..      little-endian
//! ```

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};
use stdx::{GroupId, Instant, NodeId, Term};

use crate::config::Config;
use crate::quiesce::LivenessEvent;
use crate::raft::Raft;
use crate::role::Role;
use crate::rounds::next_heartbeat;
use crate::wire::DecodeError;

const WORD_BYTES: usize = 8;

/// A node heartbeat: the node is alive, and is the quiesced leader of these groups.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NodeHeartbeat(
    // Invariant: an odd number of words.
    Bytes,
);

impl NodeHeartbeat {
    /// Decodes the result of [`Self::bytes`].
    ///
    /// # Errors
    ///
    /// If the bytes are truncated.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        if bytes.len() % (2 * WORD_BYTES) != WORD_BYTES {
            return Err(DecodeError::Truncated);
        }
        Ok(Self(bytes))
    }

    /// The wire encoding.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    fn new(incarnation: u64, groups: &BTreeMap<GroupId, Term>) -> Self {
        let mut bytes = BytesMut::new();
        bytes.put_u64_le(incarnation);
        for (group, term) in groups {
            bytes.put_u64_le(group.get());
            bytes.put_u64_le(term.get());
        }
        Self(bytes.freeze())
    }

    fn incarnation(&self) -> &[u8] {
        &self.0[..WORD_BYTES]
    }

    fn groups(&self) -> BTreeSet<(GroupId, Term)> {
        let (words, _) = self.0[WORD_BYTES..].as_chunks();
        let (pairs, _) = words.as_chunks();
        let pairs = pairs.iter().map(|pair| pair.map(u64::from_le_bytes));
        pairs.map(|[group, term]| (GroupId::new(group), Term::new(term))).collect()
    }
}

/// One node's sent and received node heartbeats. Groups cannot quiesce without them.
///
/// The driver calls [`Self::look_at`] after a group has acted, sends the result of
/// [`Self::on_timeout`] to all other nodes, and passes [`Self::poll_event`] on to
/// [`Raft::on_liveness_event`].
#[derive(Clone, Debug)]
pub struct NodeHeartbeats {
    incarnation: u64,
    interval: Duration,
    silence_max: Duration,
    due: Instant,
    /// The quiesced groups that this node leads.
    quiesced: BTreeMap<GroupId, Term>,
    /// The cached heartbeat that lists them; `None` after a change.
    own: Option<NodeHeartbeat>,
    /// The last heartbeat of every live node.
    peers: BTreeMap<NodeId, (Instant, NodeHeartbeat)>,
    events: VecDeque<(GroupId, LivenessEvent)>,
}

impl NodeHeartbeats {
    /// `incarnation` is an incarnation number, which must differ on every start.
    #[must_use]
    pub const fn new(config: &Config, now: Instant, incarnation: u64) -> Self {
        Self {
            incarnation,
            interval: config.heartbeat_interval,
            silence_max: config.election_timeout_min,
            due: now,
            quiesced: BTreeMap::new(),
            own: None,
            peers: BTreeMap::new(),
            events: VecDeque::new(),
        }
    }

    /// Quiesces a group if possible, and records its state.
    pub fn look_at(&mut self, group: GroupId, raft: &mut Raft) {
        if let Role::Leader(leader) = &mut raft.role {
            leader.quiesce(&mut raft.node, |node| self.peers.contains_key(&node));
        }
        if !(raft.role.is_leader() && raft.is_quiesced()) {
            self.forget(group);
        } else if self.quiesced.insert(group, raft.term()) != Some(raft.term()) {
            self.own = None;
        }
    }

    /// Removes a group that is no longer driven.
    pub fn forget(&mut self, group: GroupId) {
        if self.quiesced.remove(&group).is_some() {
            self.own = None;
        }
    }

    /// The heartbeat of another node arrived.
    pub fn on_heartbeat(&mut self, now: Instant, from: NodeId, heartbeat: &NodeHeartbeat) {
        let before = self.peers.insert(from, (now, heartbeat.clone()));
        let before = before.as_ref().map(|(_, heartbeat)| heartbeat);
        if before != Some(heartbeat) {
            self.report_changes(from, now, before, Some(heartbeat));
        }
    }

    /// At [`Self::poll_timeout`], detects silent nodes and returns this node's heartbeat.
    pub fn on_timeout(&mut self, now: Instant) -> Option<NodeHeartbeat> {
        if now < self.due {
            return None;
        }
        self.due = next_heartbeat(now, self.interval);
        // Look ahead to the next check, by which some followers should have campaigned. Otherwise
        // they would all campaign at once, and split the vote.
        let silent = self.peers.extract_if(.., |_, (at, _)| self.due.since(*at) > self.silence_max);
        for (node, (last_contact, heartbeat)) in silent.collect::<Vec<_>>() {
            self.report_changes(node, last_contact, Some(&heartbeat), None);
        }
        let new = || NodeHeartbeat::new(self.incarnation, &self.quiesced);
        Some(self.own.get_or_insert_with(new).clone())
    }

    /// When to call [`Self::on_timeout`].
    #[must_use]
    pub const fn poll_timeout(&self) -> Instant {
        self.due
    }

    /// The next liveness event, with its group, which may not be on this node.
    pub fn poll_event(&mut self) -> Option<(GroupId, LivenessEvent)> {
        self.events.pop_front()
    }

    /// Derives liveness events from two successive heartbeats of a node; `None` is silence.
    fn report_changes(
        &mut self,
        node: NodeId,
        last_contact: Instant,
        old: Option<&NodeHeartbeat>,
        new: Option<&NodeHeartbeat>,
    ) {
        if old.map(NodeHeartbeat::incarnation) != new.map(NodeHeartbeat::incarnation) {
            for group in self.quiesced.keys() {
                self.events.push_back((*group, LivenessEvent::Changed(node)));
            }
        }
        let [old, new] =
            [old, new].map(|heartbeat| heartbeat.map(NodeHeartbeat::groups).unwrap_or_default());
        let leader = node;
        for &(group, _) in old.difference(&new) {
            let event = LivenessEvent::Lapsed { leader, heard: last_contact };
            self.events.push_back((group, event));
        }
        for &(group, term) in new.difference(&old) {
            let event = LivenessEvent::Vouched { leader, term };
            self.events.push_back((group, event));
        }
    }
}
