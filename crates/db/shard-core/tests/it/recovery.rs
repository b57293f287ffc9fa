//! Which groups a recovery abandons, and what the configuration allows meanwhile.

use std::collections::BTreeSet;

use bytes::BytesMut;
use kv_core::SlotSet;
use shard_core::{ChangeError, Configuration, LogEnd, ReplicaReport, ReplicaReports};
use stdx::{LogIndex, NodeId, Term};

use super::controller::group;

fn nodes<C: FromIterator<NodeId>>(ids: &[u64]) -> C {
    ids.iter().copied().map(NodeId::new).collect()
}

const fn end(term: u64, index: u64) -> LogEnd {
    LogEnd { term: Term::new(term), index: LogIndex::new(index) }
}

/// Seven nodes. Group 2 is on five of them and group 3 on three, and both own slots.
fn cluster() -> Configuration {
    let first = Configuration::first(nodes(&[1, 2, 3, 4, 5, 6, 7]));
    let two = first.join(group(2), nodes(&[1, 2, 3, 4, 5])).unwrap();
    let mut all = two.join(group(3), nodes(&[3, 6, 7])).unwrap();
    while let Some((begun, migration)) = all.begin_handover(group(1), usize::MAX) {
        all = begun.end_handover(migration.id).unwrap();
    }
    all
}

/// The answers of these nodes, whose logs end at their ids.
fn reports(configuration: &Configuration, answering: &[u64]) -> ReplicaReports {
    let replicas = |node: NodeId| {
        let groups = configuration.groups.iter().filter(|(_, it)| it.nodes.contains(&node));
        let reports = groups.map(|(id, group)| {
            let report = ReplicaReport {
                end: end(1, node.get()),
                quorums: vec![group.nodes.iter().copied().collect()],
                may_vote: true,
                slots: configuration.held_by(*id),
                ..ReplicaReport::default()
            };
            (*id, report)
        });
        reports.collect()
    };
    nodes::<Vec<_>>(answering).into_iter().map(|node| (node, replicas(node))).collect()
}

fn abandon(configuration: &Configuration, groups: &[u64], lost: &[u64]) -> Configuration {
    let (groups, lost) = (Vec::from_iter(groups.iter().copied().map(group)), nodes(lost));
    let directories = BTreeSet::iter(&lost).map(|node: &NodeId| (*node, 0xd)).collect();
    let next = configuration.abandon(&groups, &lost, &directories, NodeId::new(7)).unwrap();
    next.check_invariants();
    next
}

#[test]
fn only_a_group_that_cannot_elect_a_leader_is_lost() {
    let (cluster, lost) = (cluster(), nodes(&[1, 2, 3]));
    assert_eq!(cluster.peers_of(&lost), nodes(&[4, 5, 6, 7]));
    let mut reports = reports(&cluster, &[4, 5, 6, 7]);
    let lost_groups = |reports: &ReplicaReports| {
        let losses = cluster.losses(&lost, reports).unwrap().into_iter();
        Vec::from_iter(losses.map(|it| (it.group.get(), it.best.unwrap().0.get())))
    };
    assert_eq!(lost_groups(&reports), [(2, 5)]);

    // The log knows the voters better than the configuration does.
    let five = reports.get_mut(&NodeId::new(5)).unwrap().get_mut(&group(2)).unwrap();
    five.quorums = vec![nodes(&[3, 4, 5])];
    let six = reports.get_mut(&NodeId::new(6)).unwrap().get_mut(&group(3)).unwrap();
    six.may_vote = false;
    assert_eq!(lost_groups(&reports), [(3, 7)]);
}

#[test]
fn a_silent_survivor_or_an_unknown_node_is_refused() {
    let cluster = cluster();
    let refusal = |lost: &[u64], answering: &[u64]| {
        cluster.losses(&nodes(lost), &reports(&cluster, answering)).err()
    };
    let silent = ChangeError::Silent { node: NodeId::new(5), group: group(2) };
    assert_eq!(refusal(&[1, 2], &[3, 4]), Some(silent));
    assert_eq!(refusal(&[1], &[2, 3, 4]), None, "the group has a majority without node 5");
    assert_eq!(refusal(&[9], &[]), Some(ChangeError::NoMember { node: NodeId::new(9) }));
}

#[test]
fn slots_that_the_best_survivor_lacks_are_missing() {
    let cluster = cluster();
    let (held, mut reports) = (cluster.held_by(group(3)), reports(&cluster, &[1, 2, 4, 5, 7]));
    let one: SlotSet = held.iter().take(1).collect();
    reports.get_mut(&NodeId::new(7)).unwrap().get_mut(&group(3)).unwrap().slots.remove(&one);
    let missing = |lost: &[u64]| cluster.losses(&nodes(lost), &reports).unwrap().remove(0).missing;
    assert_eq!((missing(&[3, 6]), missing(&[3, 6, 7])), (one, held));
}

#[test]
fn the_heir_is_the_most_advanced_survivor_once_all_have_stopped() {
    let stop = |it: &Configuration, node, end| it.stopped(group(2), NodeId::new(node), end);
    let heir = |it: &Configuration| it.recoveries[&group(2)].heir().map(|it| it.0.get());
    let one = stop(&abandon(&cluster(), &[2], &[1, 2, 3]), 5, end(1, 9)).unwrap();
    assert_eq!(
        (heir(&one), stop(&one, 5, end(3, 3)), stop(&one, 1, end(3, 3))),
        (None, None, None)
    );
    let both = stop(&one, 4, end(2, 7)).unwrap();
    assert_eq!(heir(&both), Some(4));
    assert_eq!(heir(&abandon(&both, &[2], &[4])), Some(5), "the heir is lost too");
    let none = abandon(&both, &[2], &[4, 5]);
    assert_eq!(none.recoveries[&group(2)].survivors, [(NodeId::new(7), None)].into());
    assert_eq!(none.groups.len(), 4, "one successor is reserved");

    let mut bytes = BytesMut::new();
    one.encode(&mut bytes);
    assert_eq!(Configuration::decode(&bytes), Ok(one));
    assert!((0..bytes.len()).all(|end| Configuration::decode(&bytes[..end]).is_err()));
}

#[test]
fn no_slot_reaches_or_leaves_an_abandoned_group() {
    let cluster = cluster();
    let some = |id| cluster.held_by(group(id)).iter().take(5).collect::<SlotSet>();
    let moving = cluster.assign(&some(2), group(3)).unwrap().assign(&some(3), group(2)).unwrap();
    let (moving, incoming) = moving.begin_handover(group(2), 5).unwrap();
    let (moving, outgoing) = moving.begin_handover(group(3), 5).unwrap();
    let abandoned = abandon(&moving.pass_handover(incoming.id).unwrap(), &[3], &[3, 6]);
    assert_eq!(abandoned.pass_handover(outgoing.id), None);
    assert_eq!(abandoned.end_handover(incoming.id), None, "the source keeps its records");
    let undone = abandoned.undo_handover(incoming.id).unwrap();
    assert!([2, 3].into_iter().all(|from| undone.begin_handover(group(from), 5).is_none()));
}

#[test]
fn a_group_that_had_left_ends_without_a_successor() {
    let joined = cluster().join(group(4), nodes(&[1, 2, 3])).unwrap();
    let abandoned = abandon(&joined.leave(group(4)).unwrap(), &[4], &[1, 2]);
    assert!(abandoned.recoveries.is_empty() && abandoned.groups[&group(4)].nodes.is_empty());
}
