//! Decides which nodes a node stays linked to, and which nodes it counts as live.
//!
//! A node's *neighbours* are the members of its groups. In a [large](is_large) group, a learner's
//! neighbours are only the voters. So a standby has a fixed number of links, however large its
//! cluster is, and the voters tell it which of the other nodes are silent.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use raft::Membership;
use stdx::{Instant, NodeId};

use crate::voters::is_large;

/// The interval between the heartbeats on a link.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_secs(1);

/// A peer counts as down after this much silence.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// A link to a node that is not a neighbour closes after this long without a request.
pub const LINK_IDLE_MAX: Duration = Duration::from_secs(30);

/// The nodes that a node stays linked to.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Neighbours {
    /// All of them.
    pub all: BTreeSet<NodeId>,
    /// Those that share a group that can quiesce, and so need node heartbeats.
    pub of_quiescing: BTreeSet<NodeId>,
}

impl Neighbours {
    /// The neighbours of a node, given each of its groups and whether that can quiesce.
    pub fn of<'a>(own: NodeId, groups: impl IntoIterator<Item = (&'a Membership, bool)>) -> Self {
        let mut neighbours = Self::default();
        for (members, can_quiesce) in groups {
            let mut nodes = &members.voters | &members.outgoing;
            if members.is_voter(own) || !is_large(members) {
                nodes.extend(&members.learners);
            }
            nodes.remove(&own);
            if can_quiesce {
                neighbours.of_quiescing.extend(&nodes);
            }
            neighbours.all.extend(nodes);
        }
        neighbours
    }
}

/// One node's view of which nodes are live.
#[derive(Debug, Default)]
pub struct Liveness {
    neighbours: BTreeSet<NodeId>,
    /// When each peer was last heard; `None` if its connection has failed since.
    contacts: BTreeMap<NodeId, Option<Instant>>,
    /// When each voter last reported, and the members that it did not hear.
    reports: BTreeMap<NodeId, (Instant, BTreeSet<NodeId>)>,
}

impl Liveness {
    /// The nodes whose heartbeats this node expects.
    #[must_use]
    pub const fn neighbours(&self) -> &BTreeSet<NodeId> {
        &self.neighbours
    }

    /// Changes the neighbours.
    pub fn set_neighbours(&mut self, neighbours: BTreeSet<NodeId>) {
        self.neighbours = neighbours;
    }

    /// Records a peer's heartbeat.
    pub fn heard(&mut self, now: Instant, peer: NodeId) {
        self.contacts.insert(peer, Some(now));
    }

    /// Records that the connection to a peer has failed.
    pub fn lost(&mut self, peer: NodeId) {
        self.contacts.insert(peer, None);
        self.reports.remove(&peer);
    }

    /// Records a voter's [`Self::silent`].
    pub fn reported(&mut self, now: Instant, voter: NodeId, silent: BTreeSet<NodeId>) {
        self.reports.insert(voter, (now, silent));
    }

    /// Forgets what is outdated. Call it once per [`HEARTBEAT_PERIOD`].
    pub fn expire(&mut self, now: Instant) {
        self.reports.retain(|_, (at, _)| is_recent(Some(*at), now));
        self.contacts.retain(|peer, at| self.neighbours.contains(peer) || is_recent(*at, now));
    }

    /// The neighbours that this node does not hear itself.
    #[must_use]
    pub fn silent(&self, now: Instant) -> BTreeSet<NodeId> {
        let is_heard = |it: &NodeId| self.contacts.get(it).is_some_and(|at| is_recent(*at, now));
        self.neighbours.iter().copied().filter(|it| !is_heard(it)).collect()
    }

    /// The peers that this node hears, and those of the other `members` that some voter hears.
    #[must_use]
    pub fn live(&self, now: Instant, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let heard = self.contacts.iter().filter(|(_, at)| is_recent(**at, now));
        let is_reported = |node: &&NodeId| {
            let is_known = self.neighbours.contains(node) && self.contacts.contains_key(node);
            let mut reports = self.reports.values();
            !is_known && reports.any(|(at, it)| is_recent(Some(*at), now) && !it.contains(node))
        };
        heard.map(|(node, _)| node).chain(members.iter().filter(is_reported)).copied().collect()
    }
}

fn is_recent(at: Option<Instant>, now: Instant) -> bool {
    at.is_some_and(|at| now.since(at) <= SILENCE_MAX)
}
