//! The follower's side of log replication.
//!
//! An append is accepted if the preceding entry matches (paper, section 5.3), and only then are
//! conflicting entries truncated. The follower tracks the highest index verified against this
//! term's leader. Its commit index never passes that index, because the leader's commit index says
//! nothing about unverified entries (trap 1 in `TRAPS.md`).
//!
//! An acknowledgement waits until the entries are durable, unless they already are. A heartbeat is
//! therefore answered immediately, even while the disk is busy.

use std::sync::Arc;

use stdx::{LogIndex, NodeId, Term};

use crate::entry::Payload;
use crate::event::{Event, Misbehaviour, RoleReason};
use crate::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, LeaseGrant, Round, Session,
};
use crate::persist::{Refusal, WriteNumber};
use crate::planted::planted;
use crate::raft::{Raft, Role};

/// The result of an append's consistency check.
enum Fit {
    /// It matches, and all its entries are now in the log.
    Through(LogIndex),
    /// The preceding entry is missing or has another term. The fields are the conflict hint.
    Not { hint_index: LogIndex, hint_term: Term },
    /// A protocol violation.
    Nonsense(Misbehaviour),
}

impl Raft {
    pub(crate) fn on_append_entries(&mut self, from: NodeId, append: &AppendEntries) {
        let (session, round, prev_index) = (append.session, append.round, append.prev_index);
        if !self.hear_leader(from, append.term, append.revoked, append.lease) {
            if append.term < self.hard_state.term {
                // Teaches the old leader the new term (trap 9b).
                self.reject(from, session, round, prev_index, LogIndex::ZERO, Term::ZERO);
            }
            return;
        }
        self.expire_pulls();
        let (commit, empty) = (append.commit, append.entries.is_empty());
        match self.fit(append) {
            Fit::Through(through) => {
                self.accept(from, session, round, through, commit, empty);
                self.request_read_lease(from);
            }
            Fit::Not { hint_index, hint_term } => {
                self.reject(from, session, round, prev_index, hint_index, hint_term);
            }
            Fit::Nonsense(what) => self.misbehaved(from, what),
        }
    }

    /// Handles any message from a leader: follows it, and renews the promise not to vote. Returns
    /// whether the sender is this term's leader.
    pub(crate) fn hear_leader(
        &mut self,
        from: NodeId,
        term: Term,
        revoked: u32,
        lease: LeaseGrant,
    ) -> bool {
        if term < self.hard_state.term {
            return false;
        }
        if self.is_leader() {
            self.misbehaved(from, Misbehaviour::SecondLeader);
            return false;
        }
        if !matches!(self.role, Role::Follower(_)) {
            self.become_follower(term, Some(from), RoleReason::LeaderFound);
        }
        let (deadline, span, commit) = (self.election_deadline(), self.promise_span(), self.commit);
        let Role::Follower(follower) = &mut self.role else {
            unreachable!("a member that does not lead is a follower by now");
        };
        if follower.leader.is_some_and(|leader| leader != from) {
            self.misbehaved(from, Misbehaviour::SecondLeader);
            return false;
        }
        follower.deadline = deadline;
        if follower.leader.is_none() {
            follower.leader = Some(from);
            follower.verified = commit;
            follower.answered = Round(0);
            self.emit(Event::LeaderChanged { leader: Some(from), term });
        }
        self.disk.forget_chances();
        self.promise.renew(self.now, span, term, revoked);
        self.note_grant(term, lease);
        true
    }

    /// Checks an append against the log, and appends the new entries.
    fn fit(&mut self, append: &AppendEntries) -> Fit {
        let base = self.log.base().index;
        let prev = append.prev_index;
        let checked = prev < base || self.log.matches(prev, append.prev_term);
        if !checked {
            if planted!(self.config, NoPrevCheck) && prev == self.log.last_index() {
                return self.take(append);
            }
            let end = prev.min(self.log.last_index());
            let hint = self.log.backtrack(end, append.prev_term);
            let (hint_index, hint_term) = hint.unwrap_or_else(|| (base, self.log.base().term));
            return Fit::Not { hint_index, hint_term };
        }
        let mut index = prev;
        let mut term = append.prev_term;
        for entry in append.entries.iter() {
            index = index.next();
            if entry.index != index || entry.term < term || entry.term > append.term {
                return Fit::Nonsense(Misbehaviour::EntriesOutOfOrder);
            }
            term = entry.term;
        }
        self.take(append)
    }

    fn take(&mut self, append: &AppendEntries) -> Fit {
        let through = append.prev_index.plus(append.entries.len() as u64);
        let base = self.log.base().index;
        let mut known = 0;
        for entry in append.entries.iter() {
            if entry.index > self.log.last_index() {
                break;
            }
            if entry.index >= base && self.log.term_at(entry.index) != Some(entry.term) {
                if entry.index <= self.commit {
                    return Fit::Nonsense(Misbehaviour::ContradictsCommitted);
                }
                if !planted!(self.config, ConflictKept) {
                    self.truncate_from(entry.index);
                    break;
                }
            }
            known += 1;
        }
        let new = append.entries.part(known, append.entries.len() - known);
        if !new.is_empty() {
            self.note_appended(append.lease.appended_by);
        }
        self.log.append_batch(new.clone());
        for entry in &new {
            if let Payload::Membership(membership) = &entry.payload {
                self.adopt_membership(entry.index, Arc::clone(membership));
            }
        }
        Fit::Through(through)
    }

    /// Truncates entries that conflict with the leader's log. They cannot be committed.
    fn truncate_from(&mut self, from: LogIndex) {
        assert!(from > self.commit, "what is committed stays");
        self.log.truncate_from(from);
        self.persister.truncated(from, planted!(self.config, StaleCompletion));
        self.emit(Event::Truncated { from });
        if self.memberships.truncate_from(from) {
            let (index, membership) =
                (self.memberships.index(), Arc::clone(self.memberships.current()));
            self.emit(Event::MembershipChanged { index, membership });
        }
    }

    fn accept(
        &mut self,
        from: NodeId,
        session: Session,
        round: Round,
        through: LogIndex,
        commit: LogIndex,
        empty: bool,
    ) {
        let Role::Follower(follower) = &mut self.role else {
            unreachable!("only a follower accepts entries");
        };
        // A committed prefix is identical on all nodes.
        follower.verified = follower.verified.max(through).max(self.commit);
        let verified = follower.verified.min(self.log.last_index());
        let answered = follower.answered;
        follower.answered = answered.max(round);
        let known = if planted!(self.config, HeartbeatCommitsUnmatched) {
            self.log.last_index()
        } else {
            verified
        };
        self.commit_to(commit.min(known));
        if empty && round <= answered {
            // Only a commit index update: this round was already acknowledged.
            return;
        }
        let durable = self.persister.durable().max(self.log.base().index);
        let matched = if empty { verified.min(durable) } else { through.min(verified) };
        let mut after = self.persister.after_entry(matched);
        if planted!(self.config, AckBeforeDurable) {
            after = WriteNumber::default();
        }
        let outcome = AppendOutcome::Accepted { matched, received: verified };
        let reply = self.append_reply(session, round, outcome);
        self.outbox.promise(&self.persister, after, from, reply);
    }

    fn reject(
        &mut self,
        to: NodeId,
        session: Session,
        round: Round,
        prev_index: LogIndex,
        hint_index: LogIndex,
        hint_term: Term,
    ) {
        let outcome = AppendOutcome::Rejected { prev_index, hint_index, hint_term };
        let reply = self.append_reply(session, round, outcome);
        self.outbox.send(to, Refusal::append(reply));
    }

    fn append_reply(
        &self,
        session: Session,
        round: Round,
        outcome: AppendOutcome,
    ) -> AppendEntriesReply {
        let promise = self.promise_span();
        AppendEntriesReply {
            term: self.hard_state.term,
            session,
            round,
            promise,
            unfit: self.disk.unfit || self.is_disk_stalled(),
            outcome,
        }
    }
}
