//! The leader's side of read leases: grants, revocations, and commits that wait for the holders.
//! `read_lease.rs` has the safety argument.
//!
//! Any member that keeps up with the log gets a lease when it asks. A holder that is gone stops
//! asking, and its lease expires. A holder that is slow has its lease revoked, and gets none until
//! it has kept up for a while.

use stdx::{Instant, LogIndex, NodeId};

use crate::limits::{READ_LEASE_BACKOFF_LENGTHS, READ_LEASE_LAG_PART, READ_LEASE_PART};
use crate::planted::planted;
use crate::policy::LeasePolicy;
use crate::raft::{Raft, Role};
use crate::read_lease::ReadLeaseMessage;
use crate::replication::Leader;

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
        let holders = self.leading().into_iter();
        holders.flat_map(|it| it.holders.at(self.now)).collect()
    }

    /// The highest index that this node and every holder have.
    pub(crate) fn held_everywhere(&self) -> LogIndex {
        let Some(leader) = self.leading() else {
            return self.log.last_index();
        };
        let matched = |id| match leader.peer(id) {
            _ if planted!(self.config, CommitSkipsHolders) => None,
            Some(peer) => Some(peer.matched),
            None if planted!(self.config, RemovedHolderForgotten) => None,
            None => Some(LogIndex::ZERO),
        };
        let least = leader.holders.at(self.now).filter_map(matched).min();
        least.unwrap_or_else(|| self.log.last_index())
    }

    pub(crate) fn on_read_lease_request(&mut self, from: NodeId, serial: u64, has_reads: bool) {
        if has_reads {
            self.stir(self.now);
        }
        let (policy, floor) = (self.settled_policy(), self.serving_floor());
        let (LeasePolicy::Log(lease, _), Some(floor), Role::Leader(leader)) =
            (policy, floor, &mut self.role)
        else {
            return;
        };
        let Some(matched) = leader.peer(from).map(|peer| peer.matched) else {
            return;
        };
        let mut duration = lease.duration / READ_LEASE_PART;
        if !planted!(self.config, ReadLeaseOutlastsLeader) {
            duration = duration.min(leader.lease_until.since(self.now));
        }
        leader.holders.grants += 1;
        let grant = leader.holders.grants;
        let holder = leader.holders.entry(from, self.log.last_index(), self.now);
        holder.requested_at = self.now;
        // Under load, a distant member that is not waited for is always behind the commit index.
        let keeps_up = matched >= floor || holder.has_reached_checkpoint;
        if duration.is_zero() || !keeps_up || self.now < holder.backoff_until {
            return;
        }
        holder.grant = grant;
        holder.until = holder.until.max(Some(self.now.after(duration)));
        let message = ReadLeaseMessage::Grant {
            term: self.hard_state.term,
            serial,
            grant,
            duration: lease.shortened(duration),
            floor,
        };
        self.read_leases.outbox.push_back((from, message));
    }

    pub(crate) fn on_read_lease_revoked(&mut self, from: NodeId, grant: u64) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        // A confirmation says nothing about a later grant.
        let any_counts = planted!(self.config, StaleRevocationCounts);
        let is_confirmed = |it: &&mut Holder| it.id == from && (it.grant == grant || any_counts);
        if let Some(holder) = leader.holders.all.iter_mut().find(is_confirmed)
            && holder.until.take().is_some()
        {
            self.after_read_lease_ended();
        }
    }

    /// Stops waiting for holders whose leases have expired.
    pub(crate) fn expire_read_leases(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let mut has_expired = false;
        for holder in &mut leader.holders.all {
            has_expired |= holder.until.take_if(|until| *until <= self.now).is_some();
        }
        if has_expired {
            self.after_read_lease_ended();
        }
    }

    fn after_read_lease_ended(&mut self) {
        self.advance_commit();
        if let Some(target) = self.leading().and_then(Leader::transfer_target) {
            self.continue_transfer(target);
        }
    }

    /// Measures each holder's lag, and revokes the leases of slow and removed members; all leases
    /// during a leadership transfer. The next heartbeat repeats a revocation that was lost.
    pub(crate) fn review_holders(&mut self) {
        if self.leading().is_none_or(|it| it.holders.all.is_empty()) {
            return;
        }
        let (now, term, length) = (self.now, self.hard_state.term, self.longest_lease());
        let backoff = length * READ_LEASE_BACKOFF_LENGTHS;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let is_transferring = leader.transfer_target().is_some();
        let mut holders = core::mem::take(&mut leader.holders.all);
        holders.retain(|it| it.until.is_some() || now.since(it.requested_at) < backoff);
        for holder in &mut holders {
            let matched = leader.peer(holder.id).map(|peer| peer.matched);
            let (index, since) = holder.checkpoint;
            if matched >= Some(index) {
                holder.checkpoint = (self.log.last_index(), now);
                holder.has_reached_checkpoint = true;
            } else if now.since(since) > length / READ_LEASE_LAG_PART {
                holder.backoff_until = now.after(backoff);
            }
            let revokes = is_transferring || matched.is_none() || now < holder.backoff_until;
            if revokes && holder.until.is_some() {
                let grant = holder.grant;
                let message = ReadLeaseMessage::Revoke { term, grant };
                self.read_leases.outbox.push_back((holder.id, message));
            }
        }
        leader.holders.all = holders;
    }
}
