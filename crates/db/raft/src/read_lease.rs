//! Read leases: followers serve linearizable reads without a round trip. This is the holder's side;
//! the leader's is in `holders.rs`.
//!
//! As in Paxos Quorum Leases (Moraru, Andersen and Kaminsky, 2014) and Bodega (Hu, Arpaci-Dusseau
//! and Arpaci-Dusseau, 2025), a write commits only once every holder has it. Unlike there, the
//! leader alone grants a read lease, as a *sublease* of its log lease (`log_lease.rs`). Successors
//! wait for that lease anyway, so elections are unchanged, and members need not agree on who the
//! holders are.
//!
//! **Safety.** While H holds a lease from leader L, every committed entry is in H's log:
//! * An entry committed before the grant is at or below the grant's floor, and H accepts the grant
//!   only if its log matches L's through the floor.
//! * After the grant, L commits only what H has acknowledged, until the lease has expired on L's
//!   clock. H counts from when it *sent its request*, less the drift of two clocks, so it stops
//!   first.
//! * A later leader commits nothing before L's own lease ends, and no grant outlasts that. Two
//!   things shorten this wait. A leadership transfer does so only after all holders have confirmed
//!   a revocation. A policy change commits only after they have its entry, which ends their leases.
//!
//! So if no unapplied entry of H's log touches a key, H's applied state is current for that key.

mod roles;

use core::time::Duration;
use std::collections::VecDeque;

use stdx::{Instant, LogIndex, NodeId, Term};

use crate::limits::{READ_LEASE_RENEWAL_PART, READ_LEASE_REQUESTS_MAX};
use crate::node::Node;
use crate::planted::planted;
use crate::policy::LeasePolicy;

/// A follower's permission to serve reads of all keys that no unapplied entry touches.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReadLease {
    /// The expiry on this node's clock. Compare it with a time after the read began.
    pub until: Instant,
    /// No entry after this index is committed.
    pub through: LogIndex,
}

/// A message of the read lease protocol. It may be lost, duplicated or reordered, and never changes
/// a term.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum ReadLeaseMessage {
    /// A follower asks its leader for a lease, or for a renewal.
    Request {
        /// The follower's term.
        term: Term,
        /// Identifies the request; never used again by this node.
        serial: u64,
        /// The follower has had reads since its last request, so the group must not quiesce.
        has_reads: bool,
    },
    /// The leader grants a request. A refusal is not sent.
    Grant {
        /// The leader's term.
        term: Term,
        /// As in the request.
        serial: u64,
        /// Counts the leader's grants in this term.
        grant: u64,
        /// The length of the lease, counted from when the request was sent.
        duration: Duration,
        /// The leader's commit index.
        floor: LogIndex,
    },
    /// The leader revokes a lease.
    Revoke {
        /// The leader's term.
        term: Term,
        /// The leader's number for its newest grant to the receiver.
        grant: u64,
    },
    /// The follower has dropped its lease, and accepts no grant for an earlier request. It answers
    /// a revocation, or returns a lease that is no longer wanted.
    Revoked {
        /// As in the revocation or grant.
        term: Term,
        /// As in the revocation or grant.
        grant: u64,
    },
}

/// A member's state as a holder, and its outgoing messages in either role.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadLeases {
    is_wanted: bool,
    has_reads: bool,
    until: Option<Instant>,
    /// The serial numbers and send times of unanswered requests, oldest first.
    requests: VecDeque<(u64, Instant)>,
    requested_at: Option<Instant>,
    /// The sender, term and number of the last grant received, accepted or not.
    last_grant: Option<(NodeId, Term, u64)>,
    pub(crate) outbox: VecDeque<(NodeId, ReadLeaseMessage)>,
}

impl ReadLeases {
    /// Ends the lease, and voids all grants in flight.
    pub(crate) fn release(&mut self) {
        self.until = None;
        self.requests.clear();
        self.requested_at = None;
    }

    /// Returns a lease that is not wanted, so that writes need not wait for its expiry if this
    /// member then stops.
    fn return_unwanted(&mut self) {
        if self.is_wanted {
            return;
        }
        self.release();
        if let Some((leader, term, grant)) = self.last_grant.take() {
            let message = ReadLeaseMessage::Revoked { term, grant };
            self.outbox.push_back((leader, message));
        }
    }
}

impl Node {
    fn read_lease(&self) -> Option<ReadLease> {
        let until = self.read_leases.until?;
        if self.snapshots.is_installing() {
            return None;
        }
        let through = if planted!(self.config, InFlightIgnored) {
            self.applied
        } else {
            self.log.last_index()
        };
        Some(ReadLease { until, through })
    }

    /// The read index that a valid read lease provides: no later entry is committed.
    pub(crate) fn leased_read_index(&self) -> Option<LogIndex> {
        let lease = self.read_lease()?;
        (self.now < lease.until).then_some(lease.through)
    }

    /// Asks for a lease if one is due. The leader's appends and heartbeats drive this, so a holder
    /// needs no timer, and asks for nothing while its group is quiesced.
    pub(crate) fn request_read_lease(&mut self, leader: NodeId) {
        if !self.read_leases.is_wanted {
            return;
        }
        let LeasePolicy::Log(lease, _) = self.memberships.current().lease else {
            return;
        };
        let pause_max = match self.leased_read_index() {
            // Often enough to report reads before the leader quiesces.
            Some(_) => self.config.election_timeout_min,
            None => self.config.heartbeat_interval / 2,
        };
        let pause = pause_max.min(lease.duration / READ_LEASE_RENEWAL_PART);
        let leases = &mut self.read_leases;
        let is_recent = |at| self.now.since(at) < pause;
        if leases.requested_at.is_some_and(is_recent) {
            return;
        }
        if leases.requests.len() == READ_LEASE_REQUESTS_MAX {
            leases.requests.pop_front();
        }
        let serial = self.readers.next_serial();
        leases.requests.push_back((serial, self.now));
        leases.requested_at = Some(self.now);
        let request = ReadLeaseMessage::Request {
            term: self.hard_state.term,
            serial,
            has_reads: core::mem::take(&mut leases.has_reads),
        };
        leases.outbox.push_back((leader, request));
    }
}
