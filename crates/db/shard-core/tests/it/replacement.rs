//! A group that loses a replica for lack of nodes gets it back when a node is available.

use std::collections::BTreeSet;

use shard_core::{Configuration, NodeZones};
use stdx::NodeId;

use super::controller::group;

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

/// Group 2 is on three nodes, and group 3 on one by choice.
fn cluster(members: &[u64]) -> Configuration {
    let first = Configuration::first(nodes(members));
    let two = first.join(group(2), nodes(&[1, 2, 3])).unwrap();
    two.join(group(3), nodes(&[1])).unwrap()
}

fn placed(configuration: &Configuration) -> Configuration {
    let nodes = &configuration.groups[&group(2)].nodes;
    configuration.placed(group(2), nodes).unwrap()
}

fn restored(configuration: &Configuration, ready: &[u64]) -> Option<Configuration> {
    let ready = BTreeSet::from_iter(nodes(ready));
    configuration.restore_replicas(&NodeZones::new(), &ready)
}

#[test]
fn the_replica_count_is_restored_on_the_same_or_another_node() {
    let (three, lost, node_zones) = (cluster(&[1, 2, 3]), NodeId::new(3), NodeZones::new());
    for reduced in [three.evacuate(lost, &node_zones), three.drain(lost, &node_zones, Some(2))] {
        let reduced = placed(&reduced.unwrap());
        assert_eq!(reduced.groups[&group(2)].nodes, nodes(&[1, 2]));
        assert_eq!(reduced.replicas_wanted(group(2)), 3);
        assert_eq!(restored(&reduced, &[1, 2, 3]), None, "node 3 is drained");
        let same = reduced.refill(lost).unwrap();
        let another = reduced.with_members(&nodes(&[1, 2, 4]));
        for (joined, all) in [(same, [1, 2, 3]), (another, [1, 2, 4])] {
            assert_eq!(restored(&joined, &[1, 2]), None, "it is not ready");
            let whole = restored(&joined, &all).unwrap();
            assert_eq!(whole.groups[&group(2)].nodes, nodes(&all));
            assert_eq!(whole.groups[&group(3)].nodes, nodes(&[1]));
            assert_eq!(whole.clone().without_replica_targets(), whole);
        }
    }
}

#[test]
fn a_spare_node_takes_over_at_once() {
    let moved = cluster(&[1, 2, 3, 4]).evacuate(NodeId::new(3), &NodeZones::new());
    assert_eq!(moved.unwrap().groups[&group(2)].nodes, nodes(&[1, 2, 4]));
}

#[test]
fn a_count_that_an_operator_chose_stays() {
    let (lost, node_zones) = (NodeId::new(3), NodeZones::new());
    let reduced = cluster(&[1, 2, 3]).evacuate(lost, &node_zones).unwrap();
    let chosen = [
        (cluster(&[1, 2, 3, 4]).drain(lost, &node_zones, Some(2)), 2),
        (reduced.spread_nodes(&node_zones, Some(2)), 2),
        (reduced.place(group(2), nodes(&[2])), 1),
    ];
    for (configuration, count) in chosen {
        assert_eq!(configuration.unwrap().replicas_wanted(group(2)), count);
    }
}

#[test]
fn a_group_keeps_its_replica_count_while_a_node_repairs_itself() {
    let lost = NodeId::new(3);
    let short = placed(&cluster(&[1, 2, 3, 4]).withdraw(group(2), lost).unwrap());
    assert_eq!(short.groups[&group(2)].nodes, nodes(&[1, 2]));
    assert_eq!(short.replicas_wanted(group(2)), 3);
    // The node returns, or does not.
    for all in [[1, 2, 3], [1, 2, 4]] {
        let whole = restored(&short, &all).unwrap();
        assert_eq!(whole.groups[&group(2)].nodes, nodes(&all));
    }
    // It restarted before it had seen its removal, and withdraws again.
    let again = restored(&short, &[1, 2, 3]).unwrap().withdraw(group(2), lost);
    assert_eq!(again.unwrap().replicas_wanted(group(2)), 3);
    let by_hand = short.place(group(2), nodes(&[1, 2, 4])).unwrap();
    assert_eq!(restored(&by_hand, &[1, 2, 3, 4]), None);
    let drained = short.drain(lost, &NodeZones::new(), None).unwrap();
    assert_eq!(restored(&drained, &[1, 2, 3]), None);
}
