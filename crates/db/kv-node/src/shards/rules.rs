//! Propagates the cluster's lease policy and zone settings from the home group (group 1) to the
//! other groups.

use raft::{Membership, MembershipChange, ZoneChange};
use shard_core::CONTROLLER;
use stdx::NodeId;

use super::ShardError;
use crate::error::describe;
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::shards::handle::NodeHandle;

/// Runs the next step. Returns whether there may be more.
pub(super) async fn adopt_rules(
    node: &NodeHandle,
    handle: &ReplicaHandle,
) -> Result<bool, ShardError> {
    let (group, home) = (handle.replica.group, &node.home);
    let members = |handle: &ReplicaHandle| handle.replica.published.snapshot().membership;
    let nodes = match group {
        HOME_GROUP => None,
        CONTROLLER => Some(members(home).voters.iter().copied().collect()),
        _ => node.shards.known().and_then(|known| {
            let wanted = known.configuration.groups.get(&group)?;
            Some(wanted.nodes.clone())
        }),
    };
    let Some(nodes) = nodes else {
        return Ok(false);
    };
    let next = || next_change(&members(home), &members(handle), &nodes);
    if next().is_none() {
        return Ok(false);
    }
    // Otherwise this node's own state may be the stale one.
    home.read_barrier().await?;
    if let Some(change) = next() {
        handle.change(change).await?;
    }
    Ok(true)
}

/// Runs the next step for a leader that has committed nothing yet. It never will if the group's rule
/// still demands a lost zone.
pub(super) async fn adopt_rules_to_serve(node: &NodeHandle, handle: &ReplicaHandle) {
    if let Err(error) = Box::pin(adopt_rules(node, handle)).await {
        tracing::debug!("{}: {}", handle.replica.group, describe(&error));
    }
}

/// The next change that aligns a group on these nodes with the cluster's settings.
fn next_change(
    cluster: &Membership,
    group: &Membership,
    nodes: &[NodeId],
) -> Option<MembershipChange> {
    let (theirs, ours) = (&cluster.zones, &group.zones);
    // A commit can't span more zones than the group is in, now or soon.
    let reach = theirs.span(group.voters.iter().copied()).min(theirs.span(nodes.iter().copied()));
    let commit = theirs.commit.min(u8::try_from(reach).unwrap_or(u8::MAX));
    let mut zones = theirs.homes.iter();
    let moved = zones.find(|(id, zone)| group.contains(**id) && ours.home(**id) != Some(zone));
    let change = match moved {
        // First, because nothing else may be able to commit.
        _ if commit.max(1) < ours.commit => ZoneChange::Commit(commit),
        _ if group.lease != cluster.lease => return Some(MembershipChange::Lease(cluster.lease)),
        Some((id, zone)) => ZoneChange::Home { id: *id, zone: zone.clone() },
        None if commit > ours.commit.max(1) => ZoneChange::Commit(commit),
        None if theirs.preferred != ours.preferred => ZoneChange::Prefer(theirs.preferred.clone()),
        None => return None,
    };
    Some(MembershipChange::Zones(change))
}

#[cfg(test)]
mod tests {
    use raft::LeasePolicy;

    use super::*;

    #[test]
    fn a_group_comes_to_the_rules_of_the_cluster_as_far_as_its_zones_allow() {
        let all = [1, 2, 3, 4].map(NodeId::new);
        let mut cluster = Membership::of_voters(all).with_lease(LeasePolicy::Off);
        let zones = ["a", "a", "b", "c"].map(|name| name.parse().unwrap());
        cluster.zones.preferred = zones[2..].to_vec();
        cluster.zones.homes = all.into_iter().zip(zones).collect();
        cluster.zones.commit = 3;
        let mut group = Membership::of_voters(all);
        for (nodes, commit) in [(&all[..], 3), (&all[..3], 2), (&all[..2], 0), (&all[1..], 3)] {
            while let Some(change) = next_change(&cluster, &group, nodes) {
                group = group.apply(&change).unwrap();
            }
            let mut expected = cluster.clone();
            expected.zones.commit = commit;
            assert_eq!(group, expected);
        }
    }
}
