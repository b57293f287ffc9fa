//! Watches for outages of this node, and ends the waits of the clients that they affect.

use core::time::Duration;

use push_core::{Awaited, Fault, OutageDetector};
use tokio::time::sleep;

use crate::clock;
use crate::config::Config;
use crate::ids::HOME_GROUP;
use crate::push::handle::Bus;
use crate::replica::handle::ReplicaHandle;
use crate::shards::handle::NodeHandle;
use crate::shards::state::with_data;

/// How long a fault is tolerated: longer than an election, also one with a split vote.
pub(crate) fn grace(config: &Config) -> Duration {
    config.leader_wait.max(config.raft.election_timeout_max).saturating_mul(3) / 2
}

/// Publishes this node's outage. Never returns.
pub(crate) async fn run(bus: Bus) {
    let hub = &bus.hub;
    let mut detector = OutageDetector::new(grace(bus.node.config()));
    loop {
        sleep(OutageDetector::PERIOD).await;
        let outage = detector.observe(clock::now(), faults(&bus.node));
        // At every check, because clients reconnect.
        if outage.ends(Awaited::Cluster) {
            // First, because a subscriber may receive the invalidations of another client.
            hub.broker.close_caches();
            hub.broker.close_subscribers(|_, _, _| true);
        } else if outage.ends(Awaited::Changes) {
            hub.close_event_subscribers();
        }
        let is_isolated = outage.ends(Awaited::Cluster);
        if is_isolated && !hub.outage.borrow().ends(Awaited::Cluster) {
            tracing::warn!("no leader: disconnecting subscribed, tracking and blocked clients");
        }
        hub.outage.send_if_modified(|it| core::mem::replace(it, outage) != *it);
    }
}

/// Whether some replica applies nothing, because the node cannot write its log.
pub(super) fn is_behind(node: &NodeHandle) -> bool {
    let replicas = node.shared().replicas.all().into_iter();
    replicas.filter_map(|it| node.of_group(it.group)).any(|it| it.is_left_behind())
}

/// Asks no other node, which would wake quiesced groups.
fn faults(node: &NodeHandle) -> Vec<Fault> {
    let has_leader = |it: &ReplicaHandle| it.replica.published.leadership().leader.is_some();
    let mut faults = Vec::from_iter(is_behind(node).then_some(Fault::Behind));
    if !has_leader(&node.home) {
        faults.extend([Fault::Isolated, Fault::Leaderless(HOME_GROUP)]);
    }
    let Some(known) = node.shards.known() else {
        return faults;
    };
    let (live, mut needed) = (node.transport().live_nodes(), None);
    for (id, group) in known.configuration.groups.iter().filter(|(id, _)| **id != HOME_GROUP) {
        let nodes = if group.before.is_empty() { &group.nodes } else { &group.before };
        let has_quorum = || 2 * nodes.iter().filter(|it| live.contains(it)).count() > nodes.len();
        let serves = node.near(*id).map_or_else(has_quorum, |it| has_leader(&it));
        if !serves
            && !nodes.is_empty()
            && needed.get_or_insert_with(|| with_data(&known.configuration)).contains(id)
        {
            faults.push(Fault::Leaderless(*id));
        }
    }
    faults
}
