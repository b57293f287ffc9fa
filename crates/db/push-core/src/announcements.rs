//! Which peers mirror each waiter of this node.

use std::collections::{BTreeMap, BTreeSet};

use stdx::NodeId;

use crate::waiters::Ticket;

/// The waiters of this node that have blocked, and the peers that were told of each.
#[derive(Debug, Default)]
pub struct Announcements {
    peers: BTreeMap<Ticket, BTreeSet<NodeId>>,
    /// The inverse of `peers`. No set is empty.
    tickets: BTreeMap<NodeId, BTreeSet<Ticket>>,
}

/// The peers that must be told of a change in a waiter's placement.
#[derive(Debug)]
pub struct Placement {
    /// They get a `Join`.
    pub joined: BTreeSet<NodeId>,
    /// They get a `Leave`.
    pub left: BTreeSet<NodeId>,
}

impl Placement {
    /// If so, the waiter must check its keys again once its new mirrors have acknowledged: they may
    /// have applied a change before they knew of it, and an old one no longer wakes it.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        !self.joined.is_empty() || !self.left.is_empty()
    }
}

impl Announcements {
    /// Records that exactly these peers must mirror a waiter.
    pub fn place(&mut self, ticket: Ticket, peers: BTreeSet<NodeId>) -> Placement {
        let before = self.remove(ticket);
        for peer in &peers {
            self.tickets.entry(*peer).or_default().insert(ticket);
        }
        let placement = Placement { joined: &peers - &before, left: &before - &peers };
        self.peers.insert(ticket, peers);
        placement
    }

    /// Forgets a waiter. Returns the peers that mirror it.
    pub fn remove(&mut self, ticket: Ticket) -> BTreeSet<NodeId> {
        let peers = self.peers.remove(&ticket).unwrap_or_default();
        for peer in &peers {
            let Some(tickets) = self.tickets.get_mut(peer) else { continue };
            tickets.remove(&ticket);
            if tickets.is_empty() {
                self.tickets.remove(peer);
            }
        }
        peers
    }

    /// All waiters, in arrival order.
    pub fn all(&self) -> impl Iterator<Item = Ticket> {
        self.peers.keys().copied()
    }

    /// The waiters that a peer mirrors, in arrival order.
    pub fn at(&self, peer: NodeId) -> impl Iterator<Item = Ticket> {
        self.tickets.get(&peer).into_iter().flatten().copied()
    }

    /// Whether a peer mirrors a waiter.
    #[must_use]
    pub fn is_at(&self, ticket: Ticket, peer: NodeId) -> bool {
        self.peers.get(&ticket).is_some_and(|it| it.contains(&peer))
    }
}
