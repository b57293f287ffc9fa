//! Leadership transfer.
//!
//! The leader stops accepting proposals, catches the target up, and tells it to campaign
//! immediately. The target's vote requests carry the old leader's *ticket*, which releases voters
//! from their lease promise. A ticket can be used at any time until a newer term begins, so the
//! lease is void from the start of the transfer. If the target does not take over in time, every
//! later message revokes the ticket, and only followers that answer such a message count toward a
//! new lease (trap 13 in `TRAPS.md`).
//!
//! Read leases are revoked first. If a holder does not confirm that within half of the transfer's
//! time, the transfer goes ahead, and the target waits for the lease as after a crash.

use stdx::{Instant, LogIndex, NodeId};

use crate::config::Config;
use crate::error::TransferError;
use crate::event::{Event, RoleReason, TransferOutcome};
use crate::message::{Round, TimeoutNow, TransferTicket};
use crate::node::Node;
use crate::planted::planted;
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;

/// The transfers of one leader in one term.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers {
    /// The number of tickets issued, which is also the latest ticket's number.
    number: u32,
    revoked: u32,
    active: Option<Transfer>,
}

#[derive(Clone, Copy, Debug)]
struct Transfer {
    to: NodeId,
    deadline: Instant,
}

impl Transfers {
    pub(crate) fn blocks_lease(&self, config: &Config) -> bool {
        self.active.is_some() && !planted!(config, LeaseKeptOnTransfer)
    }
}

impl Leader {
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        self.transfers.active.map(|transfer| transfer.to)
    }

    pub(crate) const fn tickets_revoked(&self) -> u32 {
        self.transfers.revoked
    }

    pub(crate) fn start_transfer(
        &mut self,
        node: &mut Node,
        to: Option<NodeId>,
    ) -> Result<(), TransferError> {
        self.stir(node);
        if let Some(to) = self.transfer_target() {
            return Err(TransferError::InProgress { to });
        }
        // Only voters of the newest configuration: one that is being removed cannot stay leader.
        let to = match to {
            Some(to) if self.peer(to).is_some_and(|peer| peer.seat.incoming) => to,
            Some(to) => return Err(TransferError::NotVoter { to }),
            None => self.best_successor(node).ok_or(TransferError::NoTarget)?,
        };
        let deadline = node.now.after(node.config.election_timeout_max);
        let keep_lease = planted!(node.config, LeaseKeptOnTransfer);
        self.transfers.active = Some(Transfer { to, deadline });
        self.transfers.number += 1;
        let held = self.lease_until > Instant::EPOCH;
        if !keep_lease {
            self.void_lease();
            self.inherit_until = Instant::EPOCH;
        }
        if held && !keep_lease {
            node.emit(Event::LeaseChanged { until: None });
        }
        self.review_holders(node);
        self.continue_transfer(node, to);
        Ok(())
    }

    fn best_successor(&self, node: &Node) -> Option<NodeId> {
        let lately = node.config.election_timeout_min;
        let voters = self.peers.iter().filter(|peer| peer.seat.incoming);
        voters
            .filter(|peer| node.now.since(peer.last_contact) < lately)
            .max_by_key(|peer| (!peer.unfit, peer.matched, core::cmp::Reverse(peer.id)))
            .map(|peer| peer.id)
    }

    /// Tells the target to campaign once it has caught up.
    pub(crate) fn continue_transfer(&self, node: &mut Node, from: NodeId) {
        let last = node.log.last_index();
        let ready = self.transfer_target() == Some(from)
            && self.peer(from).is_some_and(|peer| peer.matched == last);
        let has_holders = self.holders.at(node.now).next().is_some()
            && !planted!(node.config, ReadLeaseKeptOnTransfer);
        let has_time = |transfer: Transfer| {
            transfer.deadline.since(node.now) > node.config.election_timeout_max / 2
        };
        if ready && !(has_holders && self.transfers.active.is_some_and(has_time)) {
            let number = self.transfers.number;
            // No earlier leader has a lease, because this one has committed an entry. The field is
            // omitted when there is nothing to wait for, so that nodes without leases understand
            // the message.
            let leases = !node.policies().longest_lease().is_zero();
            let void_at = if leases && node.commit >= self.term_start && !has_holders {
                last
            } else {
                LogIndex::ZERO
            };
            node.outbox.send(from, TimeoutNow { term: node.hard_state.term, number, void_at });
        }
    }

    fn abort_transfer(&mut self, node: &mut Node, outcome: TransferOutcome) {
        let Some(transfer) = self.transfers.active.take() else {
            return;
        };
        self.transfers.revoked = self.transfers.number;
        // A lease in the log restarts with the next appended entry: a member that still uses the
        // ticket has a log that ends earlier.
        if !planted!(node.config, LeaseKeptOnTransfer) {
            self.log_lease.void();
        }
        // Messages of the current round may have left without the revocation.
        self.lease_from = Round(self.rounds.current().0 + 1);
        self.dirty = true;
        node.emit(Event::TransferEnded { to: transfer.to, outcome });
    }
}

impl Raft {
    /// Starts a leadership transfer; `None` chooses the most up-to-date of the recently active
    /// voters.
    ///
    /// # Errors
    ///
    /// If it cannot be started.
    pub fn transfer_leadership(
        &mut self,
        now: Instant,
        to: Option<NodeId>,
    ) -> Result<(), TransferError> {
        self.node.advance_clock(now);
        let Role::Leader(leader) = &mut self.role else {
            return Err(TransferError::NotLeader { hint: self.leader() });
        };
        leader.start_transfer(&mut self.node, to)
    }
}

impl Role {
    /// Aborts a transfer that has timed out, or resends a request that may have been lost.
    pub(crate) fn tick_transfer(&mut self, node: &mut Node) {
        let Self::Leader(leader) = self else {
            return;
        };
        let Some(transfer) = leader.transfers.active else {
            return;
        };
        let incoming = leader.peer(transfer.to).is_some_and(|peer| peer.seat.incoming);
        if node.now < transfer.deadline && incoming {
            leader.continue_transfer(node, transfer.to);
            return;
        }
        let outcome =
            if incoming { TransferOutcome::TimedOut } else { TransferOutcome::TargetRemoved };
        leader.abort_transfer(node, outcome);
        if node.disk.stalled {
            self.step_down(node, RoleReason::DiskStalled);
        } else if node.is_removed() {
            self.step_down(node, RoleReason::Removed);
        }
    }

    pub(crate) fn on_timeout_now(&mut self, node: &mut Node, from: NodeId, request: TimeoutNow) {
        // A request that was delayed into another term is obsolete.
        if request.term != node.hard_state.term || self.leader(node) != Some(from) {
            return;
        }
        if !node.may_campaign() || self.is_leader() || node.recollection.is_some() {
            return;
        }
        let here = request.void_at == node.log.last_index();
        let ticket = TransferTicket {
            term: request.term,
            number: request.number,
            void: request.void_at > LogIndex::ZERO
                && (here || planted!(node.config, VoidLeaseAnywhere)),
        };
        self.become_candidate(node, Some(ticket), RoleReason::TransferReceived);
    }
}
