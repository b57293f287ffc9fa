//! Quiescence: an idle group sends no messages.
//!
//! A quiesced leader gives up its lease and starts no heartbeat rounds. Its node lists the group in
//! its node heartbeat ([`crate::NodeHeartbeat`]). While a follower's node receives that, the follower
//! neither campaigns nor votes.
//!
//! Only timers stop, so safety does not depend on this module: a quiesced leader is just a slow
//! one. Liveness requires that some member wakes up:
//!
//! | Event | Wakes |
//! | --- | --- |
//! | a proposal, read or change, or any message but a heartbeat reply | the leader |
//! | a follower's node goes silent, restarts or returns | the leader, which steps down without a quorum |
//! | the leader's node goes silent or stops listing the group | followers, which campaign after the normal timeout |
//!
//! A follower that is missed for any reason campaigns, which wakes the leader. A learner would not,
//! so groups with a learner never quiesce.

use stdx::{Instant, NodeId, Term};

use crate::event::Event;
use crate::limits::QUIESCE_ELECTION_TIMEOUTS;
use crate::message::Round;
use crate::node::Node;
use crate::progress::Peer;
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;

/// A liveness event about another node, for one group: see [`crate::NodeHeartbeats`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LivenessEvent {
    /// The group's leader is alive and quiesced.
    Vouched {
        /// The leader.
        leader: NodeId,
        /// Its term.
        term: Term,
    },
    /// The leader's node heartbeat no longer covers the group.
    Lapsed {
        /// The leader.
        leader: NodeId,
        /// The time of that node's last heartbeat.
        heard: Instant,
    },
    /// A node has timed out, restarted, or become reachable again.
    Changed(NodeId),
}

/// A leader's progress toward quiescing.
#[derive(Clone, Debug)]
pub(crate) struct Idleness {
    /// The time of the last activity.
    stirred: Instant,
    /// The round of the last change. A follower that acknowledges a later one knows the commit
    /// index.
    pub(crate) changed: Round,
    /// While it is quiesced: the followers that are alive.
    company: Option<Vec<NodeId>>,
}

impl Idleness {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { stirred: now, changed: Round(0), company: None }
    }
}

impl Raft {
    /// Whether this member is quiesced: it is a quiesced leader, or follows one.
    #[must_use]
    pub fn is_quiesced(&self) -> bool {
        self.role.is_quiesced(&self.node)
    }

    /// Reports activity that the core cannot see, such as a lease read. The leader wakes or stays
    /// awake.
    pub fn stir(&mut self, now: Instant) {
        self.node.advance_clock(now);
        if let Role::Leader(leader) = &mut self.role {
            leader.stir(&mut self.node);
        }
    }

    /// Handles a liveness event about another node.
    pub fn on_liveness_event(&mut self, now: Instant, event: LivenessEvent) {
        self.node.advance_clock(now);
        match event {
            LivenessEvent::Vouched { leader, term } => {
                self.node.vouched = self.node.vouched.max(Some((term, leader)));
                // If this node also leads, one of the two must learn that it is deposed.
                self.stir(now);
            }
            LivenessEvent::Lapsed { leader, heard } => {
                let was_quiesced = self.is_quiesced();
                let lapsed = self.node.vouched.take_if(|(_, vouched)| *vouched == leader);
                if was_quiesced && lapsed.is_some() {
                    let wait = self.node.election_deadline().since(self.node.now);
                    if let Role::Follower(follower) = &mut self.role {
                        follower.deadline = follower.deadline.max(heard.after(wait));
                    }
                }
            }
            LivenessEvent::Changed(node) if self.node.memberships.current().contains(node) => {
                if let Role::Leader(leader) = &mut self.role
                    && let Some(company) = &mut leader.idleness.company
                {
                    company.retain(|other| *other != node);
                }
                self.stir(now);
            }
            LivenessEvent::Changed(_) => {}
        }
    }
}

impl Role {
    pub(crate) fn is_quiesced(&self, node: &Node) -> bool {
        match self {
            Self::Leader(leader) => leader.idleness.company.is_some(),
            Self::Follower(follower) => node.vouched.is_some_and(|(term, leader)| {
                term == node.hard_state.term && follower.leader == Some(leader)
            }),
            Self::PreCandidate(_) | Self::Candidate(_) => false,
        }
    }
}

impl Leader {
    /// Records activity, which ends quiescence.
    pub(crate) fn stir(&mut self, node: &mut Node) {
        self.idleness.stirred = node.now;
        self.idleness.changed = self.rounds.current();
        let Some(company) = self.idleness.company.take() else {
            return;
        };
        for peer in &mut self.peers {
            if company.contains(&peer.id) {
                peer.last_contact = node.now;
            }
        }
        self.heartbeat_at = node.now;
        self.refresh_lease(node);
    }

    /// Quiesces a leader that has been idle for long, if all live followers have caught up.
    pub(crate) fn quiesce(&mut self, node: &mut Node, is_there: impl Fn(NodeId) -> bool) {
        let idle = node.config.election_timeout_max * QUIESCE_ELECTION_TIMEOUTS;
        let last = node.log.last_index();
        let is_done = node.now.since(self.idleness.stirred) >= idle
            && self.idleness.company.is_none()
            && node.applied == last
            && node.persister.waiting_since().is_none()
            && !node.disk.unfit
            && self.transfer_target().is_none();
        if !is_done {
            return;
        }
        let knows_all = |peer: &Peer| {
            peer.matched == last
                && peer.acked_round > self.idleness.changed
                && node.now.since(peer.last_contact) < node.config.election_timeout_min
        };
        let company = || self.peers.iter().filter(|peer| is_there(peer.id));
        let is_quorum = self.quorum(&node.config, 1, |peer| is_there(peer.id).into()) == 1;
        // A voter in a more preferred zone is about to take over, so the leader stays awake.
        let zones = &node.memberships.current().zones;
        let is_content =
            |peer: &Peer| peer.seat.votes() && zones.rank(peer.id) >= zones.rank(node.id);
        if !is_quorum || !company().all(|peer| is_content(peer) && knows_all(peer)) {
            return;
        }
        self.idleness.company = Some(company().map(|peer| peer.id).collect());
        let held = self.lease_until > Instant::EPOCH;
        self.void_lease();
        // A late reply must not revive a lease that nothing would renew.
        self.lease_from = Round(self.rounds.current().0 + 1);
        if held {
            node.emit(Event::LeaseChanged { until: None });
        }
    }
}
