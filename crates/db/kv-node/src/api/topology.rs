//! The addresses and slots of the nodes, as Redis clients are shown them.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;
use kv_core::SlotSet;
use shard_core::{Configuration, NodeZones, Progress};
use stdx::{GroupId, NodeId};
use tokio::time::timeout;

use crate::api::monitor::Monitor;
use crate::ids::HOME_GROUP;
use crate::shards::controller::Controller;
use crate::shards::progress::Departure;
use crate::shards::topology::{PREFIX, Place, Topology, client_host, mapped_place, name_of};

/// The longest wait for the first probes after a start.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

impl Monitor {
    /// The members of the controller, group 0.
    #[must_use]
    pub fn controller_nodes(&self) -> Vec<NodeId> {
        Controller::new(&self.node).controller_nodes()
    }

    /// The slots that each group gives up for this configuration, as far as this node knows. Groups
    /// that give up none are omitted.
    #[must_use]
    pub fn departures(&self, configuration: &Configuration) -> BTreeMap<GroupId, Departure> {
        self.node.departures(configuration)
    }

    /// The total progress of all groups for the configuration with this number, if it is still
    /// known.
    #[must_use]
    pub fn moved_for(&self, number: u64) -> Option<Progress> {
        self.node.moved_for(number)
    }

    /// The zone of each node.
    #[must_use]
    pub fn homes(&self) -> NodeZones {
        Controller::new(&self.node).node_zones()
    }

    /// The host that cluster clients should dial to reach a listener of this node at `local`.
    #[must_use]
    pub fn client_host(&self, local: IpAddr) -> String {
        client_host(&self.node, local)
    }

    /// The RESP address of this node or a peer, if it is known.
    #[must_use]
    pub fn resp_place(&self, node: NodeId) -> Option<Place> {
        let routes = self.node.transport().routes();
        match node == self.node_id() {
            true => Place::parse(node, routes.resp_address.get()?),
            false => self.probed_place(node).or_else(|| self.recorded_place(node)),
        }
    }

    /// Only a neighbour is probed all the time.
    fn probed_place(&self, node: NodeId) -> Option<Place> {
        let address = self.node.transport().routes().resp_addresses.lock().get(&node).cloned()?;
        let is_current =
            !self.node.transport().is_large() || self.node.transport().is_neighbour(node);
        Place::parse(node, &address).filter(|_| is_current)
    }

    fn recorded_place(&self, node: NodeId) -> Option<Place> {
        let (name, records) = (Bytes::from(name_of(node)), self.node.home.replica.system_records());
        Place::read((&name, records.get(&name).filter(|_| self.node.transport().is_large())?))
    }

    /// The port of a peer's listener for Sentinel clients, if it has one.
    #[must_use]
    pub fn sentinel_port(&self, peer: NodeId) -> Option<u16> {
        *self.node.transport().routes().sentinel_ports.lock().get(&peer)?
    }

    /// This node's RESP address, if it is behind a port mapping.
    #[must_use]
    pub fn mapped_resp_place(&self) -> Option<Place> {
        mapped_place(&self.node)
    }

    /// The other members whose RESP addresses are known.
    #[must_use]
    pub fn resp_peers(&self) -> Vec<Place> {
        let mut members = self.node.home.replica.published.snapshot().membership.members();
        members.remove(&self.node_id());
        members.into_iter().filter_map(|node| self.resp_place(node)).collect()
    }

    /// Waits a moment until every neighbour has been asked for its RESP address. A cluster client
    /// that is shown only this node forgets its other addresses, and then cannot fail over.
    pub async fn until_peers_are_known(&self) {
        let mut peers = self.node.home.replica.published.snapshot().membership.members();
        let transport = self.node.transport();
        peers.retain(|it| {
            *it != self.node_id() && (!transport.is_large() || transport.is_neighbour(*it))
        });
        let mut probed = self.node.transport().routes().probed.subscribe();
        let _known_or_late =
            timeout(PROBE_WAIT_MAX, probed.wait_for(|it| it.is_superset(&peers))).await;
    }

    /// The cluster layout; `None` while one group has all slots.
    pub fn topology(&self) -> Option<Topology> {
        if !self.node.is_sharded() {
            return None;
        }
        let known = self.node.shards.known()?;
        let configuration = &known.configuration;
        let node = self.node.of_group(HOME_GROUP)?;
        let system = node.replica.system_records();
        let places: Vec<_> = system.list(PREFIX).filter_map(Place::read).collect();
        let listeners: BTreeSet<_> = places.iter().map(|place| place.node).collect();
        let has_listener = |node: &NodeId| listeners.contains(node);
        let mut groups = BTreeMap::new();
        let mut runs = Vec::new();
        for (id, held) in &configuration.held_ranges() {
            let Some(group) = configuration.groups.get(id) else {
                continue;
            };
            let leader = self.node.leader_of(*id);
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
        if !self.node.is_sharded() {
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
        if !self.node.is_sharded() {
            return None;
        }
        let known = self.node.shards.known()?;
        let configuration = &known.configuration;
        let holder = configuration.holder(slot);
        // Nodes learn of a finished migration at different times. Until all have, they would
        // redirect clients back and forth, and go-redis gives up after three redirects
        // (`MaxRedirects`).
        let mut handovers = configuration.handovers.iter();
        if configuration.wanted(slot) != holder || handovers.any(|it| it.slots.contains(slot)) {
            return None;
        }
        let leader = self.node.leader_of(holder)?;
        if leader == self.node.id() {
            return None;
        }
        let node = self.node.of_group(HOME_GROUP)?;
        let name = Bytes::from(name_of(leader));
        Place::read((&name, node.replica.system_records().get(&name)?))
    }
}
