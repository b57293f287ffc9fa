//! Watches for outages of this node, and ends the waits of the clients that they affect.

use core::time::Duration;

use push_core::{Awaited, Fault, Outage, OutageDetector};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::api::database::Database;
use crate::clock;
use crate::config::Config;
use crate::ids::HOME_GROUP;
use crate::node::handle::ReplicaHandle;
use crate::shards::state::with_data;

/// How long a fault is tolerated: longer than an election, also one with a split vote.
pub(super) fn grace(config: &Config) -> Duration {
    config.leader_wait.max(config.raft.election_timeout_max).saturating_mul(3) / 2
}

/// Publishes this node's outage. Never returns.
pub(crate) async fn run(home: ReplicaHandle) {
    let hub = &home.node().push;
    let mut detector = OutageDetector::new(grace(&home.node().config));
    loop {
        sleep(OutageDetector::PERIOD).await;
        let outage = detector.observe(clock::now(), faults(&home));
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
pub(super) fn is_behind(home: &ReplicaHandle) -> bool {
    let replicas = home.node().replicas.all().into_iter();
    replicas.filter_map(|it| home.of_group(it.group)).any(|it| it.is_left_behind())
}

/// Asks no other node, which would wake quiesced groups.
fn faults(home: &ReplicaHandle) -> Vec<Fault> {
    let has_leader = |it: &ReplicaHandle| it.replica.published.leadership().leader.is_some();
    let mut faults = Vec::from_iter(is_behind(home).then_some(Fault::Behind));
    if !has_leader(home) {
        faults.extend([Fault::Isolated, Fault::Leaderless(HOME_GROUP)]);
    }
    let Some(known) = home.node().shards.known() else {
        return faults;
    };
    let (live, mut needed) = (home.transport.live_nodes(), None);
    for (id, group) in known.configuration.groups.iter().filter(|(id, _)| **id != HOME_GROUP) {
        let nodes = if group.before.is_empty() { &group.nodes } else { &group.before };
        let has_quorum = || 2 * nodes.iter().filter(|it| live.contains(it)).count() > nodes.len();
        let serves = home.near(*id).map_or_else(has_quorum, |it| has_leader(&it));
        if !serves
            && !nodes.is_empty()
            && needed.get_or_insert_with(|| with_data(&known.configuration)).contains(id)
        {
            faults.push(Fault::Leaderless(*id));
        }
    }
    faults
}

/// This node's outages, as waiting clients see them.
#[derive(Clone, Copy, Debug)]
pub struct Outages<'a>(pub &'a Database);

impl Outages<'_> {
    /// Follows this node's outage.
    #[must_use]
    pub fn watch(self) -> watch::Receiver<Outage> {
        self.0.home.node().push.outage.subscribe()
    }

    /// Returns once a client that waits for this must leave the node.
    pub async fn until(self, awaited: Awaited) {
        // The sender lives as long as the database.
        drop(self.watch().wait_for(|it| it.ends(awaited)).await);
    }

    /// What a client that is blocked on this key waits for.
    #[must_use]
    pub fn awaited_at(self, key: &[u8]) -> Awaited {
        Awaited::Group(self.0.group_of(key).unwrap_or(HOME_GROUP))
    }
}
