//! Operator requests: membership changes and leadership transfer.

use raft::{MembershipChange, MembershipError, TransferError, TransferOutcome};
use stdx::{Instant, LogIndex, NodeId};

use super::Group;
use super::zones::Seeker;
use crate::error::AdminError;
use crate::host::Host;

/// An operator's change under way.
pub(super) struct Change<C> {
    index: LogIndex,
    changer: C,
}

impl<H: Host> Group<H> {
    /// Changes the members; answered when the change is committed.
    pub fn change(&mut self, now: Instant, change: &MembershipChange, changer: H::Changer) {
        let error = match self.raft.propose_membership(now, change) {
            Ok(proposed) => {
                let index = proposed.index;
                return self.changes.push(Change { index, changer });
            }
            Err(MembershipError::NotLeader { hint }) => not_leader(hint),
            Err(error) => refused(&error),
        };
        self.host.answer_change(changer, Err(error));
    }

    /// Hands leadership over; whoever waits is answered when somebody else leads, or not.
    pub fn transfer(&mut self, now: Instant, to: Option<NodeId>, mover: Option<H::Mover>) {
        let error = match self.raft.transfer_leadership(now, to) {
            Ok(()) => {
                self.transferring = true;
                self.mover = mover;
                return;
            }
            Err(TransferError::NotLeader { hint }) => not_leader(hint),
            Err(error) => refused(&error),
        };
        if let Some(mover) = mover {
            self.host.answer_transfer(mover, Err(error));
        }
    }

    /// Members are committed and final: changes up to here are done.
    pub(super) fn members_committed(&mut self, index: LogIndex) {
        for change in self.changes.extract_if(.., |change| change.index <= index) {
            self.host.answer_change(change.changer, Ok(()));
        }
    }

    /// A hand-over ended at this node.
    pub(super) fn transfer_ended(&mut self, outcome: TransferOutcome) {
        let error = match outcome {
            // The answer is the next leader, which isn't known yet.
            TransferOutcome::SteppedDown => {
                self.transferring = false;
                return;
            }
            TransferOutcome::TimedOut => AdminError::Refused {
                reason: "the other node did not take over in time; this node leads on".into(),
            },
            TransferOutcome::TargetRemoved => AdminError::Refused {
                reason: "the other node is no longer a voter".into(),
            },
        };
        self.transferring = false;
        if let Some(mover) = self.mover.take() {
            self.host.answer_transfer(mover, Err(error));
        }
    }

    /// Another leader is known, or none.
    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>) {
        if let Some(leader) = leader
            && !self.transferring
            && let Some(mover) = self.mover.take()
        {
            self.host.answer_transfer(mover, Ok(leader));
        }
    }

    /// This node no longer leads: what was asked of the leader is undecided.
    pub(super) fn stepped_down(&mut self) {
        self.transferring = false;
        self.keeps_time = false;
        // It may be cut off, and the log stay shorter for long.
        self.tick = None;
        self.host.follow_time();
        self.seeker = Seeker::default();
        for change in self.changes.drain(..) {
            self.host
                .answer_change(change.changer, Err(AdminError::Unknown));
        }
    }
}

const fn not_leader(leader: Option<NodeId>) -> AdminError {
    AdminError::NotLeader {
        leader,
        address: None,
    }
}

fn refused(error: &dyn core::error::Error) -> AdminError {
    AdminError::Refused {
        reason: error.to_string().into(),
    }
}
