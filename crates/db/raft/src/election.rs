//! Leader election, with pre-vote and check-quorum.
//!
//! After a randomized timeout without a leader, a node first requests pre-votes (thesis, section
//! 9.6). They change no state, so a node that returns from a partition cannot depose a healthy
//! leader with an inflated term. Only with a majority of pre-votes does it start a term and request
//! real votes. Check-quorum is the counterpart: a leader that hears no quorum steps down, because
//! its followers ignore all candidates while they hear it (traps 9, 10, 22 in `TRAPS.md`).
//!
//! A node votes for any candidate whose log is up to date, even if its own membership contains
//! neither the candidate nor itself, because that membership may be stale (trap 5).

use stdx::{Instant, LogIndex, NodeId, Term};

use crate::event::{Event, RoleReason};
use crate::message::{
    LeaseClaim, RequestPreVote, RequestPreVoteReply, RequestVote, RequestVoteReply, Round,
    TransferTicket,
};
use crate::node::Node;
use crate::persist::{Refusal, WriteNumber};
use crate::planted::planted;
use crate::quorum::{Tally, tally};
use crate::replication::Leader;
use crate::role::Role;

/// The state of a follower.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    pub(crate) leader: Option<NodeId>,
    /// When to campaign.
    pub(crate) deadline: Instant,
    /// The in-memory log matches that of this term's leader through this index.
    pub(crate) verified: LogIndex,
    /// The newest heartbeat round of this leader that was acknowledged.
    pub(crate) answered: Round,
}

impl Follower {
    pub(crate) const fn new(deadline: Instant) -> Self {
        Self { leader: None, deadline, verified: LogIndex::ZERO, answered: Round(0) }
    }
}

/// The state of a node during a pre-vote.
#[derive(Clone, Debug)]
pub(crate) struct PreCandidate {
    pub(crate) votes: Vec<(NodeId, bool)>,
    pub(crate) deadline: Instant,
}

/// The state of a candidate.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) votes: Vec<(NodeId, bool)>,
    pub(crate) deadline: Instant,
    /// The write that persists its own vote, which counts only once it is durable.
    pub(crate) own_vote: WriteNumber,
    /// The start of the campaign, and its lease claim at that time.
    pub(crate) began: Instant,
    pub(crate) claim: LeaseClaim,
    /// The latest expiry of an old lease that a voter reported.
    pub(crate) old_lease_until: Instant,
    /// The old leader's transfer ticket.
    pub(crate) ticket: Option<TransferTicket>,
}

impl Candidate {
    /// Whether the old leader released its lease for this campaign.
    pub(crate) fn void(&self) -> bool {
        self.ticket.is_some_and(|ticket| ticket.void)
    }
}

impl Role {
    pub(crate) fn on_election_timeout(&mut self, node: &mut Node) {
        let (Self::Follower(Follower { deadline, .. })
        | Self::PreCandidate(PreCandidate { deadline, .. })
        | Self::Candidate(Candidate { deadline, .. })) = self
        else {
            return;
        };
        if node.now < *deadline {
            return;
        }
        let may = node.may_campaign();
        if may && (node.is_only_voter() || !node.disk.lets_others_campaign()) {
            self.become_pre_candidate(node);
        } else {
            let later = node.election_deadline();
            if let Self::Follower(follower) = self {
                follower.deadline = later;
                if follower.leader.take().is_some() {
                    node.leader_lost();
                }
            } else {
                self.step_down(node, RoleReason::ElectionTimeout);
            }
        }
    }

    /// Becomes a follower in the current term, with no known leader.
    pub(crate) fn step_down(&mut self, node: &mut Node, reason: RoleReason) {
        self.become_follower(node, node.hard_state.term, None, reason);
    }

    /// Becomes a follower. Only this function and the following three assign a role.
    pub(crate) fn become_follower(
        &mut self,
        node: &mut Node,
        term: Term,
        leader: Option<NodeId>,
        reason: RoleReason,
    ) {
        assert!(term >= node.hard_state.term, "terms never fall");
        node.enter_term(term, None);
        let deadline = node.election_deadline();
        let verified = if leader.is_some() { node.commit } else { LogIndex::ZERO };
        let follower = Follower { leader, deadline, verified, answered: Round(0) };
        self.set_role(node, Self::Follower(follower), reason);
    }

    fn become_pre_candidate(&mut self, node: &mut Node) {
        if node.is_only_voter() {
            self.become_candidate(node, None, RoleReason::ElectionTimeout);
            return;
        }
        let deadline = node.election_deadline();
        let votes = vec![(node.id, true)];
        self.set_role(
            node,
            Self::PreCandidate(PreCandidate { votes, deadline }),
            RoleReason::ElectionTimeout,
        );
        let (last_index, last_term) = node.stated_end();
        let request = RequestPreVote { term: node.hard_state.term.next(), last_index, last_term };
        for to in node.other_voters() {
            node.outbox.send(to, request);
        }
        self.count_pre_votes(node);
    }

    pub(crate) fn become_candidate(
        &mut self,
        node: &mut Node,
        transfer: Option<TransferTicket>,
        reason: RoleReason,
    ) {
        node.enter_term(node.hard_state.term.next(), Some(node.id));
        let deadline = node.election_deadline();
        let own_vote = node.persister.after_hard_state();
        let lease = node.lease_claim(transfer.is_some_and(|ticket| ticket.void));
        let candidate = Candidate {
            votes: Vec::new(),
            deadline,
            own_vote,
            began: node.now,
            claim: lease,
            old_lease_until: Instant::EPOCH,
            ticket: transfer,
        };
        self.set_role(node, Self::Candidate(candidate), reason);
        let request = RequestVote {
            term: node.hard_state.term,
            last_index: node.log.last_index(),
            last_term: node.log.last_term(),
            transfer,
            lease,
        };
        for to in node.other_voters() {
            node.outbox.promise(&node.persister, own_vote, to, request);
        }
        if planted!(node.config, VoteBeforeDurable) {
            self.record_vote(node, node.id, true);
        }
    }

    fn become_leader(&mut self, node: &mut Node) {
        let Self::Candidate(candidate) = self else {
            unreachable!("only a candidate becomes leader");
        };
        assert_eq!(node.hard_state.vote, Some(node.id), "a leader voted for itself");
        let mut leader = Leader::new(node.now, node.log.last_index().next());
        let old_leases_end = candidate.old_leases_end(node);
        if old_leases_end > node.now {
            leader.commit_from = old_leases_end;
        }
        let anchor =
            if planted!(node.config, InheritedFromElection) { node.now } else { candidate.began };
        leader.inherit_until = node.policies().inherited_until(anchor, candidate.claim);
        node.disk.forget_chances();
        node.recollection = None;
        self.set_role(node, Self::Leader(Box::new(leader)), RoleReason::Elected);
        let Self::Leader(leader) = self else {
            unreachable!("a leader starts leading");
        };
        leader.start(node);
    }

    fn set_role(&mut self, node: &mut Node, role: Self, reason: RoleReason) {
        let (from, old_leader) = (self.kind(), self.leader(node));
        let old = core::mem::replace(self, role);
        node.read_leases.release();
        if let Self::Leader(leader) = old {
            leader.stop(node);
        }
        let (to, term) = (self.kind(), node.hard_state.term);
        if from != to {
            node.emit(Event::RoleChanged { from, to, term, reason });
        }
        let leader = self.leader(node);
        if leader != old_leader {
            node.readers.fail_forwarded(&mut node.events);
            node.emit(Event::LeaderChanged { leader, term });
        }
    }

    pub(crate) fn on_request_pre_vote(
        &self,
        node: &mut Node,
        from: NodeId,
        request: RequestPreVote,
    ) {
        let granted = request.term > node.hard_state.term
            && !self.refuses_votes(node, None)
            && node.is_fit(request.term, request.last_index, request.last_term);
        let term = if granted { request.term } else { node.hard_state.term };
        node.outbox.send(from, RequestPreVoteReply { term, granted });
    }

    pub(crate) fn on_request_pre_vote_reply(
        &mut self,
        node: &mut Node,
        from: NodeId,
        reply: RequestPreVoteReply,
    ) {
        if planted!(node.config, PreVoteElects) && reply.term == node.hard_state.term {
            self.record_vote(node, from, reply.granted);
        }
        let next = node.hard_state.term.next();
        let Self::PreCandidate(candidate) = self else {
            return;
        };
        // A pre-vote granted for an earlier request does not count for this one.
        if reply.granted && reply.term != next {
            return;
        }
        record(&mut candidate.votes, from, reply.granted);
        self.count_pre_votes(node);
    }

    fn count_pre_votes(&mut self, node: &mut Node) {
        let Self::PreCandidate(candidate) = self else {
            return;
        };
        let end = (node.log.last_term(), node.log.last_index());
        match node.tally(&candidate.votes) {
            Tally::Won if node.may_elect(node.hard_state.term.next(), end) => {
                self.become_candidate(node, None, RoleReason::PreVoteWon);
            }
            Tally::Lost => self.step_down(node, RoleReason::Refused),
            Tally::Won | Tally::Open => {}
        }
    }

    pub(crate) fn on_request_vote(&mut self, node: &mut Node, from: NodeId, request: RequestVote) {
        let term = node.hard_state.term;
        let free = node.hard_state.vote.is_none_or(|vote| vote == from)
            || planted!(node.config, SecondVote);
        let fit = node.is_fit(request.term, request.last_index, request.last_term);
        let granted = request.term == term
            && free
            && fit
            && !self.is_leader()
            && !self.refuses_votes(node, request.transfer);
        if !granted {
            node.outbox.send(from, Refusal::vote(term));
            return;
        }
        if node.hard_state.vote != Some(from) {
            node.hard_state.vote = Some(from);
            node.persister.hard_state_changed();
        }
        if matches!(self, Self::PreCandidate(_)) {
            self.become_follower(node, term, None, RoleReason::Refused);
        }
        let deadline = node.election_deadline();
        if let Self::Follower(follower) = self {
            follower.deadline = deadline;
        }
        let mut after = node.persister.after_hard_state();
        if planted!(node.config, VoteBeforeDurable) {
            after = WriteNumber::default();
        }
        let old_lease = node.vote_lease(term, request.lease, request.transfer);
        let reply = RequestVoteReply { term, granted, old_lease };
        node.outbox.promise(&node.persister, after, from, reply);
    }

    pub(crate) fn on_request_vote_reply(
        &mut self,
        node: &mut Node,
        from: NodeId,
        reply: RequestVoteReply,
    ) {
        if reply.term == node.hard_state.term {
            if let Self::Candidate(candidate) = self {
                candidate.note_old_lease(node, from, reply.old_lease);
            }
            self.record_vote(node, from, reply.granted);
        }
    }

    /// Counts a candidate's vote for itself once it is on disk.
    pub(crate) fn count_own_vote(&mut self, node: &mut Node) {
        let Self::Candidate(candidate) = self else {
            return;
        };
        let counted = candidate.votes.iter().any(|&(id, _)| id == node.id);
        if !counted && node.persister.is_done(candidate.own_vote) {
            self.record_vote(node, node.id, true);
        }
    }

    fn record_vote(&mut self, node: &mut Node, from: NodeId, granted: bool) {
        let Self::Candidate(candidate) = self else {
            return;
        };
        record(&mut candidate.votes, from, granted);
        match node.tally(&candidate.votes) {
            Tally::Won => self.become_leader(node),
            Tally::Lost => self.step_down(node, RoleReason::Refused),
            Tally::Open => {}
        }
    }
}

impl Node {
    /// When the first campaign may begin.
    pub(crate) fn first_election_deadline(&mut self, fresh: bool) -> Instant {
        let voters = &self.memberships.current().voters;
        if self.is_only_voter() && (fresh || self.hard_state.vote == Some(self.id)) {
            // There is no other candidate to collide with, and no promise to keep: a member that
            // voted for itself in the newest term followed no other leader in it.
            return self.now;
        }
        if fresh && voters.contains(&self.id) {
            // No leader was ever elected here, so none needs to be waited for.
            let range = self.config.heartbeat_interval..self.config.election_timeout_min;
            return self.now.after(self.prng.duration(range));
        }
        self.election_deadline()
    }

    fn is_only_voter(&self) -> bool {
        let members = self.memberships.current();
        !members.is_joint() && members.voters.len() == 1 && members.voters.contains(&self.id)
    }

    pub(crate) fn election_deadline(&mut self) -> Instant {
        let range = self.config.election_timeout_min..self.config.election_timeout_max;
        self.now.after(self.prng.duration(range))
    }

    /// Whether this node may campaign: it is a voter, its disk is not stalled, and it is not
    /// installing a snapshot.
    ///
    /// A removed voter may campaign until its removal is committed: it may be the only node whose
    /// log is recent enough to win and complete the change (thesis, section 4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        let members = &self.memberships;
        let leaving = members.index() > self.commit
            && members.at(members.index().previous()).is_voter(self.id);
        (members.current().is_voter(self.id) || leaving)
            && !self.disk.stalled
            && !self.snapshots.is_installing()
    }

    /// Enters a term, and records `vote` if the term is new.
    fn enter_term(&mut self, term: Term, vote: Option<NodeId>) {
        if term == self.hard_state.term {
            return;
        }
        self.hard_state.term = term;
        self.hard_state.vote = vote;
        self.persister.hard_state_changed();
        self.emit(Event::TermChanged { term });
    }

    pub(crate) fn leader_lost(&mut self) {
        self.readers.fail_forwarded(&mut self.events);
        let term = self.hard_state.term;
        self.emit(Event::LeaderChanged { leader: None, term });
    }

    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        let members = self.memberships.current();
        let mut voters: Vec<_> = members.voters.union(&members.outgoing).copied().collect();
        voters.retain(|&id| id != self.id);
        voters
    }

    /// Whether a candidate's log is at least as up to date as this node's, including a log that it
    /// discarded or may have forgotten.
    fn is_fit(&self, term: Term, last_index: LogIndex, last_term: Term) -> bool {
        let is_up_to_date = self.log.is_up_to_date(last_index, last_term)
            && (last_term, last_index) >= self.given_up
            && self.may_elect(term, (last_term, last_index));
        is_up_to_date || planted!(self.config, VoteForStaleLog)
    }

    fn tally(&self, votes: &[(NodeId, bool)]) -> Tally {
        let one_side = planted!(self.config, JointNeedsOneSide);
        tally(self.memberships.current(), votes, one_side)
    }
}

/// Records a vote. Only a node's first reply counts.
fn record(votes: &mut Vec<(NodeId, bool)>, from: NodeId, granted: bool) {
    if !votes.iter().any(|&(id, _)| id == from) {
        votes.push((from, granted));
    }
}
