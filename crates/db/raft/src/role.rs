//! A member's role.
//!
//! Whatever may change the role is a method of [`Role`]; that includes a commit, which may remove
//! the leader. A method of [`Leader`], [`Follower`] or [`Candidate`] cannot change it.

use stdx::NodeId;

use crate::election::{Candidate, Follower, PreCandidate};
use crate::event::{RoleKind, RoleReason};
use crate::message::Message;
use crate::node::Node;
use crate::replication::Leader;

/// A node's role, with the state specific to that role.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(PreCandidate),
    Candidate(Candidate),
    Leader(Box<Leader>),
}

impl Role {
    pub(crate) const fn kind(&self) -> RoleKind {
        match self {
            Self::Follower(_) => RoleKind::Follower,
            Self::PreCandidate(_) => RoleKind::PreCandidate,
            Self::Candidate(_) => RoleKind::Candidate,
            Self::Leader(_) => RoleKind::Leader,
        }
    }

    pub(crate) const fn leader(&self, node: &Node) -> Option<NodeId> {
        match self {
            Self::Follower(follower) => follower.leader,
            Self::PreCandidate(_) | Self::Candidate(_) => None,
            Self::Leader(_) => Some(node.id),
        }
    }

    pub(crate) const fn leading(&self) -> Option<&Leader> {
        match self {
            Self::Leader(leader) => Some(leader),
            Self::Follower(_) | Self::PreCandidate(_) | Self::Candidate(_) => None,
        }
    }

    pub(crate) const fn is_leader(&self) -> bool {
        matches!(self, Self::Leader(_))
    }

    /// Compares the sender's term with this node's. Returns whether to process the message.
    pub(crate) fn check_term(&mut self, node: &mut Node, from: NodeId, message: &Message) -> bool {
        let term = message.term();
        if term <= node.hard_state.term {
            return true;
        }
        match message {
            // Pre-votes carry prospective terms, not real ones.
            Message::RequestPreVote(_) => return true,
            Message::RequestPreVoteReply(reply) if reply.granted => return true,
            // While a leader is alive, a vote request doesn't even raise the term (thesis, section
            // 4.2.3), unless it is part of a leadership transfer.
            Message::RequestVote(request) if self.refuses_votes(node, request.transfer) => {
                return false;
            }
            _ => {}
        }
        let leader = match message {
            Message::AppendEntries(_) | Message::InstallSnapshot(_) | Message::SnapshotOffer(_) => {
                Some(from)
            }
            _ => None,
        };
        self.become_follower(node, term, leader, RoleReason::NewerTerm);
        true
    }
}
