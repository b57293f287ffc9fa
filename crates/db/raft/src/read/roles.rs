//! How a leader confirms reads, and how other roles forward them.

use core::mem;

use stdx::{Instant, LogIndex, NodeId};

use super::{Forwarded, PendingRound, READ_ROUNDS_MAX, Reader};
use crate::config::Config;
use crate::error::ReadError;
use crate::event::{Event, ReadToken};
use crate::limits::{FORWARDED_BATCHES_MAX, READS_PENDING_MAX};
use crate::message::ReadIndex;
use crate::node::Node;
use crate::planted::planted;
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;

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

/// Removes the confirmed reads that the driver can answer although their index is not applied. No
/// event follows for them. Internal.
pub fn take_confirmed_reads(raft: &mut Raft, mut takes: impl FnMut(ReadToken, LogIndex) -> bool) {
    raft.node.readers.confirmed.retain(|&(index, token)| !takes(token, index));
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
