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
use crate::persist::{Refusal, WriteNumber};
use crate::planted::planted;
use crate::quorum::{Tally, tally};
use crate::raft::{Raft, Role};
use crate::replication::Leader;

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

impl Raft {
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

    pub(crate) fn on_election_timeout(&mut self) {
        let (Role::Follower(Follower { deadline, .. })
        | Role::PreCandidate(PreCandidate { deadline, .. })
        | Role::Candidate(Candidate { deadline, .. })) = &self.role
        else {
            return;
        };
        if self.now < *deadline {
            return;
        }
        let may = self.may_campaign();
        if may && (self.is_only_voter() || !self.lets_others_campaign()) {
            self.become_pre_candidate();
        } else {
            let later = self.election_deadline();
            if let Role::Follower(follower) = &mut self.role {
                follower.deadline = later;
                if follower.leader.take().is_some() {
                    self.leader_lost();
                }
            } else {
                self.become_follower(self.hard_state.term, None, RoleReason::ElectionTimeout);
            }
        }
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
            && !self.receiving.as_ref().is_some_and(|receiving| receiving.installing)
    }

    /// Becomes a follower. Only this function and the following three assign a role.
    pub(crate) fn become_follower(
        &mut self,
        term: Term,
        leader: Option<NodeId>,
        reason: RoleReason,
    ) {
        assert!(term >= self.hard_state.term, "terms never fall");
        self.enter_term(term, None);
        let deadline = self.election_deadline();
        let verified = if leader.is_some() { self.commit } else { LogIndex::ZERO };
        let follower = Follower { leader, deadline, verified, answered: Round(0) };
        self.set_role(Role::Follower(follower), reason);
    }

    fn become_pre_candidate(&mut self) {
        if self.is_only_voter() {
            self.become_candidate(None, RoleReason::ElectionTimeout);
            return;
        }
        let deadline = self.election_deadline();
        let votes = vec![(self.id, true)];
        self.set_role(
            Role::PreCandidate(PreCandidate { votes, deadline }),
            RoleReason::ElectionTimeout,
        );
        let (last_index, last_term) = self.stated_end();
        let request = RequestPreVote { term: self.hard_state.term.next(), last_index, last_term };
        for to in self.other_voters() {
            self.outbox.send(to, request);
        }
        self.count_pre_votes();
    }

    pub(crate) fn become_candidate(
        &mut self,
        transfer: Option<TransferTicket>,
        reason: RoleReason,
    ) {
        self.enter_term(self.hard_state.term.next(), Some(self.id));
        let deadline = self.election_deadline();
        let own_vote = self.persister.after_hard_state();
        let lease = self.lease_claim(transfer.is_some_and(|ticket| ticket.void));
        let candidate = Candidate {
            votes: Vec::new(),
            deadline,
            own_vote,
            began: self.now,
            claim: lease,
            old_lease_until: Instant::EPOCH,
            ticket: transfer,
        };
        self.set_role(Role::Candidate(candidate), reason);
        let request = RequestVote {
            term: self.hard_state.term,
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
            transfer,
            lease,
        };
        for to in self.other_voters() {
            self.outbox.promise(&self.persister, own_vote, to, request);
        }
        if planted!(self.config, VoteBeforeDurable) {
            self.record_vote(self.id, true);
        }
    }

    fn become_leader(&mut self) {
        let Role::Candidate(candidate) = &self.role else {
            unreachable!("only a candidate becomes leader");
        };
        assert_eq!(self.hard_state.vote, Some(self.id), "a leader voted for itself");
        let mut leader = Leader::new(self.now, self.log.last_index().next());
        let old_leases_end = self.old_leases_end(candidate);
        if old_leases_end > self.now {
            leader.commit_from = old_leases_end;
        }
        let anchor =
            if planted!(self.config, InheritedFromElection) { self.now } else { candidate.began };
        leader.inherit_until = self.inherited_until(anchor, candidate.claim);
        self.disk.forget_chances();
        self.set_role(Role::Leader(Box::new(leader)), RoleReason::Elected);
        self.start_leading();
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

    fn set_role(&mut self, role: Role, reason: RoleReason) {
        let (from, old_leader) = (self.role(), self.leader());
        let old = core::mem::replace(&mut self.role, role);
        self.read_leases.release();
        if let Role::Leader(leader) = old {
            self.stop_leading(*leader);
        }
        let (to, term) = (self.role(), self.hard_state.term);
        if from != to {
            self.emit(Event::RoleChanged { from, to, term, reason });
        }
        let leader = self.leader();
        if leader != old_leader {
            self.fail_forwarded_reads();
            self.emit(Event::LeaderChanged { leader, term });
        }
    }

    pub(crate) fn leader_lost(&mut self) {
        self.fail_forwarded_reads();
        let term = self.hard_state.term;
        self.emit(Event::LeaderChanged { leader: None, term });
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let members = self.memberships.current();
        let mut voters: Vec<_> = members.voters.union(&members.outgoing).copied().collect();
        voters.retain(|&id| id != self.id);
        voters
    }

    /// Whether a candidate's log is at least as up to date as this node's, including a log that it
    /// discarded.
    fn is_fit(&self, last_index: LogIndex, last_term: Term) -> bool {
        let is_up_to_date = self.log.is_up_to_date(last_index, last_term)
            && (last_term, last_index) >= self.given_up;
        is_up_to_date || planted!(self.config, VoteForStaleLog)
    }

    pub(crate) fn on_request_pre_vote(&mut self, from: NodeId, request: RequestPreVote) {
        let granted = request.term > self.hard_state.term
            && !self.refuses_votes(None)
            && self.is_fit(request.last_index, request.last_term);
        let term = if granted { request.term } else { self.hard_state.term };
        self.outbox.send(from, RequestPreVoteReply { term, granted });
    }

    pub(crate) fn on_request_pre_vote_reply(&mut self, from: NodeId, reply: RequestPreVoteReply) {
        if planted!(self.config, PreVoteElects) && reply.term == self.hard_state.term {
            self.record_vote(from, reply.granted);
        }
        let next = self.hard_state.term.next();
        let Role::PreCandidate(candidate) = &mut self.role else {
            return;
        };
        // A pre-vote granted for an earlier request does not count for this one.
        if reply.granted && reply.term != next {
            return;
        }
        record(&mut candidate.votes, from, reply.granted);
        self.count_pre_votes();
    }

    fn count_pre_votes(&mut self) {
        let Role::PreCandidate(candidate) = &self.role else {
            return;
        };
        match self.tally(&candidate.votes) {
            Tally::Won => self.become_candidate(None, RoleReason::PreVoteWon),
            Tally::Lost => {
                self.become_follower(self.hard_state.term, None, RoleReason::Refused);
            }
            Tally::Open => {}
        }
    }

    pub(crate) fn on_request_vote(&mut self, from: NodeId, request: RequestVote) {
        let term = self.hard_state.term;
        let free = self.hard_state.vote.is_none_or(|vote| vote == from)
            || planted!(self.config, SecondVote);
        let fit = self.is_fit(request.last_index, request.last_term);
        let granted = request.term == term
            && free
            && fit
            && !self.is_leader()
            && !self.refuses_votes(request.transfer);
        if !granted {
            self.outbox.send(from, Refusal::vote(term));
            return;
        }
        if self.hard_state.vote != Some(from) {
            self.hard_state.vote = Some(from);
            self.persister.hard_state_changed();
        }
        if matches!(self.role, Role::PreCandidate(_)) {
            self.become_follower(term, None, RoleReason::Refused);
        }
        let deadline = self.election_deadline();
        if let Role::Follower(follower) = &mut self.role {
            follower.deadline = deadline;
        }
        let mut after = self.persister.after_hard_state();
        if planted!(self.config, VoteBeforeDurable) {
            after = WriteNumber::default();
        }
        let old_lease = self.vote_lease(term, request.lease, request.transfer);
        let reply = RequestVoteReply { term, granted, old_lease };
        self.outbox.promise(&self.persister, after, from, reply);
    }

    pub(crate) fn on_request_vote_reply(&mut self, from: NodeId, reply: RequestVoteReply) {
        if reply.term == self.hard_state.term {
            self.hear_old_lease(from, reply.old_lease);
            self.record_vote(from, reply.granted);
        }
    }

    /// Counts a candidate's vote for itself once it is on disk.
    pub(crate) fn count_own_vote(&mut self) {
        let Role::Candidate(candidate) = &self.role else {
            return;
        };
        let counted = candidate.votes.iter().any(|&(id, _)| id == self.id);
        if !counted && self.persister.is_done(candidate.own_vote) {
            self.record_vote(self.id, true);
        }
    }

    fn record_vote(&mut self, from: NodeId, granted: bool) {
        let Role::Candidate(candidate) = &mut self.role else {
            return;
        };
        record(&mut candidate.votes, from, granted);
        let Role::Candidate(candidate) = &self.role else {
            return;
        };
        match self.tally(&candidate.votes) {
            Tally::Won => self.become_leader(),
            Tally::Lost => {
                self.become_follower(self.hard_state.term, None, RoleReason::Refused);
            }
            Tally::Open => {}
        }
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
