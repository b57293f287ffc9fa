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

use crate::election::Follower;
use crate::entry::Payload;
use crate::event::{Event, Misbehaviour, RoleReason};
use crate::message::{AppendEntries, AppendEntriesReply, AppendOutcome, LeaseGrant, Round};
use crate::node::Node;
use crate::persist::{Refusal, WriteNumber};
use crate::planted::planted;
use crate::role::Role;

/// The result of an append's consistency check.
enum Fit {
    /// It matches, and all its entries are now in the log.
    Through(LogIndex),
    /// The preceding entry is missing or has another term. The fields are the conflict hint.
    Not { hint_index: LogIndex, hint_term: Term },
    /// A protocol violation.
    Nonsense(Misbehaviour),
}

impl Role {
    pub(crate) fn on_append_entries(
        &mut self,
        node: &mut Node,
        from: NodeId,
        append: &AppendEntries,
    ) {
        if !self.on_leader_contact(node, from, append.term, append.revoked, append.lease) {
            if append.term < node.hard_state.term {
                // Teaches the old leader the new term (trap 9b).
                node.reject(from, append, LogIndex::ZERO, Term::ZERO);
            }
            return;
        }
        node.snapshots.expire_pulls(node.now, &node.config, false);
        match node.fit(append) {
            Fit::Through(through) => {
                let Self::Follower(follower) = self else {
                    unreachable!("only a follower accepts entries");
                };
                follower.accept(node, from, append, through);
                node.recollect_leader(through);
                node.request_read_lease(from);
            }
            Fit::Not { hint_index, hint_term } => {
                node.reject(from, append, hint_index, hint_term);
            }
            Fit::Nonsense(what) => node.misbehaved(from, what),
        }
    }

    /// Handles any message from a leader: follows it, and renews the promise not to vote. Returns
    /// whether the sender is this term's leader.
    pub(crate) fn on_leader_contact(
        &mut self,
        node: &mut Node,
        from: NodeId,
        term: Term,
        revoked: u32,
        lease: LeaseGrant,
    ) -> bool {
        if term < node.hard_state.term {
            return false;
        }
        if self.is_leader() {
            node.misbehaved(from, Misbehaviour::SecondLeader);
            return false;
        }
        if !matches!(self, Self::Follower(_)) {
            self.become_follower(node, term, Some(from), RoleReason::LeaderFound);
        }
        let (deadline, span, commit) = (node.election_deadline(), node.promise_span(), node.commit);
        let Self::Follower(follower) = self else {
            unreachable!("a member that does not lead is a follower by now");
        };
        if follower.leader.is_some_and(|leader| leader != from) {
            node.misbehaved(from, Misbehaviour::SecondLeader);
            return false;
        }
        follower.deadline = deadline;
        if follower.leader.is_none() {
            follower.leader = Some(from);
            follower.verified = commit;
            follower.answered = Round(0);
            node.emit(Event::LeaderChanged { leader: Some(from), term });
        }
        node.disk.forget_chances();
        node.promise.renew(node.now, span, term, revoked);
        node.note_grant(term, lease);
        true
    }
}

impl Follower {
    fn accept(&mut self, node: &mut Node, from: NodeId, append: &AppendEntries, through: LogIndex) {
        let AppendEntries { round, commit, .. } = *append;
        let empty = append.entries.is_empty();
        // A committed prefix is identical on all nodes.
        self.verified = self.verified.max(through).max(node.commit);
        let verified = self.verified.min(node.log.last_index());
        let answered = self.answered;
        self.answered = answered.max(round);
        let known = if planted!(node.config, HeartbeatCommitsUnmatched) {
            node.log.last_index()
        } else {
            verified
        };
        node.commit_to(commit.min(known));
        if empty && round <= answered {
            // Only a commit index update: this round was already acknowledged.
            return;
        }
        let durable = node.persister.durable().max(node.log.base().index);
        let matched = if empty { verified.min(durable) } else { through.min(verified) };
        let mut after = node.persister.after_entry(matched);
        if planted!(node.config, AckBeforeDurable) {
            after = WriteNumber::default();
        }
        let outcome = AppendOutcome::Accepted { matched, received: verified };
        let reply = node.append_reply(append, outcome);
        node.outbox.promise(&node.persister, after, from, reply);
    }
}

impl Node {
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

    fn reject(
        &mut self,
        to: NodeId,
        append: &AppendEntries,
        hint_index: LogIndex,
        hint_term: Term,
    ) {
        let outcome =
            AppendOutcome::Rejected { prev_index: append.prev_index, hint_index, hint_term };
        let reply = self.append_reply(append, outcome);
        self.outbox.send(to, Refusal::append(reply));
    }

    fn append_reply(&self, append: &AppendEntries, outcome: AppendOutcome) -> AppendEntriesReply {
        AppendEntriesReply {
            term: self.hard_state.term,
            session: append.session,
            round: append.round,
            promise: self.promise_span(),
            unfit: self.disk.unfit || self.is_disk_stalled(),
            outcome,
        }
    }
}
