//! Rules for proposing membership changes, and their effect on the leader.
//!
//! A membership takes effect when it is appended. Three rules prevent disjoint majorities:
//!
//! * A leader starts a change only after committing an entry of its own term. Otherwise it could
//!   overtake a change that it does not know (Ongaro's bug of 2015, trap 3 in `TRAPS.md`).
//! * The previous change must be committed, and its joint configuration left.
//! * Voter changes use a joint configuration, which the leader leaves automatically.
//!
//! Zone changes do not affect votes, so these rules treat them as ordinary writes.

use std::sync::Arc;

use stdx::{Instant, LogIndex};

use crate::entry::Payload;
use crate::error::MembershipError;
use crate::event::{Event, RoleReason};
use crate::membership::{Membership, MembershipChange};
use crate::message::Session;
use crate::node::Node;
use crate::planted::planted;
use crate::progress::{Peer, Seat};
use crate::raft::{Proposed, Raft};
use crate::replication::Leader;
use crate::role::Role;

impl Raft {
    /// Starts a membership change, if this node leads. A change of voters completes when a second
    /// entry, appended by the leader itself, is committed: see [`Event::MembershipCommitted`].
    ///
    /// # Errors
    ///
    /// If the change is invalid or not allowed now. Nothing is appended.
    pub fn propose_membership(
        &mut self,
        now: Instant,
        change: &MembershipChange,
    ) -> Result<Proposed, MembershipError> {
        self.stir(now);
        let hint = self.leader();
        let Role::Leader(leader) = &mut self.role else {
            return Err(MembershipError::NotLeader { hint });
        };
        if let Some(to) = leader.transfer_target() {
            return Err(MembershipError::Transferring { to });
        }
        if let MembershipChange::Zones(change) = change {
            // The voters are unchanged, so no earlier change has to commit first.
            let next = self.node.memberships.current().with_zone_change(change)?;
            return Ok(leader.append_own(&mut self.node, Payload::Membership(Arc::new(next))));
        }
        let own_term = self.node.commit >= leader.term_start;
        if !own_term && !planted!(self.node.config, ChangeBeforeOwnTerm) {
            return Err(MembershipError::TermNotCommitted);
        }
        let in_progress = self.node.memberships.current().is_joint()
            || self.node.memberships.index() > self.node.commit;
        if in_progress && !planted!(self.node.config, TwoChangesAtOnce) {
            return Err(MembershipError::InProgress);
        }
        let next = self.node.memberships.current().apply(change)?;
        if let MembershipChange::Promote(id) = change {
            let matched = leader.peer(*id).map_or(LogIndex::ZERO, |peer| peer.matched);
            // A learner that has acknowledged nothing may be down, however short the log is.
            let lag_max =
                if matched == LogIndex::ZERO { 0 } else { self.node.config.promote_lag_max };
            let lag = self.node.log.last_index().distance_from(matched);
            if lag > lag_max {
                return Err(MembershipError::LearnerBehind { id: *id, lag, lag_max });
            }
        }
        Ok(leader.append_own(&mut self.node, Payload::Membership(Arc::new(next))))
    }
}

impl Role {
    /// Continues a membership change after a commit: leaves a joint configuration, or gives up
    /// leadership if this leader was removed.
    pub(crate) fn after_commit(&mut self, node: &mut Node) {
        let Self::Leader(leader) = self else {
            return;
        };
        let settled = node.memberships.index() <= node.commit && node.commit >= leader.term_start;
        let members = node.memberships.current();
        if settled && members.is_joint() {
            let next = Arc::new(members.leave_joint());
            leader.append_own(node, Payload::Membership(next));
        } else if node.is_removed() && leader.transfer_target().is_none() {
            // Try a leadership transfer first, to avoid disrupting the group.
            if leader.start_transfer(node, None).is_err() {
                self.step_down(node, RoleReason::Removed);
            }
        }
    }
}

impl Leader {
    /// Updates a leader's followers to match the effective membership.
    pub(crate) fn seat_peers(&mut self, node: &mut Node) {
        let members = Arc::clone(node.memberships.current());
        let seat = |id| Seat {
            incoming: members.voters.contains(&id),
            outgoing: members.outgoing.contains(&id),
        };
        let next = node.log.last_index().next();
        let index = node.memberships.index();
        // A member from the start of the term has the term's session; a later one has the session
        // of the entry that added it.
        let session = Session(index.max(self.term_start).get());
        let mut old = core::mem::take(&mut self.peers);
        self.seat = seat(node.id);
        self.dirty = true;
        for id in members.members() {
            if id == node.id {
                continue;
            }
            let mut peer = match old.iter().position(|peer| peer.id == id) {
                Some(at) => old.remove(at),
                None => Peer::new(id, session, next.min(index.max(self.term_start)), node.now),
            };
            peer.seat = seat(id);
            self.peers.push(peer);
        }
        for peer in old {
            node.snapshots.release(peer.id, &peer.flow);
        }
    }
}

impl Node {
    /// Adopts a membership, which takes effect as soon as it is appended.
    pub(crate) fn adopt_membership(&mut self, index: LogIndex, membership: Arc<Membership>) {
        self.memberships.push(index, Arc::clone(&membership));
        self.emit(Event::MembershipChanged { index, membership });
        // Once this entry commits, a successor may not wait for leases under the earlier policy.
        if !planted!(self.config, ReadLeaseKeptOnChange) {
            self.read_leases.release();
        }
    }

    /// Whether the newest membership is committed, and this node is no voter in it.
    pub(crate) fn is_removed(&self) -> bool {
        self.memberships.index() <= self.commit && !self.memberships.current().is_voter(self.id)
    }
}
