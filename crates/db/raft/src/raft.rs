//! One member of one group: its state, inputs and outputs.
//!
//! [`Raft`] has only the public methods, which delegate to its [`Role`] and its [`Node`]. Those of
//! one concern are in that concern's file. The rest are here, in the order of the loop in the crate
//! documentation.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use stdx::{Instant, LogIndex, NodeId, Prng, Term};

use crate::config::{Config, Valid};
use crate::disk::DiskHealth;
use crate::election::Follower;
use crate::entry::{Entry, HardState, LogBase, Payload, Restored};
use crate::error::ProposeError;
use crate::event::{Event, RoleKind};
use crate::fetch::{Fetch, Fetches};
use crate::forgetful::Recollection;
use crate::lease::Promise;
use crate::log::{Log, Memberships};
use crate::membership::Membership;
use crate::message::{Envelope, Message};
use crate::node::Node;
use crate::old_lease::OldLeases;
use crate::persist::{Durable, Outbox, Persist, Persister};
use crate::planted::planted;
use crate::policy::LeasePolicy;
use crate::progress::PeerProgress;
use crate::read::Readers;
use crate::read_lease::ReadLeases;
use crate::role::Role;
use crate::snapshot::{SnapshotAction, Snapshots};
use crate::true_time::TrueClock;

/// A proposal's position in the log, provided that its term lasts.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Proposed {
    /// The term it was appended in. An entry of another term at `index` means that it
    /// was lost.
    pub term: Term,
    /// Its position.
    pub index: LogIndex,
}

/// One member of one Raft group: see the [crate's documentation](crate).
#[derive(Clone, Debug)]
pub struct Raft {
    pub(crate) role: Role,
    pub(crate) node: Node,
}

impl Raft {
    /// Starts a node from its restored state.
    ///
    /// `seed` must differ from start to start, or requests might be mistaken for those of the
    /// previous incarnation.
    ///
    /// # Panics
    ///
    /// When `restored` is inconsistent.
    #[must_use]
    pub fn new(
        config: Valid<Config>,
        id: NodeId,
        restored: Restored,
        now: Instant,
        seed: u64,
    ) -> Self {
        assert!(id != NodeId::ZERO, "node id 0 is reserved");
        assert!(restored.applied >= restored.base.index, "what is compacted was applied");
        assert!(restored.applied <= restored.committed, "what was applied is committed");
        assert!(restored.committed <= restored.last_index, "what is committed is in the log");
        let config = config.into_inner();
        let mut prng = Prng::from_seed(seed ^ now.as_nanos().rotate_left(32));
        let fresh = restored.hard_state.term == Term::ZERO && restored.last_index == LogIndex::ZERO;
        let promise = Promise::at_start(&config, now, fresh);
        let mut hard_state = restored.hard_state;
        let old = OldLeases::at_start(&config, now, fresh, hard_state.term);
        if planted!(config, ForgottenVote) {
            hard_state.vote = None;
        }
        let readers = Readers::new(&mut prng);
        let mut node = Node {
            id,
            now,
            hard_state,
            memberships: Memberships::new(&restored.base, restored.memberships),
            log: Log::new(restored.base, restored.last_index, restored.terms),
            given_up: (Term::ZERO, LogIndex::ZERO),
            recollection: None,
            commit: restored.committed,
            handed: restored.applied,
            applied: restored.applied,
            promise,
            old,
            appended_at: if fresh { Instant::EPOCH } else { now },
            appended_by: None,
            true_clock: TrueClock::default(),
            persister: Persister::new(restored.last_index),
            outbox: Outbox::default(),
            readers,
            read_leases: ReadLeases::default(),
            fetches: Fetches::default(),
            snapshots: Snapshots::default(),
            events: VecDeque::new(),
            disk: DiskHealth::default(),
            vouched: None,
            prng,
            config,
        };
        if node.log.last_term() > node.hard_state.term {
            // The node crashed after installing a snapshot, before persisting its term. It cast no
            // vote in that term, because votes are persisted before they are sent.
            node.hard_state = HardState { term: node.log.last_term(), vote: None };
            node.persister.hard_state_changed();
        }
        let deadline = node.first_election_deadline(fresh);
        Self { role: Role::Follower(Follower::new(deadline)), node }
    }

    /// Declares that the restored state may be older than one that this node has had.
    pub fn start_from_copy(&mut self) {
        self.node.recollection = Some(Recollection::default());
    }

    /// Whether it has started from a copy, and has neither caught up with a leader nor become one.
    #[must_use]
    pub const fn is_forgetful(&self) -> bool {
        self.node.recollection.is_some()
    }

    /// Records the end of the log that this node discarded when it last left the group.
    ///
    /// The node keeps voting as if it still had that log. Otherwise members that rejoined with
    /// empty logs could elect a candidate that missed their removal and return, and lacks committed
    /// entries.
    pub fn remember_end(&mut self, last_term: Term, last_index: LogIndex) {
        self.node.given_up = self.node.given_up.max((last_term, last_index));
    }

    /// The arguments for [`Self::remember_end`] if this node leaves now and rejoins.
    #[must_use]
    pub fn end_to_remember(&self) -> (Term, LogIndex) {
        let end = (self.node.log.last_term(), self.node.log.last_index());
        end.max(self.node.given_up)
    }

    /// Handles a message from another member.
    pub fn on_message(&mut self, now: Instant, from: NodeId, message: Message) {
        self.node.advance_clock(now);
        if !matches!(message, Message::AppendEntriesReply(_)) {
            self.stir(now);
        }
        let Self { role, node } = self;
        if let Message::RequestPreVote(request) = message {
            node.recollect_candidate(from, request);
        }
        if from == node.id || !role.check_term(node, from, &message) {
            return;
        }
        match message {
            Message::RequestPreVote(message) => role.on_request_pre_vote(node, from, message),
            Message::RequestPreVoteReply(message) => {
                role.on_request_pre_vote_reply(node, from, message);
            }
            Message::RequestVote(message) => role.on_request_vote(node, from, message),
            Message::RequestVoteReply(message) => role.on_request_vote_reply(node, from, message),
            Message::AppendEntries(message) => role.on_append_entries(node, from, &message),
            Message::AppendEntriesReply(message) => {
                role.on_append_entries_reply(node, from, message);
            }
            Message::InstallSnapshot(message) => role.on_install_snapshot(node, from, message),
            Message::InstallSnapshotReply(message) => {
                role.on_install_snapshot_reply(node, from, message);
            }
            Message::SnapshotOffer(message) => role.on_snapshot_offer(node, from, message),
            Message::PullSnapshot(message) => role.on_pull_snapshot(node, from, message),
            Message::SnapshotPiece(message) => role.on_snapshot_chunk(node, from, message),
            Message::TimeoutNow(message) => role.on_timeout_now(node, from, message),
            Message::ReadIndex(message) => role.on_read_index(node, from, message),
            Message::ReadIndexReply(message) => {
                node.readers.on_reply(message, node.applied, &mut node.events);
            }
        }
    }

    /// Fires the timers that are due; see [`Self::poll_timeout`]. Early calls do nothing.
    pub fn on_timeout(&mut self, now: Instant) {
        self.node.advance_clock(now);
        self.role.check_disk(&mut self.node);
        self.node.readers.expire_forwarded(self.node.now, &mut self.node.events);
        if self.is_quiesced() {
            return;
        }
        if self.role.is_leader() {
            self.role.on_leader_timeout(&mut self.node);
        } else {
            self.role.on_election_timeout(&mut self.node);
        }
    }

    /// Handles a completed disk write.
    ///
    /// # Panics
    ///
    /// If completions are not in the order of the writes.
    #[expect(clippy::needless_pass_by_value, reason = "a completion is used up")]
    pub fn on_persisted(&mut self, now: Instant, durable: Durable) {
        self.node.advance_clock(now);
        let grew = self.node.persister.complete(&durable, &self.node.log);
        self.node.outbox.release(&durable);
        self.node.disk.stalled = false;
        self.role.count_own_vote(&mut self.node);
        self.node.end_recollection();
        if grew {
            self.node.trim_cache();
            self.role.advance_commit(&mut self.node);
        }
    }

    /// The state machine has applied everything through `index`.
    ///
    /// # Panics
    ///
    /// If that entry was never returned for applying.
    pub fn on_applied(&mut self, index: LogIndex) {
        assert!(index <= self.node.handed, "only what was handed out can be applied");
        if index > self.node.applied {
            self.node.applied = index;
            self.node.readers.on_applied(self.node.applied, &mut self.node.events);
        }
    }

    /// Appends a proposal to the log, if this node leads.
    ///
    /// # Errors
    ///
    /// If the proposal is rejected, in which case it will never be executed.
    pub fn propose(&mut self, now: Instant, data: Bytes) -> Result<Proposed, ProposeError> {
        self.stir(now);
        let hint = self.leader();
        let Role::Leader(leader) = &mut self.role else {
            return Err(ProposeError::NotLeader { hint });
        };
        if let Some(to) = leader.transfer_target() {
            return Err(ProposeError::Transferring { to });
        }
        if leader.commit_from > self.node.now
            && matches!(self.node.memberships.current().lease, LeasePolicy::WaitOut(_))
        {
            return Err(ProposeError::LeaseWait);
        }
        if data.len() > self.node.config.entry_bytes_max {
            let bytes_max = self.node.config.entry_bytes_max;
            return Err(ProposeError::TooLarge { bytes: data.len(), bytes_max });
        }
        let waiting = leader.uncommitted_bytes;
        if waiting > 0 && waiting + data.len() > self.node.config.uncommitted_bytes_max {
            let bytes_max = self.node.config.uncommitted_bytes_max;
            return Err(ProposeError::Overloaded { bytes: waiting, bytes_max });
        }
        Ok(leader.append_own(&mut self.node, Payload::Data(data)))
    }

    /// The next write to disk.
    pub fn poll_persist(&mut self) -> Option<Persist> {
        self.node.persister.next_write(self.node.now, self.node.hard_state, &mut self.node.log)
    }

    /// The next message to send.
    pub fn poll_transmit(&mut self) -> Option<Envelope> {
        if let Some(envelope) = self.node.outbox.pop() {
            return Some(envelope);
        }
        self.role.forward_reads(&mut self.node);
        if let Role::Leader(leader) = &mut self.role {
            leader.replicate(&mut self.node);
        }
        self.node.outbox.pop()
    }

    /// The next entries to read from disk.
    pub fn poll_fetch(&mut self) -> Option<Fetch> {
        self.node.fetches.pop()
    }

    /// The next snapshot action.
    pub fn poll_snapshot(&mut self) -> Option<SnapshotAction> {
        self.node.snapshots.actions.pop_front()
    }

    /// The next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.node.events.pop_front()
    }

    /// When to call [`Self::on_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        if self.is_quiesced() {
            return self.node.readers.forwarded_deadline();
        }
        let role = match &self.role {
            Role::Follower(follower) => follower.deadline,
            Role::PreCandidate(candidate) => candidate.deadline,
            Role::Candidate(candidate) => candidate.deadline,
            Role::Leader(leader) => leader.wake_at(),
        };
        Some(self.node.readers.forwarded_deadline().map_or(role, |deadline| deadline.min(role)))
    }

    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.node.id
    }

    /// The newest term seen.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.node.hard_state.term
    }

    /// This node's vote in [`Self::term`].
    #[must_use]
    pub const fn vote(&self) -> Option<NodeId> {
        self.node.hard_state.vote
    }

    /// This node's role.
    #[must_use]
    pub const fn role(&self) -> RoleKind {
        self.role.kind()
    }

    /// The leader of this term, if known; possibly this node.
    #[must_use]
    pub const fn leader(&self) -> Option<NodeId> {
        self.role.leader(&self.node)
    }

    /// The start of the log.
    #[must_use]
    pub const fn base(&self) -> &LogBase {
        self.node.log.base()
    }

    /// The end of the log, in memory.
    #[must_use]
    pub const fn last_index(&self) -> LogIndex {
        self.node.log.last_index()
    }

    /// The term of the entry at an index, if it is in the log or its base.
    #[must_use]
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.node.log.term_at(index)
    }

    /// The entry at an index, if it is cached in memory.
    #[must_use]
    pub fn cached_entry(&self, index: LogIndex) -> Option<&Entry> {
        self.node.log.cached(index)
    }

    /// The end of the log on disk.
    #[must_use]
    pub const fn durable(&self) -> LogIndex {
        self.node.persister.durable()
    }

    /// The commit index.
    #[must_use]
    pub const fn committed(&self) -> LogIndex {
        self.node.commit
    }

    /// The state machine's applied index.
    #[must_use]
    pub const fn applied(&self) -> LogIndex {
        self.node.applied
    }

    /// The members in effect.
    #[must_use]
    pub fn membership(&self) -> &Arc<Membership> {
        self.node.memberships.current()
    }

    /// The followers' progress; empty unless this node leads.
    #[must_use]
    pub fn progress(&self) -> Vec<PeerProgress> {
        let Role::Leader(leader) = &self.role else {
            return Vec::new();
        };
        let last = self.node.log.last_index();
        let view = |peer: &crate::progress::Peer| PeerProgress {
            id: peer.id,
            voter: peer.seat.votes(),
            session: peer.session,
            matched: peer.matched,
            next: peer.next,
            state: peer.state(),
            lag: last.distance_from(peer.matched),
            last_heard: peer.last_contact,
            unfit: peer.unfit,
        };
        leader.peers.iter().map(view).collect()
    }

    /// The configuration.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.node.config
    }
}
