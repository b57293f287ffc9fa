//! Operator requests: membership changes and leadership transfer.

use raft::{MembershipChange, MembershipError, TransferError, TransferOutcome};
use stdx::{Instant, LogIndex, NodeId};

use super::Group;
use super::zones::ZoneTransfer;
use crate::error::AdminError;
use crate::host::Host;

/// The requests that wait for their outcome.
pub(super) struct AdminRequests<H: Host> {
    changes: Vec<Change<H::Changer>>,
    mover: Option<H::Mover>,
}

/// A membership change in progress.
struct Change<C> {
    index: LogIndex,
    changer: C,
}

impl<H: Host> AdminRequests<H> {
    pub(super) const fn new() -> Self {
        Self { changes: Vec::new(), mover: None }
    }

    /// Answers the changes up to a committed, final membership.
    pub(super) fn members_committed(&mut self, host: &mut H, index: LogIndex) {
        for change in self.changes.extract_if(.., |change| change.index <= index) {
            host.answer_change(change.changer, Ok(()));
        }
    }

    /// Handles the end of a leadership transfer at this node.
    pub(super) fn transfer_ended(&mut self, host: &mut H, outcome: TransferOutcome) {
        let error = match outcome {
            // The reply names the next leader, which isn't known yet.
            TransferOutcome::SteppedDown => return,
            TransferOutcome::TimedOut => AdminError::Refused {
                reason: "the other node did not take over in time; this node remains the leader"
                    .into(),
            },
            TransferOutcome::TargetRemoved => {
                AdminError::Refused { reason: "the other node is no longer a voter".into() }
            }
        };
        if let Some(mover) = self.mover.take() {
            host.answer_transfer(mover, Err(error));
        }
    }

    /// Handles a change of the known leader while no transfer is in progress.
    pub(super) fn leader_changed(&mut self, host: &mut H, leader: Option<NodeId>) {
        if let Some(leader) = leader
            && let Some(mover) = self.mover.take()
        {
            host.answer_transfer(mover, Ok(leader));
        }
    }
}

impl<H: Host> Group<H> {
    /// Changes the membership. The request is answered when the change commits.
    pub fn change(&mut self, now: Instant, change: &MembershipChange, changer: H::Changer) {
        let error = match self.raft.propose_membership(now, change) {
            Ok(proposed) => {
                let index = proposed.index;
                return self.admin.changes.push(Change { index, changer });
            }
            Err(MembershipError::NotLeader { hint }) => not_leader(hint),
            Err(error) => refused(&error),
        };
        self.host.answer_change(changer, Err(error));
    }

    /// Transfers leadership. The request, if any, is answered when another node leads or the
    /// transfer fails.
    pub fn transfer(&mut self, now: Instant, to: Option<NodeId>, mover: Option<H::Mover>) {
        let error = match self.raft.transfer_leadership(now, to) {
            Ok(()) => {
                self.transferring = true;
                self.admin.mover = mover;
                return;
            }
            Err(TransferError::NotLeader { hint }) => not_leader(hint),
            Err(error) => refused(&error),
        };
        if let Some(mover) = mover {
            self.host.answer_transfer(mover, Err(error));
        }
    }

    /// Handles the loss of leadership: pending requests have an unknown outcome.
    pub(super) fn stepped_down(&mut self) {
        self.transferring = false;
        self.keeps_time = false;
        // The node may be partitioned, so its log may not reach that index for long.
        self.tick = None;
        self.host.follow_time();
        self.zone_transfer = ZoneTransfer::default();
        for change in self.admin.changes.drain(..) {
            self.host.answer_change(change.changer, Err(AdminError::Unknown));
        }
    }
}

const fn not_leader(leader: Option<NodeId>) -> AdminError {
    AdminError::NotLeader { leader, address: None }
}

fn refused(error: &dyn core::error::Error) -> AdminError {
    AdminError::Refused { reason: error.to_string().into() }
}
