//! The nodes that mirror the wait queues of a key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::hash_slot;
use push_core::View;
use shard_core::Known;
use stdx::{GroupId, NodeId};

use crate::ids::HOME_GROUP;

/// The members and the shard configuration, by which the bus routes.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) view: View,
    pub(super) shards: Option<Arc<Known>>,
}

impl Layout {
    /// The nodes that must know of a waiter: the replicas of its keys, and of the groups to which
    /// those are migrating.
    pub(super) fn mirrors(&self, keys: &[Bytes]) -> BTreeSet<NodeId> {
        if !self.view.is_large() {
            return self.view.members().clone();
        }
        let Some(known) = &self.shards else {
            return self.view.directories();
        };
        let (configuration, mut groups) = (&known.configuration, BTreeSet::new());
        for slot in keys.iter().map(|key| hash_slot(key)) {
            let migrations = configuration.handovers.iter().filter(|it| it.slots.contains(slot));
            groups.extend([configuration.holder(slot), configuration.wanted(slot)]);
            groups.extend(migrations.map(|it| it.to));
        }
        groups.into_iter().flat_map(|group| self.replicas(group)).collect()
    }

    /// The keys that a node does not mirror, grouped by the nodes that do.
    pub(super) fn remote_keys(
        &self,
        node: NodeId,
        keys: &[Bytes],
    ) -> BTreeMap<Vec<NodeId>, Vec<Bytes>> {
        let mut remote = BTreeMap::<_, Vec<_>>::new();
        for key in keys.iter().filter(|_| self.view.is_large()) {
            let group = self.shards.as_ref().map(|it| it.configuration.holder(hash_slot(key)));
            let replicas = self.replicas(group.unwrap_or(HOME_GROUP));
            if !replicas.contains(&node) {
                remote.entry(replicas).or_default().push(key.clone());
            }
        }
        remote
    }

    /// Every node has a replica of the home group, so only its voters count.
    fn replicas(&self, group: GroupId) -> Vec<NodeId> {
        let shards = self.shards.as_ref().filter(|_| group != HOME_GROUP);
        match shards.and_then(|it| it.configuration.groups.get(&group)) {
            Some(group) => group.hosts().filter(|it| self.view.members().contains(it)).collect(),
            None => self.view.directories().into_iter().collect(),
        }
    }
}
