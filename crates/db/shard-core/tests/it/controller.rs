//! The rules of the courses' controller: even, minimal, deterministic.

use std::collections::BTreeMap;

use kv_core::SLOT_COUNT;
use shard_core::{ChangeError, Configuration};
use stdx::{GroupId, NodeId, Prng};

pub(crate) const fn group(id: u64) -> GroupId {
    GroupId::new(id)
}

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

fn first() -> Configuration {
    Configuration::first(nodes(&[1, 2, 3]))
}

fn shares(configuration: &Configuration) -> BTreeMap<GroupId, usize> {
    let groups = configuration.groups.keys();
    let shares = groups.map(|id| (*id, configuration.wanted_of(*id).len()));
    shares.filter(|(_, share)| *share > 0).collect()
}

fn moved(from: &Configuration, to: &Configuration) -> usize {
    (0..SLOT_COUNT).filter(|&slot| from.wanted(slot) != to.wanted(slot)).count()
}

/// Asserts that shares differ by at most one slot, and that only active groups have any.
fn check(configuration: &Configuration) {
    let shares = shares(configuration);
    let taking_part = configuration.groups.values().filter(|it| it.takes_part);
    assert_eq!(shares.len(), taking_part.count());
    let (least, most) = (shares.values().min(), shares.values().max());
    assert!(most.unwrap() - least.unwrap() <= 1, "{shares:?}");
    assert_eq!(shares.values().sum::<usize>(), usize::from(SLOT_COUNT));
}

/// `TestBasicLeaveJoin` and `TestMultiLeaveJoin` (2024), `TestBasic` of shardcfg (2025).
#[test]
fn groups_come_and_go() {
    let mut configuration = first();
    for id in 2..=5 {
        let next = configuration.join(group(id), nodes(&[id])).unwrap();
        assert_eq!(next.number, configuration.number + 1);
        check(&next);
        configuration = next;
    }
    for id in [3, 1, 5, 2] {
        let next = configuration.leave(group(id)).unwrap();
        check(&next);
        configuration = next;
    }
    assert_eq!(shares(&configuration), BTreeMap::from([(group(4), usize::from(SLOT_COUNT))]));
    assert_eq!(configuration.leave(group(4)), Err(ChangeError::Last { group: group(4) }));
    // A group may rejoin, but only on its former nodes.
    let other = configuration.join(group(1), nodes(&[4])).unwrap_err();
    let text = "group 1 has the nodes 1, 2, 3: it can rejoin only on them";
    assert_eq!(other.to_string(), text);
    let back = configuration.join(group(3), nodes(&[3])).unwrap();
    check(&back);
    let joined = ChangeError::Joined { group: group(3) };
    assert_eq!(back.join(group(3), nodes(&[3])), Err(joined));
}

#[test]
fn a_node_goes_only_when_its_groups_need_it_no_more() {
    let two = first().join(group(2), nodes(&[2, 3])).unwrap();
    let needed = ChangeError::Needed { node: NodeId::new(3), group: group(2) };
    assert_eq!(two.without(NodeId::new(3)), Err(needed));
    assert_eq!(two.without(NodeId::new(1)), Ok(None));
    let mut left = two.leave(group(2)).unwrap();
    while let Some((begun, handover)) = left.begin_handover(group(2), 16_384) {
        left = begun.end_handover(handover.id).unwrap();
    }
    let gone = left.without(NodeId::new(3)).unwrap().unwrap();
    let back = gone.join(group(2), nodes(&[2, 3]));
    assert_eq!(back, Err(ChangeError::Ended { group: group(2) }));
    assert!(!gone.is_spread());
}

/// `TestBasicMove`.
#[test]
fn slots_go_where_they_are_told_until_shares_are_made_equal() {
    let two = first().join(group(2), nodes(&[1])).unwrap();
    let slots = "0-99,16383".parse().unwrap();
    let moved = two.assign(&slots, group(2)).unwrap();
    assert!(slots.is_subset(&moved.wanted_of(group(2))));
    assert!(moved.assign(&slots, group(3)).is_err());
    check(&moved.balance());
}

/// Slots never move between two groups that both stay, and no more than one share moves.
///
/// Covers `TestBasicMinimalTransfer`, `TestBasicMinimalTransferAfterLeave`,
/// `TestMultiMinimalTransfer`, `TestMultiMinimalTransferAfterLeave` and `TestMinimalAgain`.
#[test]
fn no_slot_moves_that_needs_not() {
    let mut prng = Prng::from_seed(5);
    let mut configuration = first();
    for _ in 0..300 {
        let id = group(1 + prng.below(12));
        let takes_part = configuration.groups.get(&id).is_some_and(|it| it.takes_part);
        let next = if takes_part {
            configuration.leave(id)
        } else {
            let known = configuration.groups.get(&id);
            let nodes = known.map_or_else(|| nodes(&[1, 2]), |known| known.nodes.clone());
            configuration.join(id, nodes)
        };
        let Ok(next) = next else { continue };
        check(&next);
        let share = shares(if takes_part { &configuration } else { &next })[&id];
        assert_eq!(moved(&configuration, &next), share);
        assert_eq!(moved(&next, &next.balance()), 0);
        configuration = next;
    }
}

/// `TestMultiAgreeConfig`: the same changes give the same configuration, byte by byte.
#[test]
fn all_replicas_reach_the_same_configuration() {
    let build = || {
        let two = first().join(group(7), nodes(&[3, 1])).unwrap();
        let three = two.join(group(3), nodes(&[2, 2])).unwrap();
        three.leave(group(1)).unwrap().balance()
    };
    let (one, other) = (build(), build());
    assert_eq!(one, other);
    let mut bytes = bytes::BytesMut::new();
    one.encode(&mut bytes);
    assert_eq!(Configuration::decode(&bytes), Ok(one));
    for end in 0..bytes.len() {
        assert!(Configuration::decode(&bytes[..end]).is_err());
    }
}

#[test]
fn a_group_goes_to_other_nodes_and_serves_meanwhile() {
    let two = first().join(group(2), nodes(&[1, 2])).unwrap();
    let moving = two.place(group(2), nodes(&[4, 2, 4])).unwrap();
    let placed = &moving.groups[&group(2)];
    assert_eq!(placed.nodes, nodes(&[2, 4]));
    assert_eq!(placed.hosts().collect::<Vec<_>>(), nodes(&[2, 4, 1]));
    // A new replica starts without members, and learns them from the leader.
    assert_eq!(placed.first_members(NodeId::new(4)), []);
    assert_eq!(placed.first_members(NodeId::new(1)), nodes(&[1, 2]));
    assert_eq!(moving.held_by(group(2)), two.held_by(group(2)));
    let mut bytes = bytes::BytesMut::new();
    moving.encode(&mut bytes);
    assert_eq!(Configuration::decode(&bytes), Ok(moving.clone()));
    // The target changes midway: all earlier nodes may still host replicas.
    let again = moving.place(group(2), nodes(&[3])).unwrap();
    assert_eq!(again.groups[&group(2)].before, nodes(&[1, 2, 4]));
    assert_eq!(again.placed(group(2), &nodes(&[2, 4])), None);
    let there = again.placed(group(2), &nodes(&[3])).unwrap();
    assert_eq!(there.without(NodeId::new(4)), Ok(None));
    assert_eq!(there.placed(group(2), &nodes(&[3])), None);
    let everywhere = "group 1 is on all nodes: `kontiki member` adds and removes them, and with more \
                      than 16 it has no slots";
    for (id, ids, text) in [
        (2, &[3][..], "group 2 is on the nodes 3 already"),
        (2, &[], "a group needs at least one node"),
        (3, &[1], "group 3 does not exist, or has left: see `kontiki shard query`"),
        (1, &[1], everywhere),
    ] {
        let refused = there.place(group(id), nodes(ids)).unwrap_err();
        assert_eq!(refused.to_string(), text);
    }
}

#[test]
fn many_groups_join_in_one_configuration_up_to_a_limit() {
    let nodes = || vec![NodeId::new(1)];
    let first = Configuration::first(nodes());
    let join = |to: &Configuration, from, count| {
        to.join_several(GroupId::new(from), count, |it, id| it.join(id, nodes()))
    };
    let full = join(&first, 2, 1_023).unwrap();
    assert_eq!(full.number, 2);
    let shares = full.wanted_of_each().into_values().map(|it| (it.len(), it.ranges().len()));
    assert_eq!(shares.collect::<Vec<_>>(), [(16, 1); 1_024]);
    assert_eq!(join(&full, 2_000, 1), Err(ChangeError::TooMany));
    assert_eq!(join(&first, u32::MAX.into(), 2), Err(ChangeError::NoNumber));
}

#[test]
fn old_configurations_make_room_for_new_ones() {
    for (nodes, changes, kept) in [(1, 1_010, 999), (25_000, 60, 21)] {
        let mut present = Configuration::first((1..=nodes).map(NodeId::new).collect());
        let (mut machine, mut table) =
            (kv_core::StateMachine::default(), kv_core::MapTable::default());
        for _ in 0..changes {
            let next = present.balance_by_load();
            let records = next.records_over(&present, machine.system());
            let writes = records.iter().map(|(name, it)| (&name[..], it.as_deref()));
            let change = kv_core::SystemChange { expected: Vec::new(), writes: writes.collect() };
            let reply = machine.execute_located(
                &mut table,
                &kv_core::Command::System(Box::new(change)),
                None,
                true,
            );
            assert!(matches!(reply, Ok(kv_core::Reply::Version(_))), "{reply:?}");
            present = next;
        }
        assert_eq!(machine.system().list(b"shards/").count(), kept);
    }
}
