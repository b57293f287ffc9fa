//! Whether a node with an empty log is new, or has lost its data.
//!
//! It cannot tell by itself, but a peer that met its earlier [directory](super::stores) can. That
//! peer's refusal protects only the peer: a majority of emptied nodes would still elect a leader
//! among themselves, and serve an empty database in the cluster's name. So a node with an empty log
//! takes part in elections only once it has tried every peer, and none has refused it.

use std::collections::BTreeMap;

use raft::Message;
use stdx::NodeId;

/// The result of an attempt to connect to a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Contact {
    Accepted,
    /// The peer knows this node by another data directory.
    LostData,
    Failed,
}

/// The latest verdict of each peer that was tried.
#[derive(Debug, Default)]
pub(super) struct Witnesses(BTreeMap<NodeId, Contact>);

impl Witnesses {
    /// A peer's verdict stands while it is unreachable.
    pub(super) fn record(&mut self, peer: NodeId, contact: Contact) {
        let known = self.0.entry(peer).or_insert(contact);
        if contact != Contact::Failed {
            *known = contact;
        }
    }

    /// A peer that reports that this node has lost its data.
    pub(super) fn of_lost_data(&self) -> Option<NodeId> {
        let mut verdicts = self.0.iter();
        verdicts.find_map(|(peer, it)| (*it == Contact::LostData).then_some(*peer))
    }

    /// Whether a node with an empty log and these peers may vote and be elected.
    pub(super) fn allow_elections(&self, mut peers: impl Iterator<Item = NodeId>) -> bool {
        self.of_lost_data().is_none() && peers.all(|peer| self.0.contains_key(&peer))
    }
}

pub(super) const fn is_of_election(message: &Message) -> bool {
    matches!(
        message,
        Message::RequestPreVote(_)
            | Message::RequestPreVoteReply(_)
            | Message::RequestVote(_)
            | Message::RequestVoteReply(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_wait_for_every_peer_and_for_a_refusal_to_be_withdrawn() {
        let (peers, mut witnesses) = ([2, 3].map(NodeId::new), Witnesses::default());
        for (peer, contact, is_allowed) in [
            (2, Contact::Accepted, false),
            (3, Contact::Failed, true),
            (3, Contact::LostData, false),
            (3, Contact::Failed, false),
            (3, Contact::Accepted, true),
        ] {
            witnesses.record(NodeId::new(peer), contact);
            let found = witnesses.allow_elections(peers.into_iter());
            assert_eq!(found, is_allowed, "{peer} {contact:?}");
        }
    }
}
