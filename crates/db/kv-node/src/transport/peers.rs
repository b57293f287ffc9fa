//! The transport's state: the links to all peers, their addresses and their liveness.

mod hello;

use core::future::Future;
use core::pin::Pin;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use bytes::{BufMut, Bytes, BytesMut};
use group_core::Outcome;
use group_core::neighbours::Neighbours;
use kv_core::{Batch, ClockReport};
use listen::{Boxed, Demand, ReadHalf, Tls, WriteHalf, host_of};
use parking_lot::{Mutex, RwLock};
use passwords::Proofs;
use raft::{Membership, NodeHeartbeat, Zone};
use stdx::{GroupId, NodeId};
use tokio::runtime;
use tokio::sync::watch;

use crate::clock;
use crate::error::{AdminError, ExecuteError};
use crate::features::Features;
use crate::transport::authorize::authorize_book;
use crate::transport::enrolment::Enrolment;
use crate::transport::frame::{
    FrameError, ItemBuilder, ItemReader, Kind, put_clocks, put_levels, put_proofs,
    put_replacements, put_report, take_clocks, take_levels, take_proofs, take_replacement,
    take_report,
};
use crate::transport::link::{Link, WantedLink};
use crate::transport::mesh::{Mesh, RollCall};
use crate::transport::received::Received;
use crate::transport::routes::Routes;
use crate::transport::standing::{
    Identities, LOST_DATA, describe_ban, describe_fence, take_cluster_id,
};
use crate::transport::stores::Stores;
use crate::transport::submission::Submission;
use crate::transport::witnesses::{Contact, Witnesses, is_of_election};
use crate::transport::{Book, Identity};

/// A request from another node, which may not be a member yet.
#[derive(Clone, Debug)]
pub(crate) enum PeerRequest {
    /// To join as a learner.
    Join { node: NodeId, address: Box<str> },
    /// To be promoted to voter.
    Promote { node: NodeId },
    /// To rejoin as a learner, because its Raft state is unreadable.
    Replace { node: NodeId, address: Box<str> },
    /// To register its zone.
    Home { node: NodeId, zone: Zone },
}

/// The node that owns a transport.
pub(crate) trait Owner: Send + Sync {
    /// Raft messages arrived. False if they were dropped.
    fn receive(&self, received: Received) -> bool;
    /// Whether this node has never stored an entry of the home group.
    fn has_empty_log(&self) -> bool;
    /// Whether it has, besides, never voted or heard from a leader.
    fn is_blank(&self) -> bool;
    /// The home group's term, if this node leads it.
    fn led_term(&self) -> Option<u64>;
    /// The home group's leader, if it is known.
    fn leader(&self) -> Option<NodeId>;
    /// Whether this node's log shows it as a member.
    fn is_member(&self) -> bool;
    /// This node's progress in finding its cluster.
    fn enrolment(&self) -> &Enrolment;
    /// A forwarded write arrived.
    fn submit(&self, submission: Submission);
    /// This node's feature levels.
    fn features(&self) -> &Features;
    /// This node's clock report.
    fn clocks(&self) -> Option<ClockReport>;
    /// Records a peer's clock report.
    fn on_clocks(&self, from: NodeId, report: ClockReport);
    /// A peer's heartbeat has a report section.
    fn on_report(&self, from: NodeId, section: Bytes) -> Result<(), FrameError>;
    /// A peer is unreachable.
    fn unreachable(&self, peer: NodeId);
    /// Stops the node, which cannot continue for this reason.
    fn fail(&self, reason: &str);
    /// A member of another cluster, with this one's name or not, takes this node for its peer.
    fn on_claim(&self, from: NodeId, has_same_name: bool);
    /// Whether a recovery has declared this data directory of a node lost.
    fn is_banned(&self, node: NodeId, store: u64) -> bool;
    /// A peer says so of this node's directory.
    fn on_ban(&self);
    /// Whether the node is shutting down, perhaps together with all others.
    fn is_ending(&self) -> bool;
    /// Serves a dedicated connection, on which a peer asks for a group's snapshot or changes.
    fn serve_stream(
        &self,
        first: (Kind, Bytes),
        connection: (ItemReader<ReadHalf>, WriteHalf),
    ) -> Boxed<'_, Result<(), FrameError>>;
    /// Handles another node's request.
    fn asked(
        &self,
        asked: PeerRequest,
    ) -> Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + '_>>;
}

struct Inner {
    identity: Identity,
    tls: Option<Tls>,
    queue_bytes_max: usize,
    /// Locked while the book is saved.
    book_file: Mutex<PathBuf>,
    book: Mutex<Book>,
    configured: BTreeMap<NodeId, String>,
    stores: Mutex<Stores>,
    witnesses: Mutex<Witnesses>,
    mesh: Mutex<Mesh>,
    links: RwLock<BTreeMap<NodeId, WantedLink>>,
    routes: Routes,
    /// Set when all tasks must stop.
    closed: watch::Sender<bool>,
    owner: Arc<dyn Owner>,
    runtime: runtime::Handle,
    /// The runtime of the links thread. The main one stalls while its tasks wait for an engine.
    links_runtime: runtime::Handle,
}

impl core::fmt::Debug for Inner {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Transport").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// The connections to all other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    inner: Arc<Inner>,
}

/// A weak reference to a [`Transport`].
#[derive(Debug)]
pub(crate) struct WeakTransport {
    inner: Weak<Inner>,
}

impl WeakTransport {
    pub(crate) fn upgrade(&self) -> Option<Transport> {
        Some(Transport { inner: self.inner.upgrade()? })
    }
}

/// The parts that a transport is built from.
pub(crate) struct Parts {
    pub(crate) identity: Identity,
    pub(crate) tls: Option<Tls>,
    pub(crate) queue_bytes_max: usize,
    pub(crate) book_file: PathBuf,
    pub(crate) book: Book,
    /// The addresses in the configuration, which the book overrides.
    pub(crate) configured: BTreeMap<NodeId, String>,
    pub(crate) stores: Stores,
    pub(crate) owner: Arc<dyn Owner>,
    pub(crate) links_runtime: runtime::Handle,
    /// Set when the transport is closed.
    pub(crate) closed: watch::Sender<bool>,
}

impl Transport {
    /// Creates the transport; connections are opened when there is something to send.
    pub(crate) fn new(parts: Parts, runtime: runtime::Handle) -> Self {
        let Parts {
            identity,
            tls,
            queue_bytes_max,
            book_file,
            book,
            configured,
            stores,
            owner,
            links_runtime,
            closed,
        } = parts;
        authorize_book(tls.as_ref(), &book, identity.node);
        Self {
            inner: Arc::new(Inner {
                identity,
                tls,
                queue_bytes_max,
                book_file: Mutex::new(book_file),
                book: Mutex::new(book),
                configured,
                stores: Mutex::new(stores),
                witnesses: Mutex::default(),
                mesh: Mutex::default(),
                links: RwLock::default(),
                routes: Routes::default(),
                closed,
                owner,
                runtime,
                links_runtime,
            }),
        }
    }

    pub(crate) fn identity(&self) -> Identity {
        self.inner.identity
    }

    pub(super) fn configured_address(&self, node: NodeId) -> Option<Arc<str>> {
        self.inner.configured.get(&node).map(|it| it.as_str().into())
    }

    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.inner.tls.as_ref()
    }

    pub(crate) fn owner(&self) -> &dyn Owner {
        &*self.inner.owner
    }

    pub(crate) fn routes(&self) -> &Routes {
        &self.inner.routes
    }

    pub(crate) fn queue_bytes_max(&self) -> usize {
        self.inner.queue_bytes_max
    }

    /// Runs a task until it is done or the transport is closed.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut closed = self.inner.closed.subscribe();
        let task = async move {
            tokio::select! {
                () = task => {}
                _ = closed.wait_for(|closed| *closed) => {}
            }
        };
        drop(self.inner.runtime.spawn(task));
    }

    /// Runs a task on the links thread, which ends when the transport is closed.
    pub(super) fn spawn_link(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.inner.links_runtime.spawn(self.supervise("a link", task)));
    }

    /// Returns once the transport is closed.
    pub(crate) async fn closed(&self) {
        // The sender lives as long as `self`.
        drop(self.inner.closed.subscribe().wait_for(|it| *it).await);
    }

    /// A reference that doesn't keep the transport alive.
    pub(crate) fn downgrade(&self) -> WeakTransport {
        WeakTransport { inner: Arc::downgrade(&self.inner) }
    }

    pub(crate) fn address(&self, node: NodeId) -> Option<Arc<str>> {
        self.inner.book.lock().address(node)
    }

    /// Sends Raft messages, or drops them.
    pub(crate) fn send(&self, to: NodeId, item: Bytes) {
        if let Some(link) = self.link(to) {
            link.outbox.push_raft(item);
        }
    }

    /// The same for messages that [may overtake](raft::Message::may_overtake) others.
    pub(crate) fn send_urgent(&self, to: NodeId, item: Bytes) {
        if let Some(link) = self.link(to) {
            link.push_urgent(item);
        }
    }

    /// The peers whose connections are loaded, and how long a message may be in flight to each.
    pub(crate) fn loaded(&self) -> BTreeMap<NodeId, Duration> {
        let links = self.inner.links.read();
        let times = links.iter().map(|(node, it)| Some((*node, it.link.outbox.transit_time()?)));
        times.flatten().collect()
    }

    /// Sends this node's heartbeat to the nodes that share a group with it, or drops it.
    pub(crate) fn send_heartbeat(&self, heartbeat: &NodeHeartbeat) {
        let mut item = ItemBuilder::new(Kind::NodeHeartbeat);
        item.body().put_slice(heartbeat.bytes());
        let item = item.finish();
        let peers = self.inner.mesh.lock().of_quiescing.clone();
        let links = self.inner.links.read();
        for wanted in peers.iter().filter_map(|peer| links.get(peer)) {
            wanted.link.push_urgent(item.clone());
        }
    }

    /// Forwards commands to another node.
    pub(crate) async fn forward(
        &self,
        to: NodeId,
        group: GroupId,
        batch: &Batch,
        given_up: impl Future<Output = ()>,
    ) -> Outcome {
        match self.link(to) {
            Some(link) => link.forward(group, batch, given_up).await,
            None => Err(ExecuteError::NoLeader { leader: Some(to) }),
        }
    }

    /// Whether any forwarded write waits for its outcome.
    pub(crate) fn has_forwards(&self) -> bool {
        let links = self.inner.links.read();
        links.values().any(|wanted| wanted.link.has_forwards())
    }

    pub(super) fn link(&self, to: NodeId) -> Option<Arc<Link>> {
        if let Some(wanted) = self.inner.links.read().get(&to) {
            return Some(wanted.take_for_use());
        }
        if to == self.inner.identity.node || to == NodeId::ZERO {
            return None;
        }
        let mut links = self.inner.links.write();
        let wanted = links.entry(to).or_insert_with(|| Link::start(self, to));
        Some(Arc::clone(&wanted.link))
    }

    /// Sets the cluster's members, and disconnects from all others. [`Self::set_neighbours`] must
    /// follow.
    pub(crate) fn set_members(&self, cluster: &Membership) {
        let members = cluster.members();
        self.inner.mesh.lock().set_members(self.inner.identity.node, cluster);
        self.forget_others(&members);
        let met: BTreeSet<_> = members.iter().filter(|node| self.knows_store(**node)).collect();
        // Reconnect to new members, so that they announce their store id again.
        self.inner.links.write().retain(|node, _| met.contains(node));
    }

    /// Sets the peers to stay connected to.
    pub(crate) fn set_neighbours(&self, neighbours: Neighbours) {
        self.inner.mesh.lock().set_neighbours(neighbours);
        for neighbour in self.neighbours() {
            // The map keeps the link; creating it starts the connection.
            drop(self.link(neighbour));
        }
    }

    pub(crate) fn is_neighbour(&self, node: NodeId) -> bool {
        self.inner.mesh.lock().liveness.neighbours().contains(&node)
    }

    fn neighbours(&self) -> BTreeSet<NodeId> {
        self.inner.mesh.lock().liveness.neighbours().clone()
    }

    pub(crate) fn linked(&self) -> BTreeSet<NodeId> {
        self.inner.links.read().keys().copied().collect()
    }

    /// Whether the cluster has standbys, which are not linked to every node.
    pub(crate) fn is_large(&self) -> bool {
        self.inner.mesh.lock().is_large
    }

    /// Forgets the data directories of all but these nodes, so that they may return with new ones.
    pub(crate) fn forget_others(&self, members: &BTreeSet<NodeId>) {
        let changed = self.inner.stores.lock().set_members(members);
        if changed {
            self.save_stores_later();
        }
    }

    /// The removal of all but these nodes is committed, so peers that missed it may be told.
    pub(crate) fn commit_members(&self, members: &BTreeSet<NodeId>) {
        let changed = self.inner.stores.lock().commit_members(members);
        if changed {
            self.save_stores_later();
        }
    }

    /// Refuses a member that has lost acknowledged entries, until it is replaced.
    pub(crate) fn fence(&self, node: NodeId) {
        let is_new = self.inner.stores.lock().fence(node);
        if is_new {
            tracing::error!("{}", describe_fence(node));
            self.save_stores_later();
            self.reconnect(node);
        }
    }

    /// Ends the connection to a member, so that its data directory is checked again.
    fn reconnect(&self, node: NodeId) {
        self.inner.links.write().remove(&node);
        // The map keeps the link; creating it starts the connection.
        drop(self.link(node));
    }

    /// The Raft thread must not block on the disk.
    fn save_stores_later(&self) {
        let transport = self.clone();
        self.spawn(async move { transport.save_stores() });
    }

    /// This node, the peers that it hears from, and the other members that a voter hears from.
    pub(crate) fn live_nodes(&self) -> BTreeSet<NodeId> {
        let mesh = self.inner.mesh.lock();
        let mut live = mesh.liveness.live(clock::now(), &mesh.members);
        live.insert(self.inner.identity.node);
        live
    }

    /// The connection to a peer has failed.
    pub(super) fn lost(&self, peer: NodeId) {
        self.inner.mesh.lock().liveness.lost(peer);
        self.owner().unreachable(peer);
    }

    /// Records the result of an attempt to connect to a peer.
    pub(super) fn contacted(&self, peer: NodeId, error: Option<&FrameError>) {
        let lost_data = format!("{} {LOST_DATA}", self.inner.identity.node);
        let Identity { node, store, .. } = self.inner.identity;
        if matches!(error, Some(FrameError::Refused(text)) if **text == describe_ban(node, store)) {
            self.owner().on_ban();
        }
        let contact = match error {
            None => Contact::Accepted,
            Some(FrameError::Refused(text)) if text.starts_with(&lost_data) => Contact::LostData,
            Some(_) => Contact::Failed,
        };
        self.inner.witnesses.lock().record(peer, contact);
    }

    /// A peer that knows this node by an earlier data directory, if that keeps it from voting.
    pub(crate) fn witness_of_lost_data(&self) -> Option<NodeId> {
        let witness = self.inner.witnesses.lock().of_lost_data();
        witness.filter(|_| self.owner().has_empty_log())
    }

    /// Passes Raft messages to the node, except those of elections that it must stay out of.
    pub(super) fn deliver(&self, mut received: Received) -> bool {
        self.owner().enrolment().filter(&mut received, || self.owner().has_empty_log());
        let mut messages = received.messages.iter();
        if messages.any(|(_, it)| is_of_election(it)) && self.owner().has_empty_log() {
            let peers = self.linked();
            if !(self.inner.witnesses.lock()).allow_elections(peers.into_iter()) {
                received.messages.retain(|(_, it)| !is_of_election(it));
            }
        }
        self.owner().receive(received)
    }

    /// Whether a member is refused because it came back without its data.
    pub(crate) fn has_lost_data(&self, node: NodeId) -> bool {
        self.inner.stores.lock().is_replaced(node)
    }

    /// The ids of this node's data directory and of those of the members that it has met.
    pub(crate) fn stores(&self) -> Vec<u64> {
        let mut stores = self.inner.stores.lock().all();
        stores.push(self.inner.identity.store);
        stores
    }

    pub(super) fn identities(&self) -> Identities<'_> {
        Identities { identity: self.identity(), owner: self.owner(), stores: &self.inner.stores }
    }

    fn save_stores(&self) {
        let saved = self.inner.stores.lock().save();
        if let Err(error) = saved {
            tracing::warn!("could not persist the peers' data directory ids: {error}");
        }
    }

    /// Whether a member's data directory id is recorded, after which it must not change.
    pub(crate) fn knows_store(&self, node: NodeId) -> bool {
        self.store_of(node).is_some()
    }

    /// That directory id.
    pub(crate) fn store_of(&self, node: NodeId) -> Option<u64> {
        self.inner.stores.lock().of(node)
    }

    /// The data directory with which a member has taken part, even if it is fenced now.
    pub(crate) fn directory_of(&self, node: NodeId) -> Option<u64> {
        self.inner.stores.lock().directory_of(node)
    }

    /// Ends all connections.
    pub(crate) fn close(&self) {
        self.inner.closed.send_replace(true);
        self.inner.links.write().clear();
    }

    /// Sets a node's address, and gossips it if it changed.
    pub(crate) fn learn(&self, node: NodeId, address: &str) {
        self.change_book(|book| book.set(node, address, clock::wall_ms()).then(|| vec![node]));
    }

    pub(super) fn merge_book(&self, other: &Book) {
        let own = self.inner.identity.node;
        self.change_book(|book| {
            let (address, changed) = (book.address(own), book.merge(other));
            // This node is the authority on its own address.
            if let Some(address) = address {
                book.set(own, &address, clock::wall_ms());
            }
            Some(changed).filter(|it| !it.is_empty())
        });
    }

    pub(crate) fn book(&self) -> Book {
        self.inner.book.lock().clone()
    }

    /// Saves and gossips the entries that `change` returns.
    fn change_book(&self, change: impl FnOnce(&mut Book) -> Option<Vec<NodeId>>) {
        let Some(changed) = change(&mut self.inner.book.lock()) else { return };
        let file = self.inner.book_file.lock();
        let book = self.book();
        authorize_book(self.tls(), &book, self.inner.identity.node);
        if let Err(error) = book.save(&file) {
            let file = file.display();
            tracing::warn!(
                "could not write {file}: {error}; addresses may be stale after a restart"
            );
        }
        self.announce(&book.only(&changed));
    }

    /// Sends addresses and the cluster's id to the linked peers, ahead of the next heartbeat.
    pub(crate) fn announce(&self, addresses: &Book) {
        let item = self.book_item(addresses, self.owner().clocks(), |_| {});
        for wanted in self.inner.links.read().values() {
            wanted.link.outbox.push_kept(item.clone());
        }
    }

    /// Closes the idle links, and sends the heartbeat on the others: this node's clock readings, its
    /// report section, the replacements that it has seen, a voter's roll call, and the passwords that
    /// it has verified. It is dropped rather than delayed.
    pub(crate) fn tell_clocks(&self, report: &[u8]) {
        let heartbeat = self.inner.mesh.lock().next_heartbeat(clock::now());
        let kept = self.neighbours();
        self.inner.links.write().retain(|node, it| kept.contains(node) || !it.has_expired());
        let book = if heartbeat.is_full { self.book() } else { Book::default() };
        let (clocks, stores) = (self.owner().clocks(), self.inner.stores.lock());
        let roll_call = heartbeat.silent.map(|silent| RollCall {
            silent,
            stores: stores.met().filter(|_| heartbeat.is_full).collect(),
        });
        let replacements = stores.replacements();
        drop(stores);
        let item = self.book_item(&book, clocks, |body| {
            put_report(body, report);
            put_replacements(body, &replacements);
            roll_call.iter().for_each(|it| it.put(body));
        });
        let news = Proofs::shared().news();
        let with_news = (!news.is_empty())
            .then(|| self.book_item(&book, clocks, |body| put_proofs(body, &news)));
        for (node, wanted) in self.inner.links.read().iter() {
            let news = with_news.as_ref().filter(|_| self.is_private(*node));
            wanted.link.push_urgent(news.unwrap_or(&item).clone());
        }
    }

    /// Whether traffic to a node is safe from eavesdropping.
    fn is_private(&self, node: NodeId) -> bool {
        let is_encrypted = self.tls().is_some_and(|tls| tls.demand() == Demand::Always);
        let is_here = |address: Arc<str>| {
            let parsed = address.parse::<SocketAddr>();
            parsed.is_ok_and(|it| it.ip().is_loopback()) || host_of(&address) == "localhost"
        };
        is_encrypted || self.address(node).is_some_and(is_here)
    }

    /// Merges a peer's address book, and handles the sections after it.
    pub(crate) fn take_book(&self, from: NodeId, body: &mut Bytes) -> Result<(), FrameError> {
        // Ends the connections that a member opened before it was fenced.
        if self.inner.stores.lock().is_fenced(from) {
            return Err(FrameError::Refused(describe_fence(from).into()));
        }
        let (book, clocks) = (Book::decode(body)?, take_clocks(body)?);
        let negotiated = self.owner().features().on_advertisement(from, take_levels(body)?);
        negotiated.map_err(|reason| FrameError::Refused(reason.into()))?;
        self.identities().on_cluster_id(from, take_cluster_id(body)?);
        self.inner.mesh.lock().liveness.heard(clock::now(), from);
        self.merge_book(&book);
        if let Some(clocks) = clocks {
            self.owner().on_clocks(from, clocks);
        }
        if let Some(section) = take_report(body)? {
            self.owner().on_report(from, section)?;
        }
        while let Some(replacement) = take_replacement(body)? {
            let is_new = self.inner.stores.lock().follow(replacement);
            if is_new {
                tracing::info!("{from} reports that {} was replaced or fenced", replacement.node);
                self.save_stores();
                self.reconnect(replacement.node);
            }
        }
        if let Some(RollCall { silent, stores }) = RollCall::take(body)? {
            self.inner.mesh.lock().liveness.reported(clock::now(), from, silent);
            let is_changed = self.inner.stores.lock().adopt(self.inner.identity.node, &stores);
            if is_changed {
                self.save_stores();
            }
        }
        Proofs::shared().learn(&take_proofs(body));
        Ok(())
    }

    /// Handles a peer's book or hello for the Raft thread or the links thread. Either may have to be
    /// saved, and those threads must not wait for the disk.
    pub(super) async fn off_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, FrameError> + Send + 'static,
    ) -> Result<T, FrameError> {
        let (transport, runtime) = (self.clone(), &self.inner.links_runtime);
        let done = runtime.spawn_blocking(move || work(&transport)).await;
        done.unwrap_or(Err(FrameError::Closed))
    }

    /// The queued bytes and dropped items of each peer.
    pub(crate) fn measure(&self) -> Vec<(NodeId, usize, u64)> {
        let links = self.inner.links.read();
        let measured = links.iter().map(|(node, wanted)| {
            let (bytes, dropped) = wanted.link.outbox.measure();
            (*node, bytes, dropped)
        });
        measured.collect()
    }

    fn book_item(
        &self,
        book: &Book,
        clocks: Option<ClockReport>,
        put_last_section: impl FnOnce(&mut BytesMut),
    ) -> Bytes {
        let mut item = ItemBuilder::new(Kind::Book);
        book.encode(item.body());
        put_clocks(item.body(), clocks);
        put_levels(item.body(), self.owner().features().advertisement());
        self.identities().put_cluster_id(item.body());
        put_last_section(item.body());
        item.finish()
    }
}
