//! Under-replicated and unavailable groups.
//!
//! Each node judges from its own replicas and connections, so it can answer without any leader.

use std::collections::BTreeSet;

use group_core::voters::crowded_zone;
use kv_core::SLOT_COUNT;
use shard_core::CONTROLLER;
use stdx::{GroupId, NodeId};

use crate::api::monitor::Monitor;
use crate::ids::HOME_GROUP;
use crate::shards::state::with_data;

/// A group that has fewer live replicas than it should.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DegradedGroup {
    /// The group.
    pub group: GroupId,
    /// The number of slots that it serves.
    pub slots: usize,
    /// The number of voting replicas that it should have.
    pub replicas_wanted: usize,
    /// The number of voting replicas on nodes that this node hears from.
    pub replicas_live: usize,
    /// False if it has no leader and too few live replicas to elect one.
    pub is_available: bool,
}

/// The groups with data that need attention, as one node sees them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Health {
    /// In ascending order; empty if all groups are fully replicated.
    pub degraded: Vec<DegradedGroup>,
}

impl Health {
    /// The number of groups that serve with fewer replicas than they should have.
    #[must_use]
    pub fn groups_under_replicated(&self) -> usize {
        self.degraded.len() - self.groups_unavailable()
    }

    /// The number of groups that cannot serve.
    #[must_use]
    pub fn groups_unavailable(&self) -> usize {
        self.unavailable().count()
    }

    /// The number of slots in those groups.
    #[must_use]
    pub fn slots_unavailable(&self) -> usize {
        self.unavailable().map(|group| group.slots).sum()
    }

    fn unavailable(&self) -> impl Iterator<Item = &DegradedGroup> {
        self.degraded.iter().filter(|group| !group.is_available)
    }
}

impl Monitor {
    /// The groups that are under-replicated or unavailable. Asks no other node.
    #[must_use]
    pub fn health(&self) -> Health {
        let live = self.node.transport().live_nodes();
        let Some(known) = self.node.shards.known() else {
            let node = self.assess(HOME_GROUP, SLOT_COUNT.into(), None, &live);
            let degraded = node.into_iter().collect();
            return Health { degraded };
        };
        let configuration = &known.configuration;
        let held = configuration.held_ranges();
        let degraded = with_data(configuration).into_iter().filter_map(|id| {
            let slots = held.get(&id).into_iter().flatten();
            let slots = slots.map(|(first, last)| usize::from(last - first) + 1).sum();
            // The home group's replicas are the cluster's voters, which have no placement.
            let group = configuration.groups.get(&id).filter(|_| id != HOME_GROUP);
            let placement = group.map(|group| {
                let is_moving = !group.before.is_empty();
                let nodes = if is_moving { &group.before } else { &group.nodes };
                (&nodes[..], configuration.replicas_wanted(id))
            });
            self.assess(id, slots, placement, &live)
        });
        Health { degraded: degraded.collect() }
    }

    /// Names this node's broken links, for `kontiki status`.
    pub(crate) fn link_trouble(&self) -> Option<Box<str>> {
        let own = self.node_id().get();
        let links = self.node.transport().routes().relayed().into_iter().map(|(peer, relay)| {
            let (peer, relay) = (peer.get(), relay.get());
            format!("the link from node {own} to node {peer} is down, and node {relay} relays")
        });
        let text = links.collect::<Vec<_>>().join("; ");
        (!text.is_empty()).then(|| format!("{text}: check the network between them").into())
    }

    /// Says if the cluster would not survive the loss of one zone until its voters have moved.
    pub(crate) fn voter_trouble(&self) -> Option<Box<str>> {
        let standbys =
            self.is_leading().then(|| self.node.members.standbys()).filter(|it| !it.is_empty())?;
        [HOME_GROUP, CONTROLLER].into_iter().find_map(|group| {
            let snapshot = self.node.shared().replicas.get(group)?.published.snapshot();
            let zone = crowded_zone(&snapshot.membership, &standbys)?;
            let text = format!(
                "a majority of the voters needs zone {zone}: do not stop it until standbys of other \
                 zones vote"
            );
            Some(text.into())
        })
    }

    /// `placement` is the group's nodes and replica count in the configuration. A local replica
    /// knows the voters better.
    fn assess(
        &self,
        group: GroupId,
        slots: usize,
        placement: Option<(&[NodeId], usize)>,
        live: &BTreeSet<NodeId>,
    ) -> Option<DegradedGroup> {
        let (mut voters, mut has_leader) = (BTreeSet::new(), false);
        if let Some(replica) = self.node.shared().replicas.get(group) {
            voters.clone_from(&replica.published.snapshot().membership.voters);
            has_leader = replica.published.leadership().leader.is_some();
        }
        if let Some((nodes, _)) = placement.filter(|_| voters.is_empty()) {
            voters.extend(nodes);
        }
        let replicas_wanted = placement.map_or(voters.len(), |(_, wanted)| wanted);
        let replicas_live = voters.intersection(live).count();
        let is_available = has_leader || replicas_live > voters.len() / 2;
        (!is_available || replicas_live < replicas_wanted).then_some(DegradedGroup {
            group,
            slots,
            replicas_wanted,
            replicas_live,
            is_available,
        })
    }
}
