//! This node's wait queues: its own blocked clients, and those of the peers that it mirrors.

use core::sync::atomic::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::{Effect, Effects, Reply};
use push_core::wire::{Request, Response};
use push_core::{Announcements, Placement, Rivals, Ticket, WaitQueues, Waiter, Wanted};
use stdx::NodeId;
use tokio::sync::{Notify, oneshot, watch};

use crate::clock;
use crate::push::hub::Hub;
use crate::push::invitation::Invitation;
use crate::push::link::{Link, encode};

type Responses = Vec<oneshot::Receiver<Response>>;

#[derive(Debug)]
pub(super) struct Blocked {
    pub(super) queues: WaitQueues,
    local: BTreeMap<Ticket, Local>,
    pub(super) announced: Announcements,
    /// Dropping a sender closes the connection on which that peer announces its waiters.
    inbound: BTreeMap<NodeId, watch::Sender<()>>,
}

/// A waiter of this node.
#[derive(Debug)]
struct Local {
    wake: Arc<Notify>,
    /// It has blocked, and has no pop in flight.
    takes_invitations: bool,
    invitation: Option<Invitation>,
    /// The round of another node that has its pop, and the way to its task.
    awaited: Option<(u64, oneshot::Sender<Reply>)>,
}

impl Blocked {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            queues: WaitQueues::new(node),
            local: BTreeMap::new(),
            announced: Announcements::default(),
            inbound: BTreeMap::new(),
        }
    }
}

impl Hub {
    /// Wakes the waiters of the keys that an entry changed. Runs on the Raft thread.
    ///
    /// Every replica does this, also for the waiters of other nodes: those may have no replica.
    #[inline]
    pub(crate) fn applied(&self, effects: &Effects) {
        if !self.has_waiters() {
            return;
        }
        let (blocked, mut woken) = (self.blocked.lock(), BTreeSet::new());
        for effect in effects.iter() {
            match effect {
                Effect::Changed(change) => match change.key() {
                    Some(key) => woken.extend(blocked.queues.changed(key)),
                    None => woken.extend(blocked.queues.all_changed()),
                },
                Effect::Reset => woken.extend(blocked.queues.all_changed()),
                _ => {}
            }
        }
        self.wake(&blocked, woken);
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Ordering::SeqCst)
    }

    pub(super) fn has_waiters_of(&self, peer: NodeId) -> bool {
        self.has_waiters() && self.blocked.lock().queues.of_node(peer).next().is_some()
    }

    /// Whether a peer mirrors waiters of this node. It forgets them when the connection ends.
    pub(super) fn has_waiters_at(&self, peer: NodeId) -> bool {
        self.has_waiters() && self.blocked.lock().announced.at(peer).next().is_some()
    }

    /// Queues a client of this node. The peers do not know of it yet.
    pub(super) fn arrive(&self, wanted: Wanted, keys: Vec<Bytes>, wake: Arc<Notify>) -> Ticket {
        let now_us = clock::wall_nanos() / 1_000;
        let mut blocked = self.blocked.lock();
        let ticket = blocked.queues.arrive(now_us, wanted, keys);
        let local = Local { wake, takes_invitations: false, invitation: None, awaited: None };
        blocked.local.insert(ticket, local);
        self.has_waiters.store(true, Ordering::SeqCst);
        ticket
    }

    /// Moves such a client behind its rivals. Returns its ticket.
    pub(super) fn requeue(&self, ticket: Ticket, rivals: &Rivals) -> Ticket {
        let mut blocked = self.blocked.lock();
        let (new, woken) = blocked.queues.requeue(ticket, rivals);
        let local = blocked.local.remove(&ticket);
        blocked.local.extend(local.map(|it| (new, it)));
        self.wake(&blocked, woken);
        new
    }

    /// Announces a waiter to the mirrors of its keys, and withdraws it from other peers. The lock
    /// keeps its `Join` before its `Leave` on every link. `None` if it has left.
    pub(super) fn announce(&self, ticket: Ticket) -> Option<(Placement, Responses)> {
        let mut blocked = self.blocked.lock();
        let waiter = blocked.queues.get(ticket)?.clone();
        let mut peers = self.layout().mirrors(&waiter.keys);
        peers.remove(&self.node);
        let placement = blocked.announced.place(ticket, peers);
        drop(self.multicast(&placement.left, &Request::Leave(ticket)));
        let responses = self.multicast(&placement.joined, &Request::Join(waiter));
        Some((placement, responses))
    }

    /// Repeats the announcements to a peer on a new connection.
    pub(super) fn announce_all(&self, peer: NodeId, link: &Link) {
        let blocked = self.blocked.lock();
        for waiter in blocked.announced.at(peer).filter_map(|it| blocked.queues.get(it)) {
            drop(link.send(encode(&Request::Join(waiter.clone()))));
        }
    }

    /// Removes a waiter of any node, and wakes its successors.
    pub(super) fn leave(&self, ticket: Ticket) -> Responses {
        let mut blocked = self.blocked.lock();
        blocked.local.remove(&ticket);
        let responses = self.multicast(&blocked.announced.remove(ticket), &Request::Leave(ticket));
        let woken = blocked.queues.leave(ticket);
        self.removed(&blocked, woken);
        responses
    }

    /// Registers a peer's new connection, which replaces its old one and the waiters from that.
    /// The result closes when the connection must.
    pub(super) fn accept(&self, peer: NodeId) -> watch::Receiver<()> {
        let (sender, receiver) = watch::channel(());
        let mut blocked = self.blocked.lock();
        blocked.inbound.insert(peer, sender);
        let woken = blocked.queues.forget(peer);
        self.removed(&blocked, woken);
        receiver
    }

    /// Queues a peer's waiter, unless the connection that announced it is no longer current.
    pub(super) fn join(&self, waiter: Waiter, connection: Option<&watch::Receiver<()>>) {
        let mut blocked = self.blocked.lock();
        if connection.is_some_and(|it| it.has_changed().is_ok()) {
            blocked.queues.join(waiter);
            self.has_waiters.store(true, Ordering::SeqCst);
        }
    }

    /// Drops a peer's waiters and closes its connection, so that it announces them again if it
    /// recovers. If a `connection` is given, only while that one is current.
    pub(super) fn forget(&self, peer: NodeId, connection: Option<&watch::Receiver<()>>) {
        let mut blocked = self.blocked.lock();
        if connection.is_none_or(|connection| connection.has_changed().is_ok()) {
            blocked.inbound.remove(&peer);
            let woken = blocked.queues.forget(peer);
            self.removed(&blocked, woken);
        }
    }

    /// Passes an invitation to a client of this node, or declines it for that client.
    pub(super) fn invite(&self, ticket: Ticket, invitation: Invitation) {
        let mut blocked = self.blocked.lock();
        if let Some(local) = blocked.local.get_mut(&ticket).filter(|it| it.takes_invitations) {
            local.invitation = Some(invitation);
            local.wake.notify_one();
        }
    }

    /// Says whether a client of this node takes invitations. If not, it declines the one that it has.
    pub(super) fn take_invitations(&self, ticket: Ticket, takes: bool) {
        if let Some(local) = self.blocked.lock().local.get_mut(&ticket) {
            local.takes_invitations = takes;
            local.invitation.take_if(|_| !takes);
        }
    }

    /// Takes the invitation that a client of this node has received.
    pub(super) fn invitation(&self, ticket: Ticket) -> Option<Invitation> {
        self.blocked.lock().local.get_mut(&ticket)?.invitation.take()
    }

    /// Records that a round of another node has a client's pop.
    pub(super) fn await_reply(&self, ticket: Ticket, round: u64, reply: oneshot::Sender<Reply>) {
        if let Some(local) = self.blocked.lock().local.get_mut(&ticket) {
            local.awaited = Some((round, reply));
        }
    }

    /// The way to a client that still waits for its reply from this round.
    pub(super) fn awaiting(&self, ticket: Ticket, round: u64) -> Option<oneshot::Sender<Reply>> {
        let mut blocked = self.blocked.lock();
        let awaited = blocked.local.get_mut(&ticket)?.awaited.take_if(|it| it.0 == round);
        awaited.map(|(_, reply)| reply)
    }

    pub(super) fn wake_each(&self, tickets: impl IntoIterator<Item = Ticket>) {
        self.wake(&self.blocked.lock(), tickets);
    }

    /// Wakes the heads of queues whose wake-up may have been lost between this node and a peer.
    pub(super) fn wake_shared(&self, peer: NodeId) {
        let blocked = self.blocked.lock();
        let is_shared = |it: &Ticket| it.node == peer || blocked.announced.is_at(*it, peer);
        let heads: BTreeSet<_> = blocked.queues.all_changed().filter(is_shared).collect();
        self.wake(&blocked, heads);
    }

    fn removed(&self, blocked: &Blocked, woken: BTreeSet<Ticket>) {
        let has_waiters = !blocked.queues.is_empty();
        self.has_waiters.store(has_waiters, Ordering::SeqCst);
        self.wake(blocked, woken);
    }

    fn wake(&self, blocked: &Blocked, tickets: impl IntoIterator<Item = Ticket>) {
        for ticket in tickets {
            if ticket.node == self.node {
                blocked.local.get(&ticket).inspect(|it| it.wake.notify_one());
            } else if let Some(links) = self.links.read().get(&ticket.node) {
                links.main.wake(ticket);
            }
        }
    }
}
