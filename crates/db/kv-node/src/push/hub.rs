//! The node-wide push state: the broker, the wait queues, the links to peers, and the settings of
//! keyspace events and eviction.

use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_core::database::DatabaseSet;
use kv_core::eviction::Limit;
use kv_core::system::{KEYSPACE_EVENTS, STANDALONE};
use kv_core::{EventFilter, SystemRecords};
use parking_lot::{Mutex, RwLock};
use push_core::wire::{Request, Response};
use push_core::{Directory, Outage};
use stdx::{GroupId, LogIndex, NodeId};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::eviction::state::Eviction;
use crate::push::blocked::Blocked;
use crate::push::broker::Broker;
use crate::push::layout::Layout;
use crate::push::link::{Link, Links, encode};
use crate::push::outbox::Outbox;

/// Shared by the Raft thread, the bus and all connections.
#[derive(Debug)]
pub(crate) struct Hub {
    pub(super) node: NodeId,
    pub(crate) broker: Broker,
    pub(crate) eviction: Eviction,
    pub(super) links: RwLock<BTreeMap<NodeId, Links>>,
    pub(super) layout: RwLock<Arc<Layout>>,
    /// Empty unless this node is a voter of a large cluster's home group.
    pub(super) directory: Mutex<Directory>,
    /// The last lookup ended without a quorum of complete answers.
    pub(super) has_lookup_failed: AtomicBool,
    pub(super) outbox: Outbox,
    pub(super) blocked: Mutex<Blocked>,
    /// Whether `blocked` has any waiter, so that apply takes no lock otherwise.
    pub(super) has_waiters: AtomicBool,
    /// The bits of the [`EventFilter`], which every engine reads once per entry.
    pub(crate) event_bits: Arc<AtomicU32>,
    /// The same for the feed.
    pub(crate) events: watch::Sender<EventFilter>,
    /// The value of `standalone-databases`.
    pub(crate) standalone: Mutex<DatabaseSet>,
    /// The revision of the system records that the filter was read from.
    revision: AtomicU64,
    /// Whether the feed is running.
    pub(super) is_following: watch::Sender<bool>,
    /// The first revision of each group that the feed has not delivered.
    pub(super) undelivered: watch::Sender<BTreeMap<GroupId, LogIndex>>,
    pub(crate) outage: watch::Sender<Outage>,
}

impl Hub {
    pub(crate) fn new(node: NodeId) -> Arc<Self> {
        Arc::new(Self {
            node,
            broker: Broker::new(),
            eviction: Eviction::default(),
            links: RwLock::default(),
            layout: RwLock::default(),
            directory: Mutex::default(),
            has_lookup_failed: AtomicBool::new(false),
            outbox: Outbox::default(),
            blocked: Mutex::new(Blocked::new(node)),
            has_waiters: AtomicBool::new(false),
            event_bits: Arc::default(),
            events: watch::Sender::default(),
            standalone: Mutex::new(DatabaseSet::NONE),
            revision: AtomicU64::new(0),
            is_following: watch::Sender::new(false),
            undelivered: watch::Sender::default(),
            outage: watch::Sender::default(),
        })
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
            let standalone = records.get(STANDALONE).and_then(|it| DatabaseSet::parse(&it.value));
            *self.standalone.lock() = standalone.unwrap_or(DatabaseSet::NONE);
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

    pub(super) fn layout(&self) -> Arc<Layout> {
        Arc::clone(&self.layout.read())
    }

    /// Whether the cluster has too many nodes to broadcast to, or to poll.
    pub(crate) fn is_large(&self) -> bool {
        self.layout.read().view.is_large()
    }

    /// Sends a request to one peer. The channel closes if the peer fails.
    pub(crate) fn send(&self, peer: NodeId, request: &Request) -> oneshot::Receiver<Response> {
        let sent = self.send_to(|links| links.get(&peer).into_iter().collect(), request).pop();
        sent.unwrap_or_else(|| oneshot::channel().1)
    }

    /// As [`Self::send`] for those of these nodes that are peers.
    pub(super) fn multicast(
        &self,
        nodes: &BTreeSet<NodeId>,
        request: &Request,
    ) -> Vec<oneshot::Receiver<Response>> {
        if nodes.is_empty() {
            return Vec::new();
        }
        self.send_to(|links| nodes.iter().filter_map(|it| links.get(it)).collect(), request)
    }

    /// As [`Self::send`] for every peer.
    pub(crate) fn broadcast(&self, request: &Request) -> Vec<oneshot::Receiver<Response>> {
        self.send_to(|links| links.values().collect(), request)
    }

    fn send_to(
        &self,
        select: impl FnOnce(&BTreeMap<NodeId, Links>) -> Vec<&Links>,
        request: &Request,
    ) -> Vec<oneshot::Receiver<Response>> {
        let (is_control, is_publish) =
            (request.is_control(), matches!(request, Request::Publish(_)));
        let (links, mut item) = (self.links.read(), None);
        let send = |links: &Links| {
            let items = item.get_or_insert_with(|| encode(request)).clone();
            links.select(is_control).queue(items, is_publish)
        };
        select(&links).into_iter().map(send).collect()
    }

    /// Orders nodes of which any can answer: those that have failed or are slow come last, and
    /// different nodes prefer different ones.
    pub(super) fn by_preference(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        let turn = self.node.get().checked_rem(nodes.len() as u64);
        nodes.rotate_left(turn.and_then(|it| usize::try_from(it).ok()).unwrap_or(0));
        let links = self.links.read();
        nodes.sort_by_cached_key(|it| links.get(it).map(|it| it.main.is_suspect()));
        nodes
    }

    /// Asks every peer, and returns the responses of those that do not fail or stay silent for
    /// `silence_max`. A silent peer is not asked again until it responds, so it delays one call only.
    pub(crate) async fn ask_responsive(
        &self,
        request: &Request,
        silence_max: Duration,
    ) -> Vec<Response> {
        let is_control = request.is_control();
        let select = |it: &Links| Arc::clone(it.select(is_control));
        let mut links: Vec<Arc<Link>> = self.links.read().values().map(select).collect();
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
}
