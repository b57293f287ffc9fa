//! The cluster layout shown to clients, as in `CLUSTER SLOTS`.
//!
//! Nodes learn each other's RESP addresses from their probes. Once there are several groups or
//! standbys, each node also records its own in the log.

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;
use kv_core::{Batch, Command, SlotSet, SystemChange, SystemRecord};
use listen::host_of;
use shard_core::NodeZones;
use stdx::{GroupId, NodeId};
use tokio::time::timeout;

use super::ShardError;
use crate::api::monitor::Monitor;
use crate::ids::HOME_GROUP;
use crate::node::handle::ReplicaHandle;
use crate::shards::backoff::PERIOD;
use crate::shards::client::GroupClient;
use crate::shards::controller::Controller;

/// The name prefix of these records; the node's number follows.
const PREFIX: &[u8] = b"doors/resp/";

/// The longest wait for the first probes after a start.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A node's address for Redis clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Place {
    /// The node.
    pub node: NodeId,
    /// Its host name or IP address.
    pub host: String,
    /// Its RESP port.
    pub port: u16,
}

impl Place {
    fn read((name, record): (&Bytes, &SystemRecord)) -> Option<Self> {
        let node = core::str::from_utf8(name.strip_prefix(PREFIX)?).ok()?;
        Self::parse(NodeId::new(node.parse().ok()?), core::str::from_utf8(&record.value).ok()?)
    }

    fn parse(node: NodeId, address: &str) -> Option<Self> {
        let (_, port) = address.rsplit_once(':')?;
        Some(Self {
            node,
            // Redis clients expect IPv6 addresses without brackets.
            host: host_of(address).to_owned(),
            port: port.parse().ok()?,
        })
    }
}

/// The slots and nodes of each group.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The number of the configuration.
    pub number: u64,
    /// All nodes whose RESP address is known.
    pub places: Vec<Place>,
    /// Each group's nodes with a known RESP address, its leader first.
    pub groups: BTreeMap<GroupId, Vec<NodeId>>,
    /// Slot ranges and their owners.
    pub runs: Vec<(u16, u16, GroupId)>,
}

impl Topology {
    /// A node's RESP address, if it is known.
    #[must_use]
    pub fn place(&self, node: NodeId) -> Option<&Place> {
        self.places.iter().find(|place| place.node == node)
    }

    /// The slot ranges of a group.
    pub fn runs_of(&self, group: GroupId) -> impl Iterator<Item = (u16, u16)> {
        let runs = self.runs.iter();
        runs.filter(move |(.., of)| *of == group).map(|(first, last, _)| (*first, *last))
    }

    /// The groups that a node leads.
    pub fn led_by(&self, node: NodeId) -> impl Iterator<Item = GroupId> {
        let led = move |nodes: &Vec<NodeId>| nodes.first() == Some(&node);
        let groups = self.groups.iter();
        groups.filter(move |(_, it)| led(it)).map(|(id, _)| *id)
    }
}

/// The host that cluster clients should dial to reach a listener of this node at `local`. With
/// TLS, that is one which the certificate is valid for.
pub(crate) fn client_host(home: &ReplicaHandle, local: IpAddr) -> String {
    let advertised = home.transport.address(home.node().identity.node);
    let advertised = advertised.as_deref().map(host_of);
    let ip = local.to_canonical().to_string();
    // A wildcard listener is reached at the same host as other nodes use.
    let host = advertised.filter(|_| local.is_unspecified()).unwrap_or(&ip);
    let tls = home.node().config.tls.as_ref();
    let certified = tls.and_then(|tls| tls.certified_host(&[host, advertised.unwrap_or(host)]));
    certified.unwrap_or_else(|| host.to_owned())
}

/// Keeps this node's RESP address recorded while the cluster has several groups, or standbys.
pub(super) async fn keep_resp_address(home: ReplicaHandle) {
    let mut news = home.node().shards.watch();
    loop {
        let is_needed = home.is_sharded() || home.transport.is_large();
        if is_needed && let Err(error) = declare_resp_address(&home).await {
            tracing::debug!("cannot record this node's RESP address: {error}");
        }
        // The listener may start later, and a failed write must be repeated.
        drop(timeout(PERIOD, news.changed()).await);
    }
}

/// Records this node's RESP address, unless it is recorded already.
async fn declare_resp_address(home: &ReplicaHandle) -> Result<(), ShardError> {
    let own = home.node().identity.node;
    let Some(listener) = home.node().resp_address.get() else {
        return Ok(());
    };
    let (host, port) = match (Monitor { home: home.clone() }).mapped_resp_place() {
        Some(mapped) => (mapped.host, mapped.port),
        None => (client_host(home, listener.ip()), listener.port()),
    };
    let (name, address) = (name_of(own), format!("{host}:{port}"));
    let known = home.replica.system_records().get(&name).cloned();
    if known.is_some_and(|known| known.value == address.as_bytes()) {
        return Ok(());
    }
    let mut batch = Batch::new();
    batch.push(&Command::System(Box::new(SystemChange {
        expected: Vec::new(),
        writes: vec![(&name, Some(address.as_bytes()))],
    })));
    GroupClient::new(home).ask(HOME_GROUP, batch).await?;
    Ok(())
}

/// The name of a node's record.
fn name_of(node: NodeId) -> Vec<u8> {
    [PREFIX, node.get().to_string().as_bytes()].concat()
}

impl Monitor {
    /// The members of the controller, group 0.
    #[must_use]
    pub fn controller_nodes(&self) -> Vec<NodeId> {
        Controller::new(&self.home).controller_nodes()
    }

    /// The zone of each node.
    #[must_use]
    pub fn homes(&self) -> NodeZones {
        Controller::new(&self.home).node_zones()
    }

    /// The host that cluster clients should dial to reach a listener of this node at `local`.
    #[must_use]
    pub fn client_host(&self, local: IpAddr) -> String {
        client_host(&self.home, local)
    }

    /// The RESP address of this node or a peer, if it is known.
    #[must_use]
    pub fn resp_place(&self, node: NodeId) -> Option<Place> {
        let routes = self.home.transport.routes();
        match node == self.node_id() {
            true => Place::parse(node, routes.resp_address.get()?),
            false => self.probed_place(node).or_else(|| self.recorded_place(node)),
        }
    }

    /// Only a neighbour is probed all the time.
    fn probed_place(&self, node: NodeId) -> Option<Place> {
        let address = self.home.transport.routes().resp_addresses.lock().get(&node).cloned()?;
        let is_current = !self.home.transport.is_large() || self.home.transport.is_neighbour(node);
        Place::parse(node, &address).filter(|_| is_current)
    }

    fn recorded_place(&self, node: NodeId) -> Option<Place> {
        let (name, records) = (Bytes::from(name_of(node)), self.home.replica.system_records());
        Place::read((&name, records.get(&name).filter(|_| self.home.transport.is_large())?))
    }

    /// The port of a peer's listener for Sentinel clients, if it has one.
    #[must_use]
    pub fn sentinel_port(&self, peer: NodeId) -> Option<u16> {
        *self.home.transport.routes().sentinel_ports.lock().get(&peer)?
    }

    /// This node's RESP address, if it is behind a port mapping.
    #[must_use]
    pub fn mapped_resp_place(&self) -> Option<Place> {
        let is_mapped = self.home.transport.routes().is_resp_mapped.load(Ordering::Relaxed);
        is_mapped.then(|| self.resp_place(self.node_id()))?
    }

    /// The other members whose RESP addresses are known.
    #[must_use]
    pub fn resp_peers(&self) -> Vec<Place> {
        let mut members = self.home.replica.published.snapshot().membership.members();
        members.remove(&self.node_id());
        members.into_iter().filter_map(|node| self.resp_place(node)).collect()
    }

    /// Waits a moment until every neighbour has been asked for its RESP address. A cluster client
    /// that is shown only this node forgets its other addresses, and then cannot fail over.
    pub async fn until_peers_are_known(&self) {
        let mut peers = self.home.replica.published.snapshot().membership.members();
        let transport = &self.home.transport;
        peers.retain(|it| {
            *it != self.node_id() && (!transport.is_large() || transport.is_neighbour(*it))
        });
        let mut probed = self.home.transport.routes().probed.subscribe();
        let _known_or_late =
            timeout(PROBE_WAIT_MAX, probed.wait_for(|it| it.is_superset(&peers))).await;
    }

    /// The cluster layout; `None` while one group has all slots.
    pub fn topology(&self) -> Option<Topology> {
        if !self.home.is_sharded() {
            return None;
        }
        let known = self.home.node().shards.known()?;
        let configuration = &known.configuration;
        let home = self.home.of_group(HOME_GROUP)?;
        let system = home.replica.system_records();
        let places: Vec<_> = system.list(PREFIX).filter_map(Place::read).collect();
        let listeners: BTreeSet<_> = places.iter().map(|place| place.node).collect();
        let has_listener = |node: &NodeId| listeners.contains(node);
        let mut groups = BTreeMap::new();
        let mut runs = Vec::new();
        for (id, held) in &configuration.held_ranges() {
            let Some(group) = configuration.groups.get(id) else {
                continue;
            };
            let leader = self.home.node().leader_of(*id);
            let mut nodes: Vec<_> = group.hosts().filter(has_listener).collect();
            nodes.sort_by_key(|node| (Some(*node) != leader, *node));
            groups.insert(*id, nodes);
            runs.extend(held.iter().map(|&(first, last)| (first, last, *id)));
        }
        runs.sort_unstable();
        Some(Topology { number: configuration.number, places, groups, runs })
    }

    /// The slots that `KEYS` and `DBSIZE` cover at this node when clients ask every primary: those
    /// that it leads, and those of groups without a leader that it is shown as the primary of.
    /// Every node of an unsharded cluster covers all slots.
    #[must_use]
    pub fn listed_slots(&self) -> SlotSet {
        if !self.home.is_sharded() {
            return SlotSet::all();
        }
        let mut slots = self.led_slots();
        if let Some(topology) = self.topology() {
            let runs = topology.led_by(self.node_id());
            let runs = runs.flat_map(|group| topology.runs_of(group));
            slots.add(&runs.flat_map(|(first, last)| first..=last).collect());
        }
        slots
    }

    /// The leader of a slot's group, if it is another node with a known RESP address and the slot
    /// is not migrating.
    #[must_use]
    pub fn leader_elsewhere(&self, slot: u16) -> Option<Place> {
        if !self.home.is_sharded() {
            return None;
        }
        let known = self.home.node().shards.known()?;
        let configuration = &known.configuration;
        let holder = configuration.holder(slot);
        // Nodes learn of a finished migration at different times. Until all have, they would
        // redirect clients back and forth, and go-redis gives up after three redirects
        // (`MaxRedirects`).
        let mut handovers = configuration.handovers.iter();
        if configuration.wanted(slot) != holder || handovers.any(|it| it.slots.contains(slot)) {
            return None;
        }
        let leader = self.home.node().leader_of(holder)?;
        if leader == self.home.node().identity.node {
            return None;
        }
        let home = self.home.of_group(HOME_GROUP)?;
        let name = Bytes::from(name_of(leader));
        Place::read((&name, home.replica.system_records().get(&name)?))
    }
}
