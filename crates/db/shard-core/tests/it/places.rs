//! Replica placement: even over zones and nodes, with no needless moves.

use std::collections::{BTreeMap, BTreeSet};

use shard_core::{ChangeError, Configuration, Group, NodeZones};
use stdx::{NodeId, Prng};

use super::controller::group;

fn nodes(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId::new).collect()
}

fn node_zones(zones: &[&str]) -> NodeZones {
    let zones = (1..).zip(zones).filter(|(_, zone)| !zone.is_empty());
    zones.map(|(id, zone)| (NodeId::new(id), (*zone).to_owned())).collect()
}

/// A cluster of `count` nodes, with these placements for the groups from 2 on.
fn cluster(count: u64, groups: &[Vec<NodeId>]) -> Configuration {
    let mut configuration = Configuration::first(nodes(1..=count));
    let groups = (2..).zip(groups).map(|(id, nodes)| {
        let group = Group {
            nodes: nodes.clone(),
            takes_part: true,
            founders: nodes.clone(),
            before: Vec::new(),
        };
        (self::group(id), group)
    });
    configuration.groups.extend(groups);
    configuration
}

fn placed(configuration: &Configuration) -> Vec<Vec<NodeId>> {
    let groups = configuration.groups.iter().skip(1);
    groups.map(|(_, group)| group.nodes.clone()).collect()
}

/// Counts replica pairs in one zone, pairs on one node, and new replicas.
fn costs(before: &[Vec<NodeId>], after: &[Vec<NodeId>], node_zones: &NodeZones) -> [usize; 3] {
    let pairs = |count: usize| count * count.saturating_sub(1) / 2;
    let (mut in_zones, mut on_nodes) = (0, BTreeMap::<_, usize>::new());
    for group in after {
        let mut zones = BTreeMap::<_, usize>::new();
        for node in group {
            if let Some(zone) = node_zones.get(node) {
                *zones.entry(zone).or_default() += 1;
            }
            *on_nodes.entry(node).or_default() += 1;
        }
        in_zones += zones.into_values().map(pairs).sum::<usize>();
    }
    let new = before.iter().zip(after);
    let new = new.map(|(old, new)| new.iter().filter(|node| !old.contains(node)).count());
    [in_zones, on_nodes.into_values().map(pairs).sum(), new.sum()]
}

/// Every placement that keeps each group's replica count.
fn all_ways(count: u64, groups: &[Vec<NodeId>]) -> Vec<Vec<Vec<NodeId>>> {
    let Some((first, rest)) = groups.split_first() else {
        return vec![Vec::new()];
    };
    let mut ways = Vec::new();
    let rest = all_ways(count, rest);
    for set in 0..1_u32 << count {
        if set.count_ones() as usize == first.len() {
            let chosen = nodes((1..=count).filter(|id| (set >> (id - 1)) & 1 == 1));
            ways.extend(
                rest.iter().map(|rest| [core::slice::from_ref(&chosen), &rest[..]].concat()),
            );
        }
    }
    ways
}

fn random_groups(prng: &mut Prng, count: u64, groups: u64) -> Vec<Vec<NodeId>> {
    let mut all = Vec::new();
    for _ in 0..groups {
        let replicas = 1 + prng.index(usize::try_from(count).unwrap().min(3));
        let mut chosen = BTreeSet::new();
        while chosen.len() < replicas {
            chosen.insert(NodeId::new(1 + prng.below(count)));
        }
        all.push(chosen.into_iter().collect());
    }
    all
}

#[test]
fn no_way_is_better_than_what_is_chosen() {
    let mut prng = Prng::from_seed(11);
    for round in 0..150 {
        let count = 2 + prng.below(3);
        let node_zones: Vec<&str> =
            (0..count).map(|_| ["", "a", "b", "c"][prng.index(4)]).collect();
        let node_zones = self::node_zones(&node_zones);
        let groups = 1 + prng.below(3);
        let before = random_groups(&mut prng, count, groups);
        let configuration = cluster(count, &before);
        let after = placed(&configuration.spread_nodes(&node_zones, None).unwrap());
        let ways = all_ways(count, &before);
        let best = ways.iter().map(|way| costs(&before, way, &node_zones)).min();
        assert_eq!(Some(costs(&before, &after, &node_zones)), best, "round {round}: {before:?}");
        // Draining a node moves only its own replicas, and places them optimally.
        let gone = NodeId::new(1 + prng.below(count));
        let Ok(drained) = configuration.drain(gone, &node_zones, None) else {
            assert!(before.iter().any(|group| group.len() as u64 == count));
            continue;
        };
        let after = placed(&drained);
        let by_moves = |way: &[Vec<NodeId>]| {
            let [in_zones, on_nodes, new] = costs(&before, way, &node_zones);
            [new, in_zones, on_nodes]
        };
        let without = |way: &&Vec<Vec<NodeId>>| !way.iter().flatten().any(|node| *node == gone);
        let best = ways.iter().filter(without).map(|way| by_moves(way)).min();
        assert_eq!(Some(by_moves(&after)), best, "round {round}: {before:?}");
    }
}

#[test]
fn a_new_node_gets_its_part_and_nothing_else_moves() {
    let mut prng = Prng::from_seed(12);
    for _ in 0..20 {
        let count = 4 + prng.below(6);
        let groups = 10 + prng.below(40);
        let before = random_groups(&mut prng, count, groups);
        let even = cluster(count, &before).spread_nodes(&NodeZones::new(), None);
        let even = placed(&even.unwrap());
        let larger = cluster(count + 1, &even);
        let next = larger.spread_nodes(&NodeZones::new(), None).unwrap();
        let mut on_nodes = BTreeMap::<_, u64>::new();
        for node in placed(&next).into_iter().flatten() {
            *on_nodes.entry(node).or_default() += 1;
        }
        let (least, most) = (on_nodes.values().min(), on_nodes.values().max());
        assert!(on_nodes.len() as u64 == count + 1 && most.unwrap() - least.unwrap() <= 1);
        let [.., new] = costs(&even, &placed(&next), &NodeZones::new());
        let share = on_nodes.values().sum::<u64>() / (count + 1);
        assert_eq!((new as u64, next.number), (share, larger.number + 1));
        // There is nothing to do then, and every node computes the same placement.
        let again = cluster(count + 1, &placed(&next));
        assert_eq!(again.spread_nodes(&NodeZones::new(), None), Ok(again.clone()));
        assert_eq!(larger.spread_nodes(&NodeZones::new(), None), Ok(next));
    }
}

#[test]
fn a_group_comes_to_different_zones_and_to_the_nodes_that_have_least() {
    let node_zones = node_zones(&["a", "a", "b", "b", "c", "c"]);
    let mut configuration = cluster(6, &[]);
    for id in 2..=7 {
        configuration = configuration.join_anywhere(group(id), &node_zones, None).unwrap();
    }
    let groups = placed(&configuration);
    assert_eq!(costs(&groups, &groups, &node_zones), [0, 6 * 3, 0]);
    let twice = configuration.join_anywhere(group(2), &node_zones, None);
    assert_eq!(twice, Err(ChangeError::Joined { group: group(2) }));
    // A group rejoins on its former nodes.
    let left = configuration.leave(group(2)).unwrap();
    let back = left.join_anywhere(group(2), &node_zones, Some(1)).unwrap();
    assert_eq!(placed(&back), groups);
    let five = back.spread_nodes(&node_zones, Some(5)).unwrap();
    assert!(placed(&five).iter().all(|nodes| nodes.len() == 5));
    for (refused, text) in [
        (
            back.join_anywhere(group(9), &node_zones, Some(7)),
            "group 9 can't have 7 replicas: there are 6 nodes for them; add a node, or lower --replicas",
        ),
        (five.drain(NodeId::new(7), &node_zones, None), "node 7 is not a member of the cluster"),
        (
            cluster(3, &[nodes(1..=3)]).drain(NodeId::new(3), &node_zones, None),
            "group 2 can't have 3 replicas: there are 2 nodes for them; add a node, or lower --replicas",
        ),
    ] {
        assert_eq!(refused.unwrap_err().to_string(), text);
    }
    // A lower replica count is used on request; groups not on the node are unchanged.
    let two = cluster(3, &[nodes(1..=3), nodes([1])]);
    let two = two.drain(NodeId::new(3), &node_zones, Some(2)).unwrap();
    assert_eq!(placed(&two), [nodes([1, 2]), nodes([1])]);
    assert!(two.without(NodeId::new(3)).is_err(), "it hasn't moved yet");
    let there = two.placed(group(2), &nodes([1, 2])).unwrap();
    let gone = there.without(NodeId::new(3)).unwrap().unwrap();
    assert_eq!(gone.without(NodeId::new(3)), Ok(None));
    // The node returns with an empty disk, and must not bootstrap the group again.
    let back = gone.place(group(2), nodes(1..=3)).unwrap();
    assert_eq!(back.groups[&group(2)].first_members(NodeId::new(3)), []);
    let mut bytes = bytes::BytesMut::new();
    gone.encode(&mut bytes);
    assert_eq!(Configuration::decode(&bytes), Ok(gone));
}

fn set(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    nodes(ids).into_iter().collect()
}

#[test]
fn a_newcomer_is_filled_once_and_no_other_node_gets_anything() {
    // Node 3 has too few, by an operator's choice.
    let before = vec![nodes([1, 2]); 6];
    let four = cluster(3, &before).with_members(&nodes(1..=4));
    assert_eq!(four.newcomers, set([4]));
    let filled = four.fill(&NodeZones::new(), &set(1..=4)).unwrap();
    let on = |node| {
        let all = placed(&filled).into_iter().flatten();
        all.filter(|it| it.get() == node).count()
    };
    assert_eq!([1, 2, 3, 4].map(on), [4, 4, 0, 4]);
    assert_eq!(filled.number, four.number + 1);
    assert!(filled.with_members(&nodes(1..=4)).newcomers.is_empty());
    // A new node gets no replicas if the first group is the only one.
    let alone = cluster(3, &[]).with_members(&nodes(1..=4));
    assert_eq!(alone.fill(&NodeZones::new(), &set([4])), Some(cluster(4, &[])));
}

#[test]
fn a_newcomer_waits_until_all_is_well() {
    let before = vec![nodes(1..=3); 4];
    let five = cluster(3, &before).with_members(&nodes(1..=5));
    let fill = |it: &Configuration, ready| it.fill(&NodeZones::new(), &ready);
    assert_eq!(fill(&five, set(1..=3)), None, "they are not there");
    assert_eq!(fill(&five, set([1, 2, 4, 5])), None, "a host is down");
    let moving = five.balance();
    assert_eq!(fill(&moving, set(1..=5)), None, "slots move");
    let one = fill(&five, set(1..=4)).unwrap();
    assert_eq!(one.newcomers, set([5]));
    assert!(!placed(&one).concat().contains(&NodeId::new(5)));
    // A node that is being removed, or was drained, gets no replicas.
    let leaving = five.without(NodeId::new(4)).unwrap().unwrap();
    let drained = leaving.drain(NodeId::new(5), &NodeZones::new(), None).unwrap();
    assert_eq!(fill(&drained, set(1..=5)), None);
    let gone = drained.with_members(&nodes([1, 2, 3, 5]));
    assert_eq!(gone.drained, set([5]));
    assert_eq!(gone.with_members(&nodes(1..=5)).newcomers, set([4]));
}

#[test]
fn a_drained_node_stays_empty_until_an_administrator_says_otherwise() {
    let node_zones = NodeZones::new();
    let five = cluster(5, &[nodes([1, 2, 4]), nodes([1, 2, 5])]);
    let drained = five.drain(NodeId::new(4), &node_zones, None).unwrap();
    let drained = drained.drain(NodeId::new(5), &node_zones, None).unwrap();
    let more = drained.join_anywhere(group(4), &node_zones, None).unwrap();
    assert_eq!(placed(&more), vec![nodes(1..=3); 3]);
    assert_eq!(
        more.drain(NodeId::new(3), &node_zones, None).unwrap_err().to_string(),
        "group 2 can't have 3 replicas: there are 2 nodes for them \
         (drained: 4, 5, until `kontiki shard balance --nodes`); add a node, or lower --replicas"
    );
    let named = more.place(group(2), nodes([1, 2, 4])).unwrap();
    assert_eq!(named.drained, set([5]));
    let named = more.join_several(group(5), 2, |it, id| it.join(id, nodes([5])));
    assert_eq!(named.unwrap().drained, set([4]));
    let even = more.spread_nodes(&node_zones, None).unwrap();
    assert!(even.drained.is_empty());
    assert_eq!(placed(&even).concat().iter().collect::<BTreeSet<_>>().len(), 5);
}

#[test]
fn every_node_leads_about_as_many_groups_as_the_others() {
    for (count, groups) in [(3, 5), (4, 7), (5, 19), (9, 80)] {
        let mut configuration = cluster(3, &vec![nodes(1..=3); groups]);
        configuration = configuration.with_members(&nodes(1..=count));
        let spread = configuration.spread_nodes(&NodeZones::new(), None).unwrap();
        let leaders = spread.leaders();
        assert_eq!(leaders.len(), groups + 1);
        let mut all = leaders.iter();
        assert!(all.all(|(id, node)| spread.groups[id].nodes.contains(node)));
        let led = |node| leaders.values().filter(|it| it.get() == node).count();
        let led: BTreeSet<_> = (1..=count).map(led).collect();
        assert!(led.last().unwrap() - led.first().unwrap() <= 2, "{led:?}");
    }
    let left = cluster(2, &[nodes([1, 2]), nodes([1, 2])]).leave(group(2));
    let leaders: Vec<_> = left.unwrap().leaders().into_values().collect();
    assert_eq!(leaders, nodes([1, 2]));
}

#[test]
fn a_new_group_avoids_unfit_nodes_while_enough_others_are_left() {
    let first = Configuration::first(nodes(1..=4));
    let (group, node_zones) = (group(2), NodeZones::new());
    let join = |unfit: &[u64]| {
        let unfit = unfit.iter().copied().map(NodeId::new).collect();
        let join = |it: &Configuration| it.join_anywhere(group, &node_zones, None);
        let next = first.avoiding(&unfit, join).unwrap();
        assert!(next.drained.is_empty());
        let mut nodes: Vec<_> = next.groups[&group].nodes.iter().map(|it| it.get()).collect();
        nodes.sort_unstable();
        nodes
    };
    assert_eq!(join(&[2]), [1, 3, 4]);
    assert_eq!(join(&[4]), [1, 2, 3]);
    assert_eq!(join(&[2, 3]).len(), 3);
}

#[test]
fn no_change_moves_a_replica_to_an_unfit_node_unless_it_is_needed() {
    // The unfit nodes have replicas, and the fewest.
    let before = cluster(5, &[nodes([1, 2, 4]), nodes([1, 3, 5]), nodes(1..=3)]);
    let (unfit, node_zones) = ([4, 5].map(NodeId::new).into(), NodeZones::new());
    let after =
        |change: &dyn Fn(&Configuration) -> _| placed(&before.avoiding(&unfit, change).unwrap());
    assert_eq!(after(&|it| it.spread_nodes(&node_zones, None)), placed(&before));
    assert_eq!(after(&|it| it.evacuate(NodeId::new(4), &node_zones))[0], nodes(1..=3));
    assert_eq!(after(&|it| it.join_anywhere(group(9), &node_zones, None))[3], nodes(1..=3));
    let drained = after(&|it| it.drain(NodeId::new(1), &node_zones, None));
    assert_eq!(drained[..2], [nodes([2, 3, 4]), nodes([2, 3, 5])]);
    assert_eq!(drained[2].len(), 3);
}

#[test]
fn balancing_takes_no_more_unfit_nodes_than_it_needs_and_fills_the_others_later() {
    let mut before = cluster(4, &[nodes([1]), nodes([2]), nodes([1])]);
    let unfit: BTreeSet<_> = nodes([3, 4]).into_iter().collect();
    before.newcomers.clone_from(&unfit);
    let after = before.avoiding(&unfit, |it| it.spread_nodes(&NodeZones::new(), Some(3)));
    let after = after.unwrap();
    assert!(placed(&after).iter().all(|it| it[..2] == nodes([1, 2])));
    assert_eq!(after.newcomers, unfit);
}

#[test]
fn a_thousand_groups_spread_evenly_over_five_hundred_nodes_in_three_zones() {
    let ids = |count| Vec::from_iter((1..=count).map(NodeId::new));
    let zones = ids(500).into_iter().map(|it| (it, (it.get() % 3).to_string())).collect();
    let join = |it: &Configuration, group| it.join_anywhere(group, &zones, None);
    let few = Configuration::first(ids(30)).join_several(group(2), 1_000, join).unwrap();
    let spread = few.with_members(&ids(500)).spread_nodes(&zones, None).unwrap();
    let mut counts = [0; 500];
    for group in spread.groups.values().skip(1) {
        assert_eq!(BTreeSet::from_iter(group.nodes.iter().map(|it| &zones[it])).len(), 3);
        group.nodes.iter().for_each(|it| counts[usize::try_from(it.get() - 1).unwrap()] += 1);
    }
    assert!(counts.iter().all(|it| (5..=7).contains(it)), "{counts:?}");
    let mut encoded = bytes::BytesMut::new();
    spread.encode(&mut encoded);
    assert!(encoded.len() <= kv_core::limits::SYSTEM_VALUE_BYTES_MAX);
}

#[test]
fn the_first_group_has_no_slots_beside_others_beyond_sixteen_nodes() {
    let join = |it: &Configuration, id| it.join_anywhere(group(id), &NodeZones::new(), None);
    let small = join(&Configuration::first(nodes(1..=16)), 2).unwrap();
    assert_eq!((small.wanted_of(group(1)).len(), small.vacate_home()), (8_192, None));
    let grown = small.with_members(&nodes(1..=17)).vacate_home().unwrap();
    let alone = Configuration::first(nodes(1..=17));
    assert_eq!(alone.vacate_home(), None);
    for large in [grown, join(&alone, 2).unwrap()] {
        assert_eq!((large.wanted_of(group(1)).len(), large.vacate_home()), (0, None));
        assert_eq!(join(&large, 1), Err(ChangeError::Everywhere));
    }
}
