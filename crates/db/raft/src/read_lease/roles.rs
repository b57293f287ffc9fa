//! How a follower requests and uses a read lease.

use core::time::Duration;

use stdx::{Instant, LogIndex, NodeId};

use super::{ReadLease, ReadLeaseMessage};
use crate::election::Follower;
use crate::node::Node;
use crate::planted::planted;
use crate::raft::Raft;
use crate::role::Role;

impl Raft {
    /// Sets whether this member asks for read leases while it follows under
    /// [`crate::LeasePolicy::Log`].
    /// One that stops asking returns its lease. Safety does not depend on other members' settings.
    ///
    /// The driver must then exchange [`ReadLeaseMessage`]s, and publish [`Self::read_lease`], with
    /// the keys of all unapplied entries, before it transmits any message.
    pub fn want_read_lease(&mut self, is_wanted: bool) {
        self.node.read_leases.is_wanted = is_wanted;
        self.node.read_leases.return_unwanted();
    }

    /// Reports a read that was served without the core. The group stays awake for it, also if this
    /// member only holds a read lease.
    pub fn on_local_read(&mut self, now: Instant) {
        self.node.read_leases.has_reads = true;
        self.stir(now);
    }

    /// This follower's read lease, which may have expired.
    #[must_use]
    pub fn read_lease(&self) -> Option<ReadLease> {
        self.node.read_lease()
    }

    /// Handles a read lease message from another member.
    pub fn on_read_lease_message(&mut self, now: Instant, from: NodeId, message: ReadLeaseMessage) {
        self.node.advance_clock(now);
        let own_term = self.node.hard_state.term;
        match message {
            ReadLeaseMessage::Request { term, serial, has_reads } if term == own_term => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.on_read_lease_request(&mut self.node, from, serial, has_reads);
                }
            }
            ReadLeaseMessage::Grant { term, serial, grant, duration, floor }
                if term == own_term =>
            {
                if let Role::Follower(follower) = &self.role {
                    follower.on_read_lease_grant(&mut self.node, from, serial, duration, floor);
                }
                self.node.read_leases.last_grant = Some((from, term, grant));
                self.node.read_leases.return_unwanted();
            }
            ReadLeaseMessage::Revoke { term, grant } => {
                // In any other term, this member has neither a lease nor a request of that one.
                if term == own_term {
                    self.node.read_leases.release();
                }
                let reply = ReadLeaseMessage::Revoked { term, grant };
                self.node.read_leases.outbox.push_back((from, reply));
            }
            ReadLeaseMessage::Revoked { term, grant } if term == own_term => {
                self.role.on_read_lease_revoked(&mut self.node, from, grant);
            }
            _ => {}
        }
    }

    /// The next read lease message, with its recipient. Poll it after [`Self::poll_transmit`]: a
    /// grant that overtakes the entries below its floor is wasted.
    pub fn poll_read_lease_message(&mut self) -> Option<(NodeId, ReadLeaseMessage)> {
        self.node.read_leases.outbox.pop_front()
    }
}

impl Follower {
    fn on_read_lease_grant(
        &self,
        node: &mut Node,
        from: NodeId,
        serial: u64,
        duration: Duration,
        floor: LogIndex,
    ) {
        let has_floor = self.verified >= floor || planted!(node.config, ReadLeaseBelowFloor);
        if self.leader != Some(from) || !has_floor {
            return;
        }
        let leases = &mut node.read_leases;
        let Some(at) = leases.requests.iter().position(|it| it.0 == serial) else {
            return;
        };
        let start = if planted!(node.config, ReadLeaseFromReceipt) {
            node.now
        } else {
            leases.requests[at].1
        };
        leases.requests.drain(..=at);
        leases.until = leases.until.max(Some(start.after(duration)));
    }
}
