//! The leader's side of log replication, and advancing the commit index.
//!
//! Proposals only mark the leader as *dirty*. Messages are built when the driver polls, so all
//! proposals since the last poll share a batch: batching follows load, not a timer. The disk and
//! all followers share the same slice of the log.
//!
//! An entry of the leader's own term commits when it is durable on a quorum, in which the leader's
//! disk counts like any other (paper, figure 8; trap 1 in `TRAPS.md`). Earlier entries commit with
//! it.

use core::time::Duration;
use std::sync::Arc;

use stdx::{Instant, LogIndex, NodeId, Term};

use crate::config::Config;
use crate::entry::{Entries, Entry, Payload};
use crate::event::{Event, Misbehaviour, RoleReason, TransferOutcome};
use crate::fetch::Fetched;
use crate::holders::Holders;
use crate::log::Log;
use crate::log_lease::LogLease;
use crate::membership::Membership;
use crate::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, LeaseGrant, Round, Session,
};
use crate::node::Node;
use crate::planted::planted;
use crate::progress::{Flow, Peer, Seat, Sending};
use crate::quiesce::Idleness;
use crate::quorum::{majority_value, zones_value};
use crate::raft::{Proposed, Raft};
use crate::read::LeaderReads;
use crate::role::Role;
use crate::rounds::{Rounds, next_heartbeat};
use crate::transfer::Transfers;

/// The state of a leader.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    /// The other members, ordered by id.
    pub(crate) peers: Vec<Peer>,
    /// The halves of the configuration in which this node votes.
    pub(crate) seat: Seat,
    /// The first entry of its term.
    pub(crate) term_start: LogIndex,
    pub(crate) rounds: Rounds,
    pub(crate) heartbeat_at: Instant,
    /// There may be something to send.
    pub(crate) dirty: bool,
    /// When to send the commit index separately, unless entries carry it earlier.
    pub(crate) notice_at: Option<Instant>,
    /// Bytes of entries of its own term that aren't committed.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) lease_until: Instant,
    /// Only replies to this round or later ones count toward the lease.
    pub(crate) lease_from: Round,
    /// Messages carry a lease grant, and their replies count toward the lease.
    pub(crate) granting: bool,
    pub(crate) log_lease: LogLease,
    pub(crate) holders: Holders,
    /// Commits are deferred until this time, because an earlier leader may have a lease.
    pub(crate) commit_from: Instant,
    /// The expiry of inherited reads, which may be served before the first commit.
    pub(crate) inherit_until: Instant,
    pub(crate) transfers: Transfers,
    pub(crate) reads: LeaderReads,
    pub(crate) idleness: Idleness,
}

impl Leader {
    pub(crate) fn new(now: Instant, term_start: LogIndex) -> Self {
        Self {
            peers: Vec::new(),
            seat: Seat::default(),
            term_start,
            rounds: Rounds::new(now),
            heartbeat_at: now,
            dirty: true,
            notice_at: None,
            uncommitted_bytes: 0,
            lease_until: Instant::EPOCH,
            lease_from: Round::default(),
            granting: false,
            log_lease: LogLease::default(),
            holders: Holders::default(),
            commit_from: Instant::EPOCH,
            inherit_until: Instant::EPOCH,
            transfers: Transfers::default(),
            reads: LeaderReads::default(),
            idleness: Idleness::new(now),
        }
    }

    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        let at = self.peers.binary_search_by_key(&id, |peer| peer.id).ok()?;
        self.peers.get_mut(at)
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer> {
        let at = self.peers.binary_search_by_key(&id, |peer| peer.id).ok()?;
        self.peers.get(at)
    }

    /// The highest value that a quorum has reached, in both halves if joint.
    pub(crate) fn quorum(&self, config: &Config, own: u64, of: impl Fn(&Peer) -> u64) -> u64 {
        let half = |sits: fn(Seat) -> bool, learners: bool| {
            let own = sits(self.seat).then_some(own);
            let voting = |peer: &&Peer| sits(peer.seat) || (learners && !peer.seat.votes());
            majority_value(own.into_iter().chain(self.peers.iter().filter(voting).map(&of)))
        };
        let incoming = half(|seat| seat.incoming, planted!(config, LearnerCounted));
        if planted!(config, JointNeedsOneSide) {
            return incoming;
        }
        incoming.min(half(|seat| seat.outgoing, false))
    }

    /// The highest index that enough zones have, in both halves if joint. Unbounded if a majority
    /// suffices.
    fn spanned(&self, own_id: NodeId, own: u64, members: &Membership) -> u64 {
        let zones = &members.zones;
        if zones.commit <= 1 {
            return u64::MAX;
        }
        let half = |sits: fn(Seat) -> bool| {
            let own = sits(self.seat).then_some((own_id, own));
            let peers = self.peers.iter().filter(|peer| sits(peer.seat));
            let values = own.into_iter().chain(peers.map(|peer| (peer.id, peer.matched.get())));
            zones_value(values.map(|(id, value)| (zones.home(id), value)), zones.commit)
        };
        let incoming = half(|seat| seat.incoming);
        if members.is_joint() { incoming.min(half(|seat| seat.outgoing)) } else { incoming }
    }

    /// Starts a heartbeat round, which the next poll sends to every follower.
    pub(crate) fn start_round(&mut self, now: Instant) -> Round {
        self.dirty = true;
        for peer in &mut self.peers {
            peer.heartbeat_due = true;
        }
        self.rounds.start_next(now)
    }

    /// The leader's next timer deadline.
    pub(crate) fn wake_at(&self) -> Instant {
        let mut at = self.heartbeat_at.min(self.notice_at.unwrap_or(self.heartbeat_at));
        if self.commit_from > Instant::EPOCH {
            at = at.min(self.commit_from);
        }
        if self.granting && self.lease_until > Instant::EPOCH {
            at = at.min(self.lease_until);
        }
        self.holders.next_expiry().map_or(at, |it| it.min(at))
    }

    pub(crate) fn start(&mut self, node: &mut Node) {
        self.seat_peers(node);
        let proposed = self.append_own(node, Payload::Noop);
        assert_eq!(self.term_start, proposed.index, "a term starts with its first entry");
        self.heartbeat_at = next_heartbeat(node.now, node.config.heartbeat_interval);
        // A leader's first entry doesn't count against the limit for proposals.
        self.uncommitted_bytes = 0;
        let until = self.commit_from;
        if until > node.now {
            node.emit(Event::LeaseWait { until });
        }
        self.refresh_lease_mode(node);
    }

    /// Releases the leader's state when it steps down.
    pub(crate) fn stop(self, node: &mut Node) {
        if self.lease_until > Instant::EPOCH {
            node.emit(Event::LeaseChanged { until: None });
        }
        if let Some(to) = self.transfer_target() {
            node.emit(Event::TransferEnded { to, outcome: TransferOutcome::SteppedDown });
        }
        self.reads.fail(node);
        for peer in self.peers {
            node.snapshots.release(peer.id, &peer.flow);
        }
    }

    /// Appends an entry in this leader's term.
    pub(crate) fn append_own(&mut self, node: &mut Node, payload: Payload) -> Proposed {
        let term = node.hard_state.term;
        let index = node.log.last_index().next();
        let entry = Entry { index, term, payload };
        self.uncommitted_bytes += entry.encoded_len();
        self.dirty = true;
        let true_time = node.true_clock.at(node.now);
        self.log_lease.appended(index, node.now, true_time);
        node.appended_at = node.now;
        node.appended_by = true_time.map(|bounds| bounds.latest);
        let membership = match &entry.payload {
            Payload::Membership(membership) => Some(Arc::clone(membership)),
            Payload::Noop | Payload::Data(_) => None,
        };
        node.log.append(entry);
        if let Some(membership) = membership {
            node.adopt_membership(index, membership);
            self.seat_peers(node);
            self.refresh_lease_mode(node);
            self.review_holders(node);
        }
        Proposed { term, index }
    }

    /// Sends all that may be sent to each follower.
    pub(crate) fn replicate(&mut self, node: &mut Node) {
        self.refresh_grants(node);
        let lease = self.lease_grant(node);
        if !self.dirty {
            return;
        }
        self.dirty = false;
        let delay = node.config.commit_notice_delay;
        if !node.readers.are_withheld {
            self.start_read_round(node.now, node.commit, &node.config);
        }
        let notifies = delay.is_zero() || self.notice_at.is_some_and(|at| at <= node.now);
        let (round, revoked) = (self.rounds.current(), self.tickets_revoked());
        let mut sender = Sender { node, round, revoked, lease };
        let mut has_news = false;
        for peer in &mut self.peers {
            has_news |= sender.send(peer, notifies);
        }
        let pending = self.notice_at.take().filter(|at| *at > node.now);
        self.notice_at = has_news.then(|| pending.unwrap_or_else(|| node.now.after(delay)));
        if self.peers.is_empty() {
            self.confirm_reads(node);
        }
        self.begin_snapshots(node);
    }

    /// Handles what every follower reply implies: the follower is alive, and followed this leader
    /// when the round was sent. Returns whether to process the reply.
    pub(crate) fn on_contact(
        &mut self,
        node: &mut Node,
        from: NodeId,
        term: Term,
        session: Session,
        round: Round,
        promise: Duration,
    ) -> bool {
        let stale_counts = planted!(node.config, StaleSession);
        let span = self.granted_span(node, promise);
        if term != node.hard_state.term || round > self.rounds.current() {
            return false;
        }
        let lease_counts = round >= self.lease_from && !self.transfers.blocks_lease(&node.config);
        let Ok(at) = self.peers.binary_search_by_key(&from, |peer| peer.id) else {
            return false;
        };
        let peer = &mut self.peers[at];
        if peer.session != session && !stale_counts {
            return false;
        }
        self.dirty = true;
        peer.last_contact = node.now;
        // A quorum is computed over all peers, and a large group has hundreds of learners.
        let is_sole_voter = node.memberships.current().voters.len() == 1;
        let counts = peer.seat.votes() || is_sole_voter || planted!(node.config, LearnerCounted);
        if round > peer.acked_round {
            peer.acked_round = round;
            if lease_counts {
                if let (Some(sent), Some(span)) = (self.rounds.sent_at(round), span) {
                    let anchor =
                        if planted!(node.config, LeaseFromReceipt) { node.now } else { sent };
                    peer.lease_end = peer.lease_end.max(anchor.after(span));
                }
                if counts {
                    self.refresh_lease(node);
                }
            }
            if counts {
                self.confirm_reads(node);
            }
        }
        true
    }

    /// A read at a follower is waiting for this index to be applied.
    pub(crate) fn hurry_commit(&mut self, follower: NodeId, index: LogIndex) {
        if let Some(peer) = self.peer_mut(follower)
            && peer.commit_sent < index
        {
            peer.awaited = peer.awaited.max(index);
            self.dirty = true;
        }
    }

    /// Handles entries fetched from disk for a follower. After a failure, the next heartbeat
    /// retries, or finds that they are compacted.
    pub(crate) fn on_entries_fetched(&mut self, node: &mut Node, fetched: Fetched) {
        self.refresh_grants(node);
        let lease = self.lease_grant(node);
        let (round, revoked) = (self.rounds.current(), self.tickets_revoked());
        let mut peers = self.peers.iter_mut();
        let Some(peer) = peers.find(|peer| peer.fetch == Some(fetched.id)) else {
            return;
        };
        peer.fetch = None;
        let Some(entries) = fetched.entries else {
            return;
        };
        self.dirty = true;
        let prev = peer.next.previous();
        let fits = entries.first().is_some_and(|entry| entry.index == peer.next)
            && entries.last().is_some_and(|entry| entry.index <= node.log.last_index());
        let (true, Some(prev_term)) = (fits && peer.may_send(&node.config), node.log.term_at(prev))
        else {
            return;
        };
        for entry in &entries {
            assert_eq!(
                node.log.term_at(entry.index),
                Some(entry.term),
                "storage returns the entries it was given"
            );
        }
        let entries = Entries::from(entries);
        let mut sender = Sender { node, round, revoked, lease };
        let bytes = entries.encoded_len();
        sender.append(peer, prev, prev_term, entries, bytes);
    }
}

impl Raft {
    /// The driver has been busy since its last call. A leader has asked its followers nothing
    /// meanwhile, so their silence does not count against its quorum. Nor has it taken the disk's
    /// completions, so the time does not count towards a stall.
    pub fn on_pause(&mut self, now: Instant) {
        let pause = now.since(self.node.now);
        self.node.advance_clock(now);
        self.node.persister.on_pause(pause);
        if !self.is_quiesced()
            && let Role::Leader(leader) = &mut self.role
        {
            for peer in &mut leader.peers {
                peer.last_contact = peer.last_contact.after(pause);
            }
        }
    }

    /// The driver lets a message to `peer` overtake others, which may be in flight for as
    /// long as `transit`. Its reply does not prove their loss, so they are not sent again. Internal.
    #[doc(hidden)]
    pub fn on_overtake(&mut self, peer: NodeId, transit: Duration) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let round = leader.rounds.current();
        let Some(peer) = leader.peer_mut(peer) else {
            return;
        };
        let sent_at = match &peer.flow {
            Flow::Snapshot(sending) => sending.since,
            Flow::Probe { .. } | Flow::Replicate(_) => peer.sent_at,
        };
        if self.node.now.since(sent_at) <= transit {
            (peer.sent_round, peer.overtaken_at) = (round, self.node.now);
        }
    }

    /// Shrinks the entry cache below [`Config::log_cache_bytes`]: to `bytes_max` of entries that
    /// followers lack, and `spare_bytes` of entries that no member is known to need.
    pub fn shrink_cache(&mut self, bytes_max: usize, spare_bytes: usize) {
        let peers = self.role.leading().into_iter().flat_map(|it| &it.peers);
        let everywhere = peers.fold(self.node.applied, |least, peer| least.min(peer.matched));
        self.node.log.evict(everywhere.next(), spare_bytes);
        self.node.log.evict(self.node.applied.next(), bytes_max);
    }
}

impl Role {
    /// Handles the leader's timer: sends heartbeats, and checks whether to step down.
    pub(crate) fn on_leader_timeout(&mut self, node: &mut Node) {
        self.end_lease_wait(node);
        self.expire_read_leases(node);
        let Self::Leader(leader) = self else {
            return;
        };
        // Heartbeats should have renewed a granted lease.
        if leader.granting && leader.lease_until > Instant::EPOCH && node.now >= leader.lease_until
        {
            self.step_down(node, RoleReason::LeaseLost);
            return;
        }
        leader.dirty |= leader.notice_at.is_some_and(|at| at <= node.now);
        if node.now < leader.heartbeat_at {
            return;
        }
        let contact = leader.quorum(&node.config, u64::MAX, |peer| peer.last_contact.as_nanos());
        let timeout = node.config.election_timeout_max;
        // Keep leading until the lease ends, because a successor must wait for it anyway.
        let lease = leader.lease_until.max(leader.inherit_until);
        let end = Instant::from_nanos(contact).after(timeout).max(lease);
        if node.now >= end {
            self.step_down(node, RoleReason::QuorumLost);
            return;
        }
        leader.heartbeat_at = next_heartbeat(node.now, node.config.heartbeat_interval);
        leader.start_round(node.now);
        leader.supervise_snapshots(node);
        node.snapshots.expire_pulls(node.now, &node.config, true);
        self.tick_transfer(node);
        if let Self::Leader(leader) = self {
            leader.review_holders(node);
            leader.renew_log_lease(node);
        }
        node.probe_disk();
    }

    pub(crate) fn on_append_entries_reply(
        &mut self,
        node: &mut Node,
        from: NodeId,
        reply: AppendEntriesReply,
    ) {
        let Self::Leader(leader) = self else {
            return;
        };
        if !leader.on_contact(node, from, reply.term, reply.session, reply.round, reply.promise) {
            return;
        }
        let (last, round) = (node.log.last_index(), leader.rounds.current());
        let Some(peer) = leader.peer_mut(from) else {
            return;
        };
        peer.unfit = reply.unfit;
        let mut advanced = false;
        match reply.outcome {
            AppendOutcome::Accepted { matched, received } => {
                if matched > last || received > last || received < matched {
                    node.misbehaved(from, Misbehaviour::AcknowledgedTooMuch);
                    return;
                }
                advanced = peer.on_accepted(matched, received, reply.round, node.now, &node.config);
                if advanced {
                    peer.matched_round = round;
                }
                if matches!(peer.flow, Flow::Snapshot(_))
                    && peer.matched.max(received) >= node.log.base().index
                {
                    let flow = core::mem::replace(&mut peer.flow, Flow::Probe { waiting: false });
                    peer.replicate_after(received);
                    node.snapshots.release(from, &flow);
                }
            }
            AppendOutcome::Rejected { prev_index, hint_index, hint_term } => {
                // A late rejection answers an earlier round. One that only teaches a newer term
                // has no hint.
                if prev_index <= peer.matched
                    && reply.round > peer.matched_round
                    && hint_term != Term::ZERO
                {
                    node.misbehaved(from, Misbehaviour::AcknowledgedTooMuch);
                }
                peer.on_rejected(&node.log, prev_index, hint_index, hint_term);
                leader.stir(node);
            }
        }
        if advanced {
            self.advance_commit(node);
        }
        if let Self::Leader(leader) = self {
            leader.continue_transfer(node, from);
        }
    }

    /// Commits what a quorum has, and every holder of a read lease.
    pub(crate) fn advance_commit(&mut self, node: &mut Node) {
        let Self::Leader(leader) = self else {
            return;
        };
        let held = leader.held_everywhere(node);
        leader.idleness.changed = leader.rounds.current();
        let own = node.persister.durable().get();
        let quorum = leader
            .quorum(&node.config, own, |peer| peer.matched.get())
            .min(leader.spanned(node.id, own, node.memberships.current()));
        if node.now < leader.commit_from && !planted!(node.config, CommitNotDeferred) {
            return;
        }
        let index = LogIndex::new(quorum).min(held);
        let own_term = node.log.term_at(index) == Some(node.hard_state.term)
            || planted!(node.config, CommitOldTerm);
        if index <= node.commit || !own_term {
            return;
        }
        let from = node.commit.max(leader.term_start).next();
        if from <= index {
            let bytes = node.log.bytes_between(from, index);
            leader.uncommitted_bytes = leader.uncommitted_bytes.saturating_sub(bytes);
        }
        leader.dirty = true;
        node.commit_to(index);
        leader.log_lease_committed(node, index);
        self.after_commit(node);
    }
}

impl Peer {
    /// Handles an accepted append. Returns whether the match index advanced.
    fn on_accepted(
        &mut self,
        matched: LogIndex,
        received: LogIndex,
        round: Round,
        now: Instant,
        config: &Config,
    ) -> bool {
        let advanced = matched > self.matched;
        if advanced {
            self.matched = matched;
            self.next = self.next.max(matched.next());
        }
        let lost = round > self.sent_round && now.since(self.sent_at) >= config.heartbeat_interval;
        match &mut self.flow {
            Flow::Probe { .. } if received >= self.next.previous() => {
                self.replicate_after(received);
            }
            Flow::Probe { waiting } if *waiting && lost => self.probe_from(received.next()),
            Flow::Replicate(inflight) => {
                inflight.free_through(matched);
                // The follower answered a later heartbeat without the entries sent before it.
                if lost && received < self.next.previous() && self.fetch.is_none() {
                    self.probe_from(received.next());
                }
            }
            Flow::Probe { .. } | Flow::Snapshot(_) => {}
        }
        advanced
    }

    /// Handles a rejected append: the preceding entry is missing or has another term.
    fn on_rejected(
        &mut self,
        log: &Log,
        prev_index: LogIndex,
        hint_index: LogIndex,
        hint_term: Term,
    ) {
        let current = match self.flow {
            Flow::Probe { .. } => prev_index == self.next.previous(),
            Flow::Replicate(_) => prev_index < self.next,
            Flow::Snapshot(_) => false,
        };
        if !current || prev_index <= self.matched {
            return;
        }
        // Both sides skip terms that the other can't have there (paper, section 5.3).
        let agree = log.backtrack(hint_index, hint_term);
        let next = agree.map_or(hint_index, |(index, _)| index.next());
        self.probe_from(next.min(prev_index));
    }
}

/// The context for sending to one follower.
struct Sender<'a> {
    node: &'a mut Node,
    round: Round,
    revoked: u32,
    lease: LeaseGrant,
}

impl Sender<'_> {
    /// Sends to one follower. Returns whether a commit index update for it is still pending.
    /// With `notifies`, the commit index is sent even without entries.
    fn send(&mut self, peer: &mut Peer, notifies: bool) -> bool {
        let last = self.node.log.last_index();
        while peer.may_send(&self.node.config) && peer.fetch.is_none() {
            let prev = peer.next.previous();
            let Some(prev_term) = self.node.log.term_at(prev) else {
                self.start_snapshot(peer);
                break;
            };
            if peer.next > last {
                if matches!(peer.flow, Flow::Probe { .. }) {
                    self.append(peer, prev, prev_term, Entries::default(), 0);
                }
                break;
            }
            let cached_from = self.node.log.cached_from();
            if peer.next < cached_from {
                let bytes_max = self.node.config.append_bytes_max;
                let to = cached_from.previous();
                peer.fetch = Some(self.node.fetches.ask(peer.next, to, bytes_max));
                break;
            }
            let (entries, bytes) =
                self.node.log.slice(peer.next, last, self.node.config.append_bytes_max);
            self.append(peer, prev, prev_term, entries, bytes);
        }
        let news = matches!(peer.flow, Flow::Replicate(_))
            && peer.commit_sent < self.node.commit.min(peer.matched);
        let is_awaited = peer.commit_sent < peer.awaited;
        let is_due = peer.heartbeat_due || news && (notifies || is_awaited);
        if is_due {
            self.heartbeat(peer);
        }
        news && !is_due
    }

    fn append(
        &mut self,
        peer: &mut Peer,
        prev_index: LogIndex,
        prev_term: Term,
        entries: Entries,
        bytes: usize,
    ) {
        let last = prev_index.plus(entries.len() as u64);
        match &mut peer.flow {
            Flow::Probe { waiting } => *waiting = true,
            Flow::Replicate(inflight) => {
                inflight.add(last, bytes);
                peer.next = last.next();
            }
            Flow::Snapshot(_) => unreachable!("a follower that gets a snapshot gets no entries"),
        }
        peer.sent_at = self.node.now;
        peer.sent_round = self.round;
        peer.commit_sent = peer.commit_sent.max(self.node.commit.min(last));
        self.transmit(peer, prev_index, prev_term, entries);
    }

    /// Sends a heartbeat with the commit index. It refers only to entries that are known to match.
    fn heartbeat(&mut self, peer: &mut Peer) {
        peer.heartbeat_due = false;
        peer.commit_sent = peer.commit_sent.max(self.node.commit.min(peer.matched));
        let (prev_index, prev_term) = self
            .node
            .log
            .term_at(peer.matched)
            .map_or((LogIndex::ZERO, Term::ZERO), |term| (peer.matched, term));
        self.transmit(peer, prev_index, prev_term, Entries::default());
    }

    fn transmit(&mut self, peer: &Peer, prev_index: LogIndex, prev_term: Term, entries: Entries) {
        let message = AppendEntries {
            term: self.node.hard_state.term,
            session: peer.session,
            prev_index,
            prev_term,
            commit: self.node.commit,
            round: self.round,
            revoked: self.revoked,
            lease: self.lease,
            entries,
        };
        self.node.outbox.send(peer.id, message);
    }

    fn start_snapshot(&mut self, peer: &mut Peer) {
        // The source depends on the other peers: see `Leader::begin_snapshots`.
        let sending = Sending { undecided: true, ..Sending::default() };
        peer.flow = Flow::Snapshot(sending);
        self.node.emit(Event::SnapshotStarted { to: peer.id });
    }
}
