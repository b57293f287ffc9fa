//! Compares the replicas of a group, and reports the verdicts as metrics.

use std::collections::BTreeMap;

use exposition::Exposition;
use shard_core::CONTROLLER;
use stdx::{GroupId, NodeId};

use crate::api::admin::Admin;
use crate::api::monitor::Monitor;
use crate::ids::HOME_GROUP;
use crate::shards::ShardError;
use crate::verify::{Comparison, verify};

impl Admin {
    /// The nodes of every group.
    ///
    /// # Errors
    ///
    /// When the slot configuration cannot be read.
    pub async fn replica_nodes(&self) -> Result<BTreeMap<GroupId, Vec<NodeId>>, ShardError> {
        let placed = self.shards(None).await?.groups.into_iter();
        let mut groups: BTreeMap<_, _> = placed.map(|(id, group)| (id, group.nodes)).collect();
        // These two follow the cluster's membership.
        for local in [CONTROLLER, HOME_GROUP].iter().filter_map(|id| self.node.of_group(*id)) {
            let members = local.replica.published.snapshot().membership.members();
            groups.insert(local.replica.group, Vec::from_iter(members));
        }
        groups.retain(|_, nodes| !nodes.is_empty());
        Ok(groups)
    }

    /// Compares the replicas that these nodes have of a group.
    pub async fn verify(&self, group: GroupId, nodes: &[NodeId]) -> Comparison {
        verify(&self.node, group, nodes).await
    }
}

impl Monitor {
    /// Appends the last verdict on each local replica.
    pub fn collect_verdicts(&self, text: &mut Exposition) {
        let replicas = self.node.shared().replicas.all();
        let verdicts = Vec::from_iter(replicas.iter().filter_map(|it| {
            Some((format!("group=\"{}\"", it.group.get()), (*it.verification.verdict.lock())?))
        }));
        let name = "kontiki_replica_diverged";
        text.head(name, "gauge", "1 if the last verification found that this replica differs.");
        verdicts.iter().for_each(|(group, it)| text.sample(name, group, u8::from(it.has_diverged)));
        let name = "kontiki_replica_verified_timestamp_seconds";
        text.head(name, "gauge", "The last verification of this replica, as Unix time.");
        verdicts.iter().for_each(|(group, it)| text.sample(name, group, it.at_seconds));
    }
}
