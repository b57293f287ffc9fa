//! Moves a group's replicas to the nodes that the configuration names, while the group serves.
//!
//! The leader adds new nodes as learners, promotes them once they have caught up, and only then
//! removes old ones. If it must leave itself, it first transfers leadership, and the next leader
//! does the rest.
//!
//! The home group's leader detects new nodes, and assigns them their share in the configuration. In a
//! large cluster it also empties its own group.

use std::collections::BTreeSet;

use raft::MembershipChange;
use stdx::NodeId;
use tokio::task::spawn_blocking;

use super::ShardError;
use crate::clock;
use crate::error::{AdminError, ReadError};
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::shards::controller::Controller;
use crate::shards::handle::NodeHandle;
use crate::shards::migration_source::Migrations;

/// Runs the next step. Returns whether there may be more.
pub(super) async fn change_members(
    node: &NodeHandle,
    handle: &ReplicaHandle,
) -> Result<bool, ShardError> {
    let group = handle.replica.group;
    if group == HOME_GROUP {
        return welcome(node).await;
    }
    let known = node.shards.known();
    let wanted = known.as_ref().and_then(|known| known.configuration.groups.get(&group));
    let Some(wanted) = wanted.filter(|it| !it.before.is_empty()) else {
        return Ok(false);
    };
    let own = handle.node().identity.node;
    let members = handle.replica.published.snapshot().membership;
    let mut nodes = wanted.nodes.iter();
    let mut voters = wanted.nodes.iter();
    let others = members.members().into_iter();
    let others = others.filter(|node| !wanted.nodes.contains(node));
    // Dead nodes are removed first, so that a live majority remains.
    let live = handle.transport.live_nodes();
    let change = if let Some(new) = nodes.find(|node| !members.contains(**node)) {
        MembershipChange::AddLearner(*new)
    } else if let Some(caught_up) = voters.find(|node| !members.voters.contains(node)) {
        MembershipChange::Promote(*caught_up)
    } else if let Some(gone) = others.min_by_key(|it| (*it == own, live.contains(it), *it)) {
        if gone == own {
            // Transfer first: as a member this node learns the new leader, so its clients are not
            // disrupted. Every attempt at a dead node would block writes until it times out.
            let Some(next) = wanted.nodes.iter().find(|it| live.contains(it)) else {
                return Ok(false);
            };
            handle.transfer(Some(*next)).await?;
            return Ok(true);
        }
        MembershipChange::Remove(gone)
    } else {
        Migrations::new(node, handle).configure(|it| it.placed(group, &wanted.nodes)).await?;
        tracing::info!("{group} is on the nodes {:?}", wanted.nodes);
        return Ok(true);
    };
    match handle.change(change).await {
        Ok(()) => Ok(true),
        // The node has yet to catch up, or another change is in progress.
        Err(AdminError::Refused { reason }) => {
            tracing::debug!("{group}: {reason}");
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// Records membership changes, restores replica counts and fills new nodes. True if anything changed.
async fn welcome(node: &NodeHandle) -> Result<bool, ShardError> {
    let Some(known) = node.shards.known() else {
        return Ok(false);
    };
    let membership = node.home.replica.published.snapshot().membership;
    let members: Vec<_> = membership.members().into_iter().collect();
    let stored = &known.configuration;
    if let Some(next) = stored.vacate_home() {
        if Controller::new(node).write_shards(&known, &next, None).await? {
            tracing::info!(
                "{HOME_GROUP} gives its slots to the other groups: the cluster is large"
            );
        }
        return Ok(true);
    }
    if stored.newcomers.is_empty() && stored.members() == members && !stored.lacks_replicas() {
        return Ok(false);
    }
    let present = stored.clone().with_members(&members);
    // A learner is still catching up with the home group, or is not meant to host other groups.
    let mut ready = ready(node);
    let hosts = &membership.voters | &node.members.standbys();
    ready.retain(|node| hosts.contains(node) || !present.newcomers.contains(node));
    let controller = Controller::new(node);
    let zones = controller.node_zones();
    let placing = spawn_blocking(move || {
        let restored = present.restore_replicas(&zones, &ready);
        restored.or_else(|| present.fill(&zones, &ready)).unwrap_or(present)
    });
    let next = placing.await.map_err(|_| ReadError::ShuttingDown)?;
    if next == *stored || !controller.write_shards(&known, &next, None).await? {
        return Ok(false);
    }
    if next.number != stored.number {
        let moving = next.groups.values().filter(|it| !it.before.is_empty());
        let count = moving.count();
        tracing::info!("{count} groups get a replica on a new node");
    }
    Ok(true)
}

/// The nodes that could host a new replica now, as the home group's leader sees them.
pub(super) fn ready(node: &NodeHandle) -> BTreeSet<NodeId> {
    let progress = node.home.replica.published.snapshot().progress;
    let (now, silence) = (clock::now(), node.config().raft.election_timeout_max);
    // A new leader counts all followers as just heard, and a quiesced one hears none.
    let live = node.transport().live_nodes();
    let is_quiesced = node.home.replica.published.leadership().is_quiesced;
    let others = progress.iter().filter(|it| !it.unfit && live.contains(&it.id));
    let others = others.filter(|it| is_quiesced || now.since(it.last_heard) <= silence);
    let own = node.id();
    others.map(|it| it.id).chain([own]).collect()
}
