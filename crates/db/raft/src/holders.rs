//! The leader's side of read leases: grants, revocations, and commits that wait for the holders.
//! `read_lease.rs` has the safety argument.
//!
//! Any member that keeps up with the log gets a lease when it asks. A holder that is gone stops
//! asking, and its lease expires. A holder that is slow has its lease revoked, and gets none until
//! it has kept up for a while.

use stdx::{Instant, LogIndex, NodeId};

use crate::limits::{READ_LEASE_BACKOFF_LENGTHS, READ_LEASE_LAG_PART, READ_LEASE_PART};
use crate::node::Node;
use crate::planted::planted;
use crate::policy::LeasePolicy;
use crate::raft::Raft;
use crate::read_lease::ReadLeaseMessage;
use crate::replication::Leader;
use crate::role::Role;

/// The members that hold a read lease or have recently asked for one. They are not part of the
/// followers' progress, because a lease outlasts its holder's removal from the group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holders {
    all: Vec<Holder>,
    /// The number of grants in this term.
    grants: u64,
}

#[derive(Clone, Debug)]
struct Holder {
    id: NodeId,
    /// The expiry of its lease.
    until: Option<Instant>,
    /// The number of its newest grant.
    grant: u64,
    requested_at: Instant,
    /// Measures its lag: the end of the log, and when that was noted.
    checkpoint: (LogIndex, Instant),
    has_reached_checkpoint: bool,
    /// It was slow, and gets no lease before this time.
    backoff_until: Instant,
}

impl Holders {
    /// The earliest expiry of any lease.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.all.iter().filter_map(|holder| holder.until).min()
    }

    /// The members whose leases are valid at `now`.
    pub(crate) fn at(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let holds = move |holder: &&Holder| holder.until.is_some_and(|until| now < until);
        self.all.iter().filter(holds).map(|holder| holder.id)
    }

    /// After a clock disruption, any lease may last until `until`.
    pub(crate) fn extend_to(&mut self, until: Instant) {
        for holder in &mut self.all {
            holder.until = holder.until.map(|known| known.max(until));
        }
    }

    /// The record of a member, which is created if necessary.
    fn entry(&mut self, id: NodeId, last: LogIndex, now: Instant) -> &mut Holder {
        let at = self.all.iter().position(|holder| holder.id == id);
        let at = at.unwrap_or_else(|| {
            self.all.push(Holder {
                id,
                until: None,
                grant: 0,
                requested_at: now,
                checkpoint: (last, now),
                has_reached_checkpoint: false,
                backoff_until: Instant::EPOCH,
            });
            self.all.len() - 1
        });
        &mut self.all[at]
    }
}

impl Raft {
    /// The followers that hold a read lease from this node, as of its last input.
    #[must_use]
    pub fn read_lease_holders(&self) -> Vec<NodeId> {
        let holders = self.role.leading().into_iter();
        holders.flat_map(|it| it.holders.at(self.node.now)).collect()
    }
}

impl Role {
    pub(crate) fn on_read_lease_revoked(&mut self, node: &mut Node, from: NodeId, grant: u64) {
        let Self::Leader(leader) = self else {
            return;
        };
        // A confirmation says nothing about a later grant.
        let any_counts = planted!(node.config, StaleRevocationCounts);
        let is_confirmed = |it: &&mut Holder| it.id == from && (it.grant == grant || any_counts);
        if let Some(holder) = leader.holders.all.iter_mut().find(is_confirmed)
            && holder.until.take().is_some()
        {
            self.after_read_lease_ended(node);
        }
    }

    /// Stops waiting for holders whose leases have expired.
    pub(crate) fn expire_read_leases(&mut self, node: &mut Node) {
        let Self::Leader(leader) = self else {
            return;
        };
        let mut has_expired = false;
        for holder in &mut leader.holders.all {
            has_expired |= holder.until.take_if(|until| *until <= node.now).is_some();
        }
        if has_expired {
            self.after_read_lease_ended(node);
        }
    }

    fn after_read_lease_ended(&mut self, node: &mut Node) {
        self.advance_commit(node);
        if let Some(leader) = self.leading()
            && let Some(target) = leader.transfer_target()
        {
            leader.continue_transfer(node, target);
        }
    }
}

impl Leader {
    /// The highest index that this node and every holder have.
    pub(crate) fn held_everywhere(&self, node: &Node) -> LogIndex {
        let matched = |id| match self.peer(id) {
            _ if planted!(node.config, CommitSkipsHolders) => None,
            Some(peer) => Some(peer.matched),
            None if planted!(node.config, RemovedHolderForgotten) => None,
            None => Some(LogIndex::ZERO),
        };
        let least = self.holders.at(node.now).filter_map(matched).min();
        least.unwrap_or_else(|| node.log.last_index())
    }

    pub(crate) fn on_read_lease_request(
        &mut self,
        node: &mut Node,
        from: NodeId,
        serial: u64,
        has_reads: bool,
    ) {
        if has_reads {
            self.stir(node);
        }
        let (policy, floor) = (node.policies().settled(), self.serving_floor(node));
        let (LeasePolicy::Log(lease, _), Some(floor)) = (policy, floor) else {
            return;
        };
        let Some(matched) = self.peer(from).map(|peer| peer.matched) else {
            return;
        };
        let mut duration = lease.duration / READ_LEASE_PART;
        if !planted!(node.config, ReadLeaseOutlastsLeader) {
            duration = duration.min(self.lease_until.since(node.now));
        }
        self.holders.grants += 1;
        let grant = self.holders.grants;
        let holder = self.holders.entry(from, node.log.last_index(), node.now);
        holder.requested_at = node.now;
        // Under load, a distant member that is not waited for is always behind the commit index.
        let keeps_up = matched >= floor || holder.has_reached_checkpoint;
        if duration.is_zero() || !keeps_up || node.now < holder.backoff_until {
            return;
        }
        holder.grant = grant;
        holder.until = holder.until.max(Some(node.now.after(duration)));
        let message = ReadLeaseMessage::Grant {
            term: node.hard_state.term,
            serial,
            grant,
            duration: lease.shortened(duration),
            floor,
        };
        node.read_leases.outbox.push_back((from, message));
    }

    /// Measures each holder's lag, and revokes the leases of slow and removed members; all leases
    /// during a leadership transfer. The next heartbeat repeats a revocation that was lost.
    pub(crate) fn review_holders(&mut self, node: &mut Node) {
        if self.holders.all.is_empty() {
            return;
        }
        let (now, term, length) = (node.now, node.hard_state.term, node.policies().longest_lease());
        let backoff = length * READ_LEASE_BACKOFF_LENGTHS;
        let is_transferring = self.transfer_target().is_some();
        let mut holders = core::mem::take(&mut self.holders.all);
        holders.retain(|it| it.until.is_some() || now.since(it.requested_at) < backoff);
        for holder in &mut holders {
            let matched = self.peer(holder.id).map(|peer| peer.matched);
            let (index, since) = holder.checkpoint;
            if matched >= Some(index) {
                holder.checkpoint = (node.log.last_index(), now);
                holder.has_reached_checkpoint = true;
            } else if now.since(since) > length / READ_LEASE_LAG_PART {
                holder.backoff_until = now.after(backoff);
            }
            let revokes = is_transferring || matched.is_none() || now < holder.backoff_until;
            if revokes && holder.until.is_some() {
                let grant = holder.grant;
                let message = ReadLeaseMessage::Revoke { term, grant };
                node.read_leases.outbox.push_back((holder.id, message));
            }
        }
        self.holders.all = holders;
    }
}
