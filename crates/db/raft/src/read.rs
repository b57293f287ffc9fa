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
use crate::planted::planted;
use crate::raft::{Raft, Role};
use crate::replication::Leader;

/// The limit on a leader's read rounds in flight, not counting heartbeats.
const READ_ROUNDS_MAX: usize = 8;

/// The originator of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    /// A read on this node.
    Local(ReadToken),
    /// Another node's batch.
    Remote { node: NodeId, batch: u64 },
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
    are_withheld: bool,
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
        let Some(leader) = self.leader() else {
            return Err(ReadError::NoLeader);
        };
        let count = self.readers.count() + self.leader_reads_count();
        if count >= READS_PENDING_MAX {
            return Err(ReadError::Overloaded { count });
        }
        if leader == self.id {
            self.read_as_leader(Reader::Local(token));
        } else if let Some(index) = self.leased_read_index().filter(|it| *it <= self.applied) {
            self.emit(Event::ReadReady { token, index });
        } else {
            self.readers.forming.push(token);
        }
        Ok(())
    }

    /// The index that must be applied before a leader's lease covers reads: its commit index, since
    /// followers may already have served those entries. `None` unless this node leads and has
    /// committed an entry of its term.
    #[must_use]
    pub fn read_floor(&self) -> Option<LogIndex> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        if planted!(self.config, ReadBeforeNoop) {
            return Some(LogIndex::ZERO);
        }
        (self.commit >= leader.term_start).then_some(self.commit)
    }

    /// Makes reads wait whenever this node leads: it confirms none and grants no read lease. This
    /// lets the driver commit an entry that every read must see. The driver must not serve reads
    /// under [`Self::lease_until`] meanwhile.
    pub const fn withhold_reads(&mut self, withholds: bool) {
        self.readers.are_withheld = withholds;
        if let Role::Leader(leader) = &mut self.role {
            leader.dirty = true;
        }
    }

    /// See [`Self::withhold_reads`].
    #[must_use]
    pub const fn withholds_reads(&self) -> bool {
        self.readers.are_withheld
    }

    /// [`Self::read_floor`], unless reads are withheld.
    pub(crate) fn serving_floor(&self) -> Option<LogIndex> {
        self.read_floor().filter(|_| !self.withholds_reads())
    }

    fn leader_reads_count(&self) -> usize {
        match &self.role {
            Role::Leader(leader) => leader.reads.forming.len() + leader.reads.asked_count,
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => 0,
        }
    }

    /// Whether this leader may confirm a read without a heartbeat round.
    fn leads_for_sure(&self) -> bool {
        let alone = self.lease_until().is_some_and(|until| self.now < until);
        self.serving_floor().is_some() && (alone || planted!(self.config, ReadWithoutRound))
    }

    fn read_as_leader(&mut self, reader: Reader) {
        if self.leads_for_sure() {
            self.confirm(self.commit, reader);
            return;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.reads.forming.push(reader);
            leader.dirty = true;
        }
    }

    pub(crate) fn on_read_index(&mut self, from: NodeId, request: ReadIndex) {
        let full = self.leader_reads_count() + self.readers.count() >= READS_PENDING_MAX;
        if !self.is_leader() || full {
            self.reply_to_reader(from, request.batch, None);
            return;
        }
        self.read_as_leader(Reader::Remote { node: from, batch: request.batch });
    }

    pub(crate) fn on_read_index_reply(&mut self, reply: ReadIndexReply) {
        let mut batches = self.readers.forwarded.iter();
        let Some(at) = batches.position(|forwarded| forwarded.batch == reply.batch) else {
            return;
        };
        let forwarded = self.readers.forwarded.remove(at).expect("it was just found");
        for token in forwarded.tokens {
            match reply.index {
                Some(index) => self.confirm(index, Reader::Local(token)),
                None => self.fail_read(token, ReadFailure::LeaderChanged),
            }
        }
    }

    /// Completes the reads whose round a quorum has acknowledged.
    pub(crate) fn confirm_reads(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.reads.asked.is_empty() {
            return;
        }
        let round = leader.quorum(&self.config, u64::MAX, |peer| peer.acked_round.0);
        while let Role::Leader(leader) = &mut self.role
            && leader.reads.asked.front().is_some_and(|asked| asked.round.0 <= round)
        {
            let asked = leader.reads.asked.pop_front().expect("the front was just looked at");
            leader.reads.asked_count -= asked.readers.len();
            for reader in asked.readers {
                self.confirm(asked.index, reader);
            }
        }
    }

    /// Confirms a read: its node may serve it once it has applied `index`.
    fn confirm(&mut self, index: LogIndex, reader: Reader) {
        match reader {
            Reader::Remote { node, batch } => {
                self.reply_to_reader(node, batch, Some(index));
                self.hurry_commit(node, index);
            }
            Reader::Local(token) if self.applied >= index => {
                self.emit(Event::ReadReady { token, index });
            }
            Reader::Local(token) => self.readers.confirmed.push_back((index, token)),
        }
    }

    /// Releases the reads whose index is now applied.
    pub(crate) fn answer_applied_reads(&mut self) {
        while let Some(&(index, token)) = self.readers.confirmed.front()
            && index <= self.applied
        {
            self.readers.confirmed.pop_front();
            self.emit(Event::ReadReady { token, index });
        }
        let index = self.applied;
        let is_applied = |it: &mut Forwarded| it.leased.is_some_and(|leased| leased <= index);
        while let Some(forwarded) = self.readers.forwarded.pop_front_if(is_applied) {
            for token in forwarded.tokens {
                self.emit(Event::ReadReady { token, index });
            }
        }
    }

    fn reply_to_reader(&mut self, to: NodeId, batch: u64, index: Option<LogIndex>) {
        let term = self.hard_state.term;
        self.outbox.send(to, ReadIndexReply { term, batch, index });
    }

    fn fail_read(&mut self, token: ReadToken, reason: ReadFailure) {
        self.emit(Event::ReadFailed { token, reason });
    }

    /// Fails the pending reads of a leader that has stepped down.
    pub(crate) fn fail_leader_reads(&mut self, reads: LeaderReads) {
        let asked = reads.asked.into_iter().flat_map(|asked| asked.readers);
        for reader in asked.chain(reads.forming) {
            match reader {
                Reader::Local(token) => self.fail_read(token, ReadFailure::LeaderChanged),
                Reader::Remote { node, batch } => self.reply_to_reader(node, batch, None),
            }
        }
    }

    /// Fails the forwarded reads, because the leader has changed or is lost.
    pub(crate) fn fail_forwarded_reads(&mut self) {
        let forwarded = mem::take(&mut self.readers.forwarded);
        let tokens = forwarded.into_iter().flat_map(|forwarded| forwarded.tokens);
        let forming = mem::take(&mut self.readers.forming);
        for token in tokens.chain(forming) {
            self.fail_read(token, ReadFailure::LeaderChanged);
        }
    }

    pub(crate) fn expire_forwarded_reads(&mut self) {
        while self.readers.forwarded_deadline().is_some_and(|deadline| deadline <= self.now) {
            let forwarded = self.readers.forwarded.pop_front().expect("it has a deadline");
            for token in forwarded.tokens {
                self.fail_read(token, ReadFailure::TimedOut);
            }
        }
    }

    /// Forwards the batched reads to the leader in one request.
    pub(crate) fn forward_reads(&mut self) {
        let full = self.readers.forwarded.len() >= FORWARDED_BATCHES_MAX;
        let (false, false, Some(to)) = (self.readers.forming.is_empty(), full, self.leader())
        else {
            return;
        };
        let tokens = mem::take(&mut self.readers.forming);
        let batch = self.readers.next_serial();
        let leased = self.leased_read_index();
        let deadline = self.now.after(self.config.election_timeout_min);
        self.readers.forwarded.push_back(Forwarded { batch, tokens, deadline, leased });
        self.outbox.send(to, ReadIndex { term: self.hard_state.term, batch });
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
}
