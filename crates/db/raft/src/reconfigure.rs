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
use crate::planted::planted;
use crate::progress::{Flow, Peer, Seat};
use crate::raft::{Proposed, Raft, Role};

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
        let Role::Leader(leader) = &self.role else {
            return Err(MembershipError::NotLeader { hint });
        };
        if let Some(to) = leader.transfer_target() {
            return Err(MembershipError::Transferring { to });
        }
        if let MembershipChange::Zones(change) = change {
            // The voters are unchanged, so no earlier change has to commit first.
            let next = self.memberships.current().with_zone_change(change)?;
            return Ok(self.append_own(Payload::Membership(Arc::new(next))));
        }
        let own_term = self.commit >= leader.term_start;
        if !own_term && !planted!(self.config, ChangeBeforeOwnTerm) {
            return Err(MembershipError::TermNotCommitted);
        }
        let in_progress =
            self.memberships.current().is_joint() || self.memberships.index() > self.commit;
        if in_progress && !planted!(self.config, TwoChangesAtOnce) {
            return Err(MembershipError::InProgress);
        }
        let next = self.memberships.current().apply(change)?;
        if let MembershipChange::Promote(id) = change {
            let matched = leader.peer(*id).map_or(LogIndex::ZERO, |peer| peer.matched);
            // A learner that has acknowledged nothing may be down, however short the log is.
            let lag_max = if matched == LogIndex::ZERO { 0 } else { self.config.promote_lag_max };
            let lag = self.log.last_index().distance_from(matched);
            if lag > lag_max {
                return Err(MembershipError::LearnerBehind { id: *id, lag, lag_max });
            }
        }
        Ok(self.append_own(Payload::Membership(Arc::new(next))))
    }

    /// Adopts a membership, which takes effect as soon as it is appended.
    pub(crate) fn adopt_membership(&mut self, index: LogIndex, membership: Arc<Membership>) {
        self.memberships.push(index, Arc::clone(&membership));
        self.emit(Event::MembershipChanged { index, membership });
        self.seat_peers();
        self.refresh_lease_mode();
        // Once this entry commits, a successor may not wait for leases under the earlier policy.
        if !planted!(self.config, ReadLeaseKeptOnChange) {
            self.read_leases.release();
        }
        self.review_holders();
    }

    /// Updates a leader's followers to match the effective membership.
    pub(crate) fn seat_peers(&mut self) {
        let members = Arc::clone(self.memberships.current());
        let seat = |id| Seat {
            incoming: members.voters.contains(&id),
            outgoing: members.outgoing.contains(&id),
        };
        let next = self.log.last_index().next();
        let index = self.memberships.index();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        // A member from the start of the term has the term's session; a later one has the session
        // of the entry that added it.
        let session = Session(index.max(leader.term_start).get());
        let mut old = core::mem::take(&mut leader.peers);
        leader.seat = seat(self.id);
        leader.dirty = true;
        for id in members.members() {
            if id == self.id {
                continue;
            }
            let mut peer = match old.iter().position(|peer| peer.id == id) {
                Some(at) => old.remove(at),
                None => Peer::new(id, session, next.min(index.max(leader.term_start)), self.now),
            };
            peer.seat = seat(id);
            leader.peers.push(peer);
        }
        for peer in old {
            self.release_snapshot(peer.id, &peer.flow);
        }
    }

    /// Continues a membership change after a commit: leaves a joint configuration, or gives up
    /// leadership if this leader was removed.
    pub(crate) fn after_commit(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let settled = self.memberships.index() <= self.commit && self.commit >= leader.term_start;
        let members = self.memberships.current();
        if settled && members.is_joint() {
            let next = Arc::new(members.leave_joint());
            self.append_own(Payload::Membership(next));
        } else if self.is_leader_removed() && leader.transfer_target().is_none() {
            // Try a leadership transfer first, to avoid disrupting the group.
            if self.transfer_leadership(self.now, None).is_err() {
                self.become_follower(self.hard_state.term, None, RoleReason::Removed);
            }
        }
    }

    /// Whether this leader's own removal is committed.
    pub(crate) fn is_leader_removed(&self) -> bool {
        self.is_leader()
            && self.memberships.index() <= self.commit
            && !self.memberships.current().is_voter(self.id)
    }

    pub(crate) fn release_snapshot(&mut self, to: stdx::NodeId, flow: &Flow) {
        if let Flow::Snapshot(sending) = flow
            && let Some((snapshot, _)) = &sending.snapshot
        {
            let snapshot = *snapshot;
            self.snapshot_actions.push_back(crate::SnapshotAction::Release { to, snapshot });
        }
    }
}
