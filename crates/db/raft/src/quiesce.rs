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
use crate::progress::Peer;
use crate::raft::{Raft, Role};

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
        match &self.role {
            Role::Leader(leader) => leader.idleness.company.is_some(),
            Role::Follower(follower) => self.vouched.is_some_and(|(term, leader)| {
                term == self.hard_state.term && follower.leader == Some(leader)
            }),
            Role::PreCandidate(_) | Role::Candidate(_) => false,
        }
    }

    /// Reports activity that the core cannot see, such as a lease read. The leader wakes or stays
    /// awake.
    pub fn stir(&mut self, now: Instant) {
        self.now = self.now.max(now);
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.idleness.stirred = self.now;
        leader.idleness.changed = leader.rounds.current();
        let Some(company) = leader.idleness.company.take() else {
            return;
        };
        for peer in &mut leader.peers {
            if company.contains(&peer.id) {
                peer.last_heard = self.now;
            }
        }
        leader.heartbeat_at = self.now;
        self.refresh_lease();
    }

    /// Handles a liveness event about another node.
    pub fn on_liveness_event(&mut self, now: Instant, event: LivenessEvent) {
        self.now = self.now.max(now);
        match event {
            LivenessEvent::Vouched { leader, term } => {
                self.vouched = self.vouched.max(Some((term, leader)));
                // If this node also leads, one of the two must learn that it is deposed.
                self.stir(now);
            }
            LivenessEvent::Lapsed { leader, heard } => {
                let was_quiesced = self.is_quiesced();
                let lapsed = self.vouched.take_if(|(_, vouched)| *vouched == leader);
                if was_quiesced && lapsed.is_some() {
                    let wait = self.election_deadline().since(self.now);
                    if let Role::Follower(follower) = &mut self.role {
                        follower.deadline = follower.deadline.max(heard.after(wait));
                    }
                }
            }
            LivenessEvent::Changed(node) if self.memberships.current().contains(node) => {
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

    /// Quiesces a leader that has been idle for long, if all live followers have caught up.
    pub(crate) fn quiesce(&mut self, is_there: impl Fn(NodeId) -> bool) {
        let idle = self.config.election_timeout_max * QUIESCE_ELECTION_TIMEOUTS;
        let last = self.log.last_index();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let is_done = self.now.since(leader.idleness.stirred) >= idle
            && leader.idleness.company.is_none()
            && self.applied == last
            && self.persister.waiting_since().is_none()
            && !self.disk.unfit
            && leader.transfer_target().is_none();
        if !is_done {
            return;
        }
        let knows_all = |peer: &Peer| {
            peer.matched == last
                && peer.acked_round > leader.idleness.changed
                && self.now.since(peer.last_heard) < self.config.election_timeout_min
        };
        let company = || leader.peers.iter().filter(|peer| is_there(peer.id));
        let is_quorum = leader.quorum(&self.config, 1, |peer| is_there(peer.id).into()) == 1;
        // A voter in a more preferred zone is about to take over, so the leader stays awake.
        let zones = &self.memberships.current().zones;
        let is_content =
            |peer: &Peer| peer.seat.votes() && zones.rank(peer.id) >= zones.rank(self.id);
        if !is_quorum || !company().all(|peer| is_content(peer) && knows_all(peer)) {
            return;
        }
        leader.idleness.company = Some(company().map(|peer| peer.id).collect());
        let held = leader.lease_until > Instant::EPOCH;
        leader.void_lease();
        // A late reply must not revive a lease that nothing would renew.
        leader.lease_from = Round(leader.rounds.current().0 + 1);
        if held {
            self.emit(Event::LeaseChanged { until: None });
        }
    }
}
