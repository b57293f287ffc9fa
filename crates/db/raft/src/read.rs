//! Linearizable reads that do not write to the log (`ReadIndex`).
//!
//! A read may use any state that contains all writes acknowledged before it began. The leader
//! records its commit index and confirms its leadership, either by its lease or by a quorum's
//! replies to a heartbeat round that starts *after* the read arrived (thesis, section 6.4). All
//! reads between two polls share one round. A follower requests a read index from its leader and
//! waits until it has applied it. With a read lease (`read_lease.rs`), the end of its own log is
//! a read index too, and the read completes with whichever comes first.
//!
//! Two conditions are easy to miss:
//! * A leader knows the commit index only once an entry of its own term has committed (trap 2 in
//!   `TRAPS.md`). Reads wait for that.
//! * Lease reads serve the leader's *applied* state, but a follower that knows the commit index may
//!   have applied and served more. So a lease is valid only once all committed entries are applied
//!   ([`Raft::read_floor`]).

use core::mem;
use std::collections::VecDeque;

use stdx::{Instant, LogIndex, NodeId, Prng};

use crate::config::Config;
use crate::error::ReadError;
use crate::event::{Event, ReadFailure, ReadToken};
use crate::limits::{FORWARDED_BATCHES_MAX, READS_PENDING_MAX};
use crate::message::{ReadIndex, ReadIndexReply, Round};
use crate::node::Node;
use crate::planted::planted;
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;

/// The limit on a leader's read rounds in flight, not counting heartbeats.
const READ_ROUNDS_MAX: usize = 8;

/// The originator of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    /// A read on this node.
    Local(ReadToken),
    /// Another node's batch.
    Remote { from: NodeId, batch: u64 },
}

/// Reads at a leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderReads {
    /// Reads that wait for the next round.
    forming: Vec<Reader>,
    /// Rounds that wait for a quorum, with their reads, oldest first.
    asked: VecDeque<PendingRound>,
    asked_count: usize,
}

#[derive(Clone, Debug)]
struct PendingRound {
    round: Round,
    index: LogIndex,
    readers: Vec<Reader>,
}

/// The pending reads of a node in any role.
#[derive(Clone, Debug)]
pub(crate) struct Readers {
    /// Confirmed reads that wait until this node has applied their index.
    // Invariant: indexes never decrease, except across leaders, which only delays reads.
    confirmed: VecDeque<(LogIndex, ReadToken)>,
    /// At a follower: to be forwarded with the next poll.
    forming: Vec<ReadToken>,
    /// Forwarded, oldest first.
    forwarded: VecDeque<Forwarded>,
    next_batch: u64,
    /// See [`Raft::withhold_reads`].
    pub(crate) are_withheld: bool,
}

#[derive(Clone, Debug)]
struct Forwarded {
    batch: u64,
    tokens: Vec<ReadToken>,
    deadline: Instant,
    /// The read index by a read lease. It may be uncommitted, so the leader is asked as well.
    leased: Option<LogIndex>,
}

impl Readers {
    pub(crate) fn new(prng: &mut Prng) -> Self {
        Self {
            confirmed: VecDeque::new(),
            forming: Vec::new(),
            forwarded: VecDeque::new(),
            // Random, so that a reply to a request from before a restart matches no new request.
            next_batch: prng.next_u64() >> 1,
            are_withheld: false,
        }
    }

    /// The next serial number for a request to the leader.
    pub(crate) const fn next_serial(&mut self) -> u64 {
        self.next_batch += 1;
        self.next_batch - 1
    }

    pub(crate) fn forwarded_deadline(&self) -> Option<Instant> {
        self.forwarded.front().map(|forwarded| forwarded.deadline)
    }

    fn count(&self) -> usize {
        let forwarded: usize = self.forwarded.iter().map(|batch| batch.tokens.len()).sum();
        self.confirmed.len() + self.forming.len() + forwarded
    }

    pub(crate) fn on_reply(
        &mut self,
        reply: ReadIndexReply,
        applied: LogIndex,
        events: &mut VecDeque<Event>,
    ) {
        let mut batches = self.forwarded.iter();
        let Some(at) = batches.position(|forwarded| forwarded.batch == reply.batch) else {
            return;
        };
        let forwarded = self.forwarded.remove(at).expect("it was just found");
        for token in forwarded.tokens {
            match reply.index {
                Some(index) => self.confirm(index, token, applied, events),
                None => events.push_back(leader_changed(token)),
            }
        }
    }

    fn confirm(
        &mut self,
        index: LogIndex,
        token: ReadToken,
        applied: LogIndex,
        events: &mut VecDeque<Event>,
    ) {
        if applied >= index {
            events.push_back(Event::ReadReady { token, index });
        } else {
            self.confirmed.push_back((index, token));
        }
    }

    /// Releases the reads whose index is now applied.
    pub(crate) fn on_applied(&mut self, applied: LogIndex, events: &mut VecDeque<Event>) {
        while let Some(&(index, token)) = self.confirmed.front()
            && index <= applied
        {
            self.confirmed.pop_front();
            events.push_back(Event::ReadReady { token, index });
        }
        let index = applied;
        let is_applied = |it: &mut Forwarded| it.leased.is_some_and(|leased| leased <= index);
        while let Some(forwarded) = self.forwarded.pop_front_if(is_applied) {
            for token in forwarded.tokens {
                events.push_back(Event::ReadReady { token, index });
            }
        }
    }

    /// Fails the forwarded reads, because the leader has changed or is lost.
    pub(crate) fn fail_forwarded(&mut self, events: &mut VecDeque<Event>) {
        let forwarded = mem::take(&mut self.forwarded);
        let tokens = forwarded.into_iter().flat_map(|forwarded| forwarded.tokens);
        let forming = mem::take(&mut self.forming);
        for token in tokens.chain(forming) {
            events.push_back(leader_changed(token));
        }
    }

    pub(crate) fn expire_forwarded(&mut self, now: Instant, events: &mut VecDeque<Event>) {
        while self.forwarded_deadline().is_some_and(|deadline| deadline <= now) {
            let forwarded = self.forwarded.pop_front().expect("it has a deadline");
            for token in forwarded.tokens {
                events.push_back(Event::ReadFailed { token, reason: ReadFailure::TimedOut });
            }
        }
    }
}

impl Raft {
    /// Requests a linearizable read by `ReadIndex`; a follower forwards the request to its leader.
    /// The result is [`Event::ReadReady`] or [`Event::ReadFailed`].
    ///
    /// # Errors
    ///
    /// If no result can be expected.
    pub fn read_index(&mut self, now: Instant, token: ReadToken) -> Result<(), ReadError> {
        self.stir(now);
        if self.leader().is_none() {
            return Err(ReadError::NoLeader);
        }
        let count = self.role.pending_reads(&self.node);
        if count >= READS_PENDING_MAX {
            return Err(ReadError::Overloaded { count });
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.read(&mut self.node, Reader::Local(token));
        } else if let Some(index) =
            self.node.leased_read_index().filter(|it| *it <= self.node.applied)
        {
            self.node.emit(Event::ReadReady { token, index });
        } else {
            self.node.readers.forming.push(token);
        }
        Ok(())
    }

    /// The index that must be applied before a leader's lease covers reads: its commit index, since
    /// followers may already have served those entries. `None` unless this node leads and has
    /// committed an entry of its term.
    #[must_use]
    pub fn read_floor(&self) -> Option<LogIndex> {
        self.role.leading()?.read_floor(&self.node)
    }

    /// Makes reads wait whenever this node leads: it confirms none and grants no read lease. This
    /// lets the driver commit an entry that every read must see. The driver must not serve reads
    /// under [`Self::lease_until`] meanwhile.
    pub const fn withhold_reads(&mut self, withholds: bool) {
        self.node.readers.are_withheld = withholds;
        if let Role::Leader(leader) = &mut self.role {
            leader.dirty = true;
        }
    }

    /// See [`Self::withhold_reads`].
    #[must_use]
    pub const fn withholds_reads(&self) -> bool {
        self.node.readers.are_withheld
    }
}

impl Role {
    fn pending_reads(&self, node: &Node) -> usize {
        let at_leader =
            self.leading().map_or(0, |it| it.reads.forming.len() + it.reads.asked_count);
        node.readers.count() + at_leader
    }

    pub(crate) fn on_read_index(&mut self, node: &mut Node, from: NodeId, request: ReadIndex) {
        let full = self.pending_reads(node) >= READS_PENDING_MAX;
        if !full && let Self::Leader(leader) = self {
            leader.read(node, Reader::Remote { from, batch: request.batch });
        } else {
            node.reply_to_reader(from, request.batch, None);
        }
    }

    /// Forwards the batched reads to the leader in one request.
    pub(crate) fn forward_reads(&self, node: &mut Node) {
        let full = node.readers.forwarded.len() >= FORWARDED_BATCHES_MAX;
        let (false, false, Some(to)) = (node.readers.forming.is_empty(), full, self.leader(node))
        else {
            return;
        };
        let tokens = mem::take(&mut node.readers.forming);
        let batch = node.readers.next_serial();
        let leased = node.leased_read_index();
        let deadline = node.now.after(node.config.election_timeout_min);
        node.readers.forwarded.push_back(Forwarded { batch, tokens, deadline, leased });
        node.outbox.send(to, ReadIndex { term: node.hard_state.term, batch });
    }
}

impl Node {
    fn reply_to_reader(&mut self, to: NodeId, batch: u64, index: Option<LogIndex>) {
        let term = self.hard_state.term;
        self.outbox.send(to, ReadIndexReply { term, batch, index });
    }
}

impl Leader {
    /// Starts a round for the batched reads.
    pub(crate) fn start_read_round(&mut self, now: Instant, commit: LogIndex, config: &Config) {
        let known = commit >= self.term_start || planted!(config, ReadBeforeNoop);
        if self.reads.forming.is_empty() || !known || self.reads.asked.len() >= READ_ROUNDS_MAX {
            return;
        }
        let readers = mem::take(&mut self.reads.forming);
        let round = self.rounds.start_next(now);
        self.reads.asked_count += readers.len();
        self.reads.asked.push_back(PendingRound { round, index: commit, readers });
        for peer in &mut self.peers {
            peer.heartbeat_due = true;
        }
    }

    fn read_floor(&self, node: &Node) -> Option<LogIndex> {
        if planted!(node.config, ReadBeforeNoop) {
            return Some(LogIndex::ZERO);
        }
        (node.commit >= self.term_start).then_some(node.commit)
    }

    /// [`Self::read_floor`], unless reads are withheld.
    pub(crate) fn serving_floor(&self, node: &Node) -> Option<LogIndex> {
        self.read_floor(node).filter(|_| !node.readers.are_withheld)
    }

    fn read(&mut self, node: &mut Node, reader: Reader) {
        let has_lease = node.now < self.lease_until || planted!(node.config, ReadWithoutRound);
        if has_lease && self.serving_floor(node).is_some() {
            self.confirm(node, node.commit, reader);
        } else {
            self.reads.forming.push(reader);
            self.dirty = true;
        }
    }

    /// Completes the reads whose round a quorum has acknowledged.
    pub(crate) fn confirm_reads(&mut self, node: &mut Node) {
        if self.reads.asked.is_empty() {
            return;
        }
        let round = self.quorum(&node.config, u64::MAX, |peer| peer.acked_round.0);
        while let Some(asked) = self.reads.asked.pop_front_if(|asked| asked.round.0 <= round) {
            self.reads.asked_count -= asked.readers.len();
            for reader in asked.readers {
                self.confirm(node, asked.index, reader);
            }
        }
    }

    /// Confirms a read: its node may serve it once it has applied `index`.
    fn confirm(&mut self, node: &mut Node, index: LogIndex, reader: Reader) {
        match reader {
            Reader::Remote { from, batch } => {
                node.reply_to_reader(from, batch, Some(index));
                self.hurry_commit(from, index);
            }
            Reader::Local(token) => {
                node.readers.confirm(index, token, node.applied, &mut node.events);
            }
        }
    }
}

impl LeaderReads {
    /// Fails the pending reads of a leader that has stepped down.
    pub(crate) fn fail(self, node: &mut Node) {
        let asked = self.asked.into_iter().flat_map(|asked| asked.readers);
        for reader in asked.chain(self.forming) {
            match reader {
                Reader::Local(token) => node.emit(leader_changed(token)),
                Reader::Remote { from, batch } => node.reply_to_reader(from, batch, None),
            }
        }
    }
}

const fn leader_changed(token: ReadToken) -> Event {
    Event::ReadFailed { token, reason: ReadFailure::LeaderChanged }
}
