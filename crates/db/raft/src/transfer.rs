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
use crate::planted::planted;
use crate::raft::{Raft, Role};
use crate::replication::Leader;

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
        self.stir(now);
        let hint = self.leader();
        let Role::Leader(leader) = &self.role else {
            return Err(TransferError::NotLeader { hint });
        };
        if let Some(to) = leader.transfer_target() {
            return Err(TransferError::InProgress { to });
        }
        // Only voters of the newest configuration: one that is being removed cannot stay leader.
        let to = match to {
            Some(to) if leader.peer(to).is_some_and(|peer| peer.seat.incoming) => to,
            Some(to) => return Err(TransferError::NotVoter { to }),
            None => self.best_successor().ok_or(TransferError::NoTarget)?,
        };
        self.start_transfer(to);
        Ok(())
    }

    fn best_successor(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let lately = self.config.election_timeout_min;
        let heard = leader
            .peers
            .iter()
            .filter(|peer| peer.seat.incoming && self.now.since(peer.last_heard) < lately);
        heard
            .max_by_key(|peer| (!peer.unfit, peer.matched, core::cmp::Reverse(peer.id)))
            .map(|peer| peer.id)
    }

    fn start_transfer(&mut self, to: NodeId) {
        let deadline = self.now.after(self.config.election_timeout_max);
        let keep_lease = planted!(self.config, LeaseKeptOnTransfer);
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.transfers.active = Some(Transfer { to, deadline });
        leader.transfers.number += 1;
        let held = leader.lease_until > Instant::EPOCH;
        if !keep_lease {
            leader.void_lease();
            leader.inherit_until = Instant::EPOCH;
        }
        if held && !keep_lease {
            self.emit(Event::LeaseChanged { until: None });
        }
        self.review_holders();
        self.continue_transfer(to);
    }

    /// Tells the target to campaign once it has caught up.
    pub(crate) fn continue_transfer(&mut self, from: NodeId) {
        let last = self.log.last_index();
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let ready = leader.transfer_target() == Some(from)
            && leader.peer(from).is_some_and(|peer| peer.matched == last);
        let has_holders = leader.holders.at(self.now).next().is_some()
            && !planted!(self.config, ReadLeaseKeptOnTransfer);
        let has_time = |transfer: Transfer| {
            transfer.deadline.since(self.now) > self.config.election_timeout_max / 2
        };
        if ready && !(has_holders && leader.transfers.active.is_some_and(has_time)) {
            let number = leader.transfers.number;
            // No earlier leader has a lease, because this one has committed an entry. The field is
            // omitted when there is nothing to wait for, so that nodes without leases understand
            // the message.
            let leases = !self.longest_lease().is_zero();
            let void_at = if leases && self.commit >= leader.term_start && !has_holders {
                last
            } else {
                LogIndex::ZERO
            };
            self.outbox.send(from, TimeoutNow { term: self.hard_state.term, number, void_at });
        }
    }

    /// Aborts a transfer that has timed out, or resends a request that may have been lost.
    pub(crate) fn tick_transfer(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let Some(transfer) = leader.transfers.active else {
            return;
        };
        let incoming = leader.peer(transfer.to).is_some_and(|peer| peer.seat.incoming);
        if self.now < transfer.deadline && incoming {
            self.continue_transfer(transfer.to);
            return;
        }
        let outcome =
            if incoming { TransferOutcome::TimedOut } else { TransferOutcome::TargetRemoved };
        self.abort_transfer(outcome);
        if self.disk.stalled {
            self.become_follower(self.hard_state.term, None, RoleReason::DiskStalled);
        } else if self.is_leader_removed() {
            self.become_follower(self.hard_state.term, None, RoleReason::Removed);
        }
    }

    fn abort_transfer(&mut self, outcome: TransferOutcome) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(transfer) = leader.transfers.active.take() else {
            return;
        };
        leader.transfers.revoked = leader.transfers.number;
        // A lease in the log restarts with the next appended entry: a member that still uses the
        // ticket has a log that ends earlier.
        if !planted!(self.config, LeaseKeptOnTransfer) {
            leader.log_lease.void();
        }
        // Messages of the current round may have left without the revocation.
        leader.lease_from = Round(leader.rounds.current().0 + 1);
        leader.dirty = true;
        self.emit(Event::TransferEnded { to: transfer.to, outcome });
    }

    pub(crate) fn end_transfer_by_stepping_down(&mut self, leader: &Leader) {
        if let Some(transfer) = leader.transfers.active {
            let outcome = TransferOutcome::SteppedDown;
            self.emit(Event::TransferEnded { to: transfer.to, outcome });
        }
    }

    pub(crate) fn on_timeout_now(&mut self, from: NodeId, request: TimeoutNow) {
        // A request that was delayed into another term is obsolete.
        if request.term != self.hard_state.term || self.leader() != Some(from) {
            return;
        }
        if !self.may_campaign() || self.is_leader() {
            return;
        }
        let here = request.void_at == self.log.last_index();
        let ticket = TransferTicket {
            term: request.term,
            number: request.number,
            void: request.void_at > LogIndex::ZERO
                && (here || planted!(self.config, VoidLeaseAnywhere)),
        };
        self.become_candidate(Some(ticket), RoleReason::TransferReceived);
    }
}
