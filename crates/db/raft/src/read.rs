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
//!   ([`crate::Raft::read_floor`]).

mod roles;

use core::mem;
use std::collections::VecDeque;

use stdx::{Instant, LogIndex, NodeId, Prng};

pub use self::roles::take_confirmed_reads;
use crate::event::{Event, ReadFailure, ReadToken};
use crate::message::{ReadIndexReply, Round};
use crate::node::Node;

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
    /// See [`crate::Raft::withhold_reads`].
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

impl Node {
    fn reply_to_reader(&mut self, to: NodeId, batch: u64, index: Option<LogIndex>) {
        let term = self.hard_state.term;
        self.outbox.send(to, ReadIndexReply { term, batch, index });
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
