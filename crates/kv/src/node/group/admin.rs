//! What operators ask of a group: other members, another leader.

use raft::MembershipError;
use stdx::{Instant, LogIndex, NodeId};

use super::{Change, Group, send};
use crate::node::error::AdminError;
use crate::node::inbox::Admin;
use crate::node::zones::Seeker;

impl Group {
    /// Does what an operator asks for.
    pub(crate) fn administrate(&mut self, now: Instant, admin: Admin) {
        match admin {
            Admin::Change { change, answer } => match self.raft.propose_membership(now, &change) {
                Ok(proposed) => self.changes.push(Change {
                    index: proposed.index,
                    answer,
                }),
                Err(MembershipError::NotLeader { hint }) => {
                    send(
                        answer,
                        Err(AdminError::NotLeader {
                            leader: hint,
                            address: None,
                        }),
                    );
                }
                Err(error) => send(answer, Err(refused(&error))),
            },
            Admin::Transfer { to, answer } => match self.raft.transfer_leadership(now, to) {
                Ok(()) => {
                    self.transferring = true;
                    self.transfer = Some(answer);
                }
                Err(raft::TransferError::NotLeader { hint }) => {
                    send(
                        answer,
                        Err(AdminError::NotLeader {
                            leader: hint,
                            address: None,
                        }),
                    );
                }
                Err(error) => send(answer, Err(refused(&error))),
            },
        }
    }

    /// Members are committed and final: changes up to here are done.
    pub(crate) fn members_committed(&mut self, index: LogIndex) {
        for change in self.changes.extract_if(.., |change| change.index <= index) {
            send(change.answer, Ok(()));
        }
    }

    /// A hand-over ended at this node.
    pub(crate) fn transfer_ended(&mut self, outcome: raft::TransferOutcome) {
        let error = match outcome {
            // The answer is the next leader, which isn't known yet.
            raft::TransferOutcome::SteppedDown => {
                self.transferring = false;
                return;
            }
            raft::TransferOutcome::TimedOut => AdminError::Refused {
                reason: "the other node did not take over in time; this node leads on".into(),
            },
            raft::TransferOutcome::TargetRemoved => AdminError::Refused {
                reason: "the other node is no longer a voter".into(),
            },
        };
        self.transferring = false;
        if let Some(answer) = self.transfer.take() {
            send(answer, Err(error));
        }
    }

    /// Another leader is known, or none.
    pub(crate) fn leader_changed(&mut self, leader: Option<NodeId>) {
        if let Some(leader) = leader
            && !self.transferring
            && let Some(answer) = self.transfer.take()
        {
            send(answer, Ok(leader));
        }
    }

    /// This node no longer leads: what was asked of the leader is undecided.
    pub(crate) fn stepped_down(&mut self) {
        self.transferring = false;
        self.keeps_time = false;
        self.shared.time.follow();
        self.seeker = Seeker::default();
        for change in self.changes.drain(..) {
            send(change.answer, Err(AdminError::Unknown));
        }
    }
}

fn refused(error: &dyn core::error::Error) -> AdminError {
    AdminError::Refused {
        reason: error.to_string().into(),
    }
}
