//! The node-wide push state: the broker, the mirror of all wait queues, the links to peers, and the
//! settings of keyspace events and eviction.

use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::eviction::Limit;
use kv_core::system::KEYSPACE_EVENTS;
use kv_core::{Effect, Effects, EventFilter, SystemRecords};
use parking_lot::{Mutex, RwLock};
use push_core::wire::{Request, Response};
use push_core::{Outage, Prospect, Ticket, WaitQueues, Waiter, Wanted};
use stdx::{GroupId, LogIndex, NodeId};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::timeout;

use crate::clock;
use crate::eviction::state::Eviction;
use crate::push::broker::Broker;
use crate::push::link::{Link, encode};

/// Shared by the Raft thread, the bus and all connections.
#[derive(Debug)]
pub(crate) struct Hub {
    node: NodeId,
    pub(super) broker: Broker,
    pub(crate) eviction: Eviction,
    pub(super) links: RwLock<BTreeMap<NodeId, Arc<Link>>>,
    blocked: Mutex<Blocked>,
    /// Whether `blocked` has any waiter, so that apply takes no lock otherwise.
    has_waiters: AtomicBool,
    /// The bits of the [`EventFilter`], which every engine reads once per entry.
    pub(crate) event_bits: Arc<AtomicU32>,
    /// The same for the feed.
    pub(super) events: watch::Sender<EventFilter>,
    /// The revision of the system records that the filter was read from.
    revision: AtomicU64,
    /// Whether the feed is running.
    pub(super) is_following: watch::Sender<bool>,
    /// The first revision of each group that the feed has not delivered.
    pub(super) undelivered: watch::Sender<BTreeMap<GroupId, LogIndex>>,
    pub(super) outage: watch::Sender<Outage>,
}

#[derive(Debug)]
struct Blocked {
    queues: WaitQueues,
    /// Wakes each waiter of this node.
    local: BTreeMap<Ticket, Arc<Notify>>,
    /// The waiters that were announced to the peers.
    announced: BTreeSet<Ticket>,
    /// Dropping a sender closes the connection on which that peer announces its waiters.
    inbound: BTreeMap<NodeId, watch::Sender<()>>,
}

impl Hub {
    pub(crate) fn new(node: NodeId) -> Arc<Self> {
        Arc::new(Self {
            node,
            broker: Broker::new(),
            eviction: Eviction::default(),
            links: RwLock::default(),
            blocked: Mutex::new(Blocked {
                queues: WaitQueues::new(node),
                local: BTreeMap::new(),
                announced: BTreeSet::new(),
                inbound: BTreeMap::new(),
            }),
            has_waiters: AtomicBool::new(false),
            event_bits: Arc::default(),
            events: watch::Sender::default(),
            revision: AtomicU64::new(0),
            is_following: watch::Sender::new(false),
            undelivered: watch::Sender::default(),
            outage: watch::Sender::default(),
        })
    }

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

    /// Takes the settings from the home group's records, unless newer ones were seen.
    #[inline]
    pub(crate) fn settings_applied(&self, records: &SystemRecords) {
        if records.revision() == self.revision.load(Ordering::Acquire) {
            return;
        }
        self.events.send_if_modified(|events| {
            if records.revision() < self.revision.load(Ordering::Acquire) {
                return false;
            }
            self.eviction.configure(Limit::of(records));
            let record = records.get(KEYSPACE_EVENTS);
            let filter = record.and_then(|record| EventFilter::parse(&record.value));
            let filter = filter.unwrap_or_default();
            self.event_bits.store(filter.bits(), Ordering::Relaxed);
            self.revision.store(records.revision(), Ordering::Release);
            core::mem::replace(events, filter) != filter
        });
    }

    /// Disconnects the subscribers of keyspace events, because some are lost or held up.
    pub(super) fn close_event_subscribers(&self) {
        if self.events.borrow().is_on() {
            self.broker.close_subscribers(|kind, name, _| kind.may_hear_events(name));
        }
    }

    /// Sends a request to every peer. A channel closes if its peer fails.
    pub(crate) fn broadcast(&self, request: &Request) -> Vec<oneshot::Receiver<Response>> {
        let (links, mut item) = (self.links.read(), None);
        let is_publish = matches!(request, Request::Publish(_));
        let send = |link: &Arc<Link>| {
            link.queue(item.get_or_insert_with(|| encode(request)).clone(), is_publish)
        };
        links.values().map(send).collect()
    }

    /// Asks every peer, and returns the responses of those that do not fail or stay silent for
    /// `silence_max`. A silent peer is not asked again until it responds, so it delays one call only.
    pub(crate) async fn ask_responsive(
        &self,
        request: &Request,
        silence_max: Duration,
    ) -> Vec<Response> {
        let mut links: Vec<_> = self.links.read().values().cloned().collect();
        links.retain(|link| link.silence() < silence_max);
        let (items, mut responses) = (encode(request), Vec::new());
        let awaited: Vec<_> = links.iter().map(|link| link.send(items.clone())).collect();
        for (link, mut response) in links.iter().zip(awaited) {
            while let Some(left) = silence_max.checked_sub(link.silence()) {
                if let Ok(outcome) = timeout(left, &mut response).await {
                    responses.extend(outcome.ok());
                    break;
                }
            }
        }
        responses
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Ordering::SeqCst)
    }

    pub(super) fn has_waiters_of(&self, peer: NodeId) -> bool {
        self.has_waiters() && self.blocked.lock().queues.of_node(peer).next().is_some()
    }

    /// Queues a client of this node. The peers do not know of it yet.
    pub(super) fn arrive(&self, wanted: Wanted, keys: Vec<Bytes>, wake: Arc<Notify>) -> Ticket {
        let now_us = clock::wall_nanos() / 1_000;
        let mut blocked = self.blocked.lock();
        let ticket = blocked.queues.arrive(now_us, wanted, keys);
        blocked.local.insert(ticket, wake);
        self.has_waiters.store(true, Ordering::SeqCst);
        ticket
    }

    /// Announces a waiter to the peers. The lock keeps its `Join` before its `Leave` on every link.
    pub(super) fn announce(&self, ticket: Ticket) -> Vec<oneshot::Receiver<Response>> {
        let mut blocked = self.blocked.lock();
        blocked.announced.insert(ticket);
        let join = blocked.queues.get(ticket).cloned().map(Request::Join);
        join.map_or_else(Vec::new, |join| self.broadcast(&join))
    }

    /// Repeats the announcements on a new connection.
    pub(super) fn announce_all(&self, link: &Link) {
        let blocked = self.blocked.lock();
        let announced = blocked.announced.iter();
        for waiter in announced.filter_map(|ticket| blocked.queues.get(*ticket)) {
            drop(link.send(encode(&Request::Join(waiter.clone()))));
        }
    }

    pub(super) fn choose(&self, ticket: Ticket, available: &[u64], is_new: bool) -> Option<usize> {
        self.blocked.lock().queues.choose(ticket, available, is_new)
    }

    pub(super) fn is_behind(&self, ticket: Ticket) -> bool {
        self.blocked.lock().queues.is_behind(ticket)
    }

    pub(super) fn prospect(&self, ticket: Ticket, available: &[u64]) -> Prospect {
        self.blocked.lock().queues.prospect(ticket, available)
    }

    /// Removes a waiter of any node, and wakes its successors.
    pub(super) fn leave(&self, ticket: Ticket) -> Vec<oneshot::Receiver<Response>> {
        let mut blocked = self.blocked.lock();
        blocked.local.remove(&ticket);
        let responses = match blocked.announced.remove(&ticket) {
            true => self.broadcast(&Request::Leave(ticket)),
            false => Vec::new(),
        };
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
    pub(super) fn join(&self, waiter: Waiter, connection: &watch::Receiver<()>) {
        let (mut blocked, peer) = (self.blocked.lock(), waiter.ticket.node);
        if connection.has_changed().is_ok() {
            blocked.queues.join(waiter);
            self.has_waiters.store(true, Ordering::SeqCst);
        }
        // The link now checks that the peer is alive.
        if let Some(link) = self.links.read().get(&peer) {
            link.writer.notify_one();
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

    pub(super) fn wake_one(&self, ticket: Ticket) {
        self.wake(&self.blocked.lock(), [ticket]);
    }

    /// Wakes the head of every queue, because a wake-up may have been lost.
    pub(super) fn wake_all(&self) {
        let blocked = self.blocked.lock();
        self.wake(&blocked, blocked.queues.all_changed());
    }

    fn removed(&self, blocked: &Blocked, woken: BTreeSet<Ticket>) {
        let has_waiters = !blocked.queues.is_empty();
        self.has_waiters.store(has_waiters, Ordering::SeqCst);
        self.wake(blocked, woken);
    }

    fn wake(&self, blocked: &Blocked, tickets: impl IntoIterator<Item = Ticket>) {
        for ticket in tickets {
            if ticket.node == self.node {
                blocked.local.get(&ticket).inspect(|it| it.notify_one());
            } else if let Some(link) = self.links.read().get(&ticket.node) {
                drop(link.send(encode(&Request::Wake(ticket))));
            }
        }
    }
}
