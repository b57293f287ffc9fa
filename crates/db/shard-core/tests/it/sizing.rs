//! Groups are added when all are busy and removed when the others have room, without oscillating.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::SLOT_COUNT;
use shard_core::{Autoscaler, Configuration, Loads, NodeZones, Sizing};
use stdx::{NodeId, Prng};

use super::controller::group;
use super::load::{groups, moved, settled};

/// The request rate and data size of each slot.
struct World {
    requests: Vec<u64>,
    bytes: Vec<u64>,
}

impl World {
    /// Empty slots with equal request rates.
    fn even(requests: u64) -> Self {
        let count = usize::from(SLOT_COUNT);
        Self { requests: vec![requests / count as u64; count], bytes: vec![0; count] }
    }

    fn loads(&self, present: &Configuration, noise: &mut impl FnMut(u64) -> u64) -> Loads {
        let seconds = Loads::SPAN.as_secs();
        let requests = self.requests.iter().map(|rate| noise(rate * seconds));
        let requests: Vec<_> = requests.collect();
        let taking_part = present.groups.iter().filter(|(_, group)| group.takes_part);
        let bytes = taking_part.map(|(id, _)| {
            let slots = present.held_by(*id);
            let bytes = slots.iter().map(|slot| self.bytes[usize::from(slot)]);
            (*id, bytes.sum())
        });
        Loads::new(&requests, bytes.collect())
    }

    fn exact(&self, present: &Configuration) -> Loads {
        self.loads(present, &mut |count| count)
    }

    /// The number of groups that the total load would fill.
    fn full(&self, sizing: &Sizing) -> f64 {
        let part = |sum: u64, whole: u64| sum as f64 / whole as f64;
        part(self.requests.iter().sum(), sizing.requests())
            + part(self.bytes.iter().sum(), sizing.bytes())
    }
}

fn ready(nodes: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    nodes.into_iter().map(NodeId::new).collect()
}

fn on_nodes(count: u64) -> Configuration {
    Configuration::first((1..=count).map(NodeId::new).collect())
}

fn taking_part(configuration: &Configuration) -> Vec<u64> {
    let groups = configuration.groups.iter();
    let groups = groups.filter(|(_, group)| group.takes_part);
    groups.map(|(id, _)| id.get()).collect()
}

fn sizing(least: u32, most: u32) -> Sizing {
    Sizing::new(least, most, Some(10_000), Some(1 << 30)).unwrap()
}

fn random_world(prng: &mut Prng, sizing: &Sizing) -> World {
    let mut world = World::even(0);
    // Up to ten groups' worth of requests and of bytes, spread evenly except for a few slots.
    for (slots, whole) in
        [(&mut world.requests, sizing.requests()), (&mut world.bytes, sizing.bytes())]
    {
        let each = prng.below(10 * whole) / u64::from(SLOT_COUNT);
        slots.fill(each);
        for _ in 0..prng.below(300) {
            slots[prng.index(usize::from(SLOT_COUNT))] += each << prng.below(6);
        }
    }
    world
}

/// Under a steady but noisy load, the number of groups converges monotonically and stays there.
#[test]
fn as_many_groups_as_the_load_fills_and_none_come_and_go() {
    /// Enough for nine groups to leave.
    const LOOKS: u32 = 110;
    let (mut came, mut went) = (0, 0);
    for seed in 0..5 {
        let mut prng = Prng::from_seed(seed);
        let least = 1 + u32::try_from(prng.below(4)).unwrap();
        let most = least + u32::try_from(prng.below(9)).unwrap();
        let sizing = sizing(least, most);
        let world = random_world(&mut prng, &sizing);
        let first = if seed % 2 == 0 { 1 } else { 10 };
        let mut present = settled(groups(first)).size_by_load(sizing);
        let (mut autoscaler, mut counts, mut last) = (Autoscaler::default(), vec![first], 0);
        for look in 0..LOOKS {
            let mut noise = |count: u64| count * (80 + prng.below(41)) / 100;
            let loads = world.loads(&present, &mut noise);
            let (node_zones, ready) = (NodeZones::new(), ready([1]));
            let next = autoscaler.look(&present, &loads, &node_zones, &ready);
            if let Some(next) = next {
                assert_eq!(Some(&next), present.resize(&loads, &node_zones, &ready).as_ref());
                assert_eq!(next.number, present.number + 1);
                present = settled(next);
                counts.push(taking_part(&present).len() as u64);
                last = look;
            } else if let Some(next) = present.relieve(&loads) {
                present = settled(next);
            }
        }
        let count = *counts.last().unwrap();
        let what = format!("seed {seed}: {counts:?}, {:.2} full", world.full(&sizing));
        assert!(last < LOOKS - 10, "{what}: the last in look {last}");
        assert!(counts.is_sorted() || counts.iter().rev().is_sorted(), "{what}");
        let (least, most) = (u64::from(least), u64::from(most));
        assert!((least..=most).contains(&count), "{what}");
        let full = world.full(&sizing);
        assert!(count == least || full / (count - 1) as f64 > 0.45, "{what}");
        // With slightly uneven shares, one group may not be full yet.
        assert!(count == most || full / (count as f64) < 1.4, "{what}");
        came += u64::from(count > first);
        went += u64::from(count < first);
    }
    assert!(came >= 1 && went >= 1, "{came} times more, {went} times fewer");
}

#[test]
fn a_new_group_gets_its_part_of_the_load_after_three_looks() {
    let sizing = sizing(1, 8);
    let node_zones = NodeZones::new();
    let mut world = World::even(25_000);
    // Some slots are hotter than others.
    (world.requests[5], world.requests[6]) = (4_000, 4_000);
    let one = on_nodes(3).size_by_load(sizing);
    let loads = world.exact(&one);
    let mut autoscaler = Autoscaler::default();
    let mut look = |loads: &Loads| autoscaler.look(&one, loads, &node_zones, &ready(1..=3));
    let little = World::even(5_000).exact(&one);
    for loads in [&loads, &loads, &little, &loads, &loads] {
        assert_eq!(look(loads), None);
    }
    let two = look(&loads).unwrap();
    assert_eq!(look(&loads), None, "it starts over");
    assert_eq!(taking_part(&two), [1, 2]);
    assert_eq!(two.groups[&group(2)].nodes.len(), 3);
    let carries = |it: &Configuration, id| {
        let slots = it.wanted_of(group(id));
        slots.iter().map(|slot| world.requests[usize::from(slot)]).sum::<u64>()
    };
    let [a, b] = [carries(&two, 1), carries(&two, 2)];
    assert!(a.abs_diff(b) < a / 10, "{a} and {b}");
    // No resizing while slots migrate to the new group.
    assert_eq!(two.resize(&world.exact(&two), &node_zones, &ready(1..=3)), None);
    let two = settled(two);
    assert_eq!(two.relieve(&world.exact(&two)), None);
    assert!(two.resize(&world.exact(&two), &node_zones, &ready(1..=3)).is_some());
}

#[test]
fn the_one_with_the_least_data_leaves_and_only_its_slots_move() {
    let sizing = sizing(1, 8);
    let (node_zones, nodes) = (NodeZones::new(), ready([1]));
    let three = settled(groups(3)).size_by_load(sizing);
    let mut world = World::even(0);
    for (id, bytes) in [(1, 10), (2, 5_000), (3, 9_000)] {
        for slot in three.wanted_of(group(id)).iter() {
            world.bytes[usize::from(slot)] = bytes;
        }
    }
    let mut autoscaler = Autoscaler::default();
    let loads = world.exact(&three);
    let looks =
        (1..).find_map(|look| Some((look, autoscaler.look(&three, &loads, &node_zones, &nodes)?)));
    let (looks, two) = looks.unwrap();
    assert_eq!((looks, taking_part(&two)), (10, vec![1, 3]));
    assert_eq!(moved(&three, &two), three.wanted_of(group(2)).len());
    assert!(two.wanted_of(group(1)).ranges().len() <= 3);
    // The first group stays, however low its load.
    let two = settled(two);
    let one = two.resize(&world.exact(&two), &node_zones, &nodes).unwrap();
    assert_eq!(taking_part(&one), [1]);
    let one = settled(one);
    assert_eq!(one.resize(&world.exact(&one), &node_zones, &nodes), None);
    // A group that reports no size may hold any amount of data.
    let mut silent = world.exact(&three);
    silent.bytes.remove(&group(3));
    assert_eq!(three.resize(&silent, &node_zones, &nodes), None);
}

#[test]
fn a_group_begins_only_where_all_of_its_nodes_are_there() {
    let sizing = sizing(1, 8);
    let zones = [(1, "a"), (2, "a"), (3, "b"), (4, "c"), (5, "c")];
    let node_zones: NodeZones = zones.map(|(id, zone)| (NodeId::new(id), zone.to_owned())).into();
    let world = World::even(90_000);
    let grow = |it: &Configuration, ready: BTreeSet<NodeId>| {
        let next = it.resize(&world.exact(it), &node_zones, &ready)?;
        let known = it.groups.clone();
        let new = next.groups.iter().find(|(id, group)| {
            group.takes_part && !known.get(id).is_some_and(|before| before.takes_part)
        });
        let (id, nodes) = new.map(|(id, group)| (id.get(), group.nodes.clone())).unwrap();
        let nodes: Vec<_> = nodes.iter().map(|node| node.get()).collect();
        Some((settled(next), id, nodes))
    };
    let three = on_nodes(3).size_by_load(sizing);
    assert_eq!(grow(&three, ready(1..=2)), None);
    let five = on_nodes(5).size_by_load(sizing);
    let (two, id, nodes) = grow(&five, ready([1, 3, 4, 5])).unwrap();
    assert_eq!((id, &nodes[..2]), (2, &[1, 3][..]));
    // A group rejoins on its former nodes, unless one of them is down.
    let left = settled(two.leave(group(2)).unwrap());
    let (_, id, same) = grow(&left, ready(1..=5)).unwrap();
    assert_eq!((id, &same), (2, &nodes));
    let (_, id, others) = grow(&left, ready([1, 2, 4, 5])).unwrap();
    assert!(id == 3 && !others.contains(&3), "{id} on {others:?}");
    // Nor is it reused if one of them was removed.
    let ended = left.without(NodeId::new(3)).unwrap().unwrap();
    assert_eq!(grow(&ended, ready(1..=5)).unwrap().1, 3);
}

#[test]
fn a_large_cluster_grows_from_its_first_group_alone() {
    let (world, mut present) = (World::even(90_000), on_nodes(20).size_by_load(sizing(1, 4)));
    while let Some(next) = present.resize(&world.exact(&present), &NodeZones::new(), &ready(1..=20))
    {
        present = settled(next);
    }
    assert_eq!(taking_part(&present), [2, 3, 4, 5]);
}

/// If two slots carry all the load, a third group would be idle.
#[test]
fn no_group_comes_that_would_be_no_help() {
    let mut world = World::even(0);
    let two = settled(groups(2)).size_by_load(sizing(1, 8));
    (world.requests[0], world.requests[16_000]) = (50_000, 50_000);
    assert_ne!(two.wanted(0), two.wanted(16_000));
    let resize = |it: &Configuration| it.resize(&world.exact(it), &NodeZones::new(), &ready([1]));
    assert_eq!(resize(&two), None);
    // Unless the configured minimum requires it.
    let next = resize(&two.size_by_load(sizing(3, 3))).unwrap();
    assert_eq!(taking_part(&next), [1, 2, 3]);
    assert!(!next.wanted_of(group(3)).is_empty());
}

/// However hot a few slots are, the others are spread until no group has too many of them.
#[test]
fn hot_slots_dont_keep_the_others_together() {
    let mut world = World::even(50_000);
    (world.requests[7], world.requests[8]) = (1_000_000, 1_000_000);
    let mut present = on_nodes(1).size_by_load(sizing(1, 20));
    while let Some(next) = present.resize(&world.exact(&present), &NodeZones::new(), &ready([1])) {
        present = settled(next);
    }
    let count = taking_part(&present).len();
    assert!((5..=7).contains(&count), "{count} groups");
    assert_ne!(present.wanted(7), present.wanted(8));
}

#[test]
fn bounds_are_sensible_and_a_plain_balance_ends_it() {
    for (least, most, requests, bytes, text) in [
        (0, 5, None, None, "from 0 to 5 groups: choose from 1 to 100, the smaller number first"),
        (5, 2, None, None, "from 5 to 2 groups: choose from 1 to 100, the smaller number first"),
        (
            1,
            101,
            None,
            None,
            "from 1 to 101 groups: choose from 1 to 100, the smaller number first",
        ),
        (
            1,
            8,
            Some(99),
            Some(1 << 30),
            "a limit of 99 requests a second or 1073741824 bytes per group is too low: choose at \
             least 100 and 16777216",
        ),
    ] {
        let refused = Sizing::new(least, most, requests, bytes).unwrap_err();
        assert_eq!(refused.to_string(), text);
    }
    let sizing = Sizing::new(1, 100, None, None).unwrap();
    assert_eq!((sizing.requests(), sizing.bytes()), (100_000, 16 << 30));
    let sized = on_nodes(3).size_by_load(sizing);
    assert!(sized.by_load && sized.sizing == Some(sizing));
    assert_eq!(sized.balance_by_load().sizing, None);
    let plain = sized.balance();
    assert!(!plain.by_load && plain.sizing.is_none());
    // Summing huge loads does not overflow.
    let most = World {
        requests: vec![u64::MAX / 20_000_000; usize::from(SLOT_COUNT)],
        bytes: vec![u64::MAX / 20_000; usize::from(SLOT_COUNT)],
    };
    let next = sized.resize(&most.exact(&sized), &BTreeMap::new(), &ready(1..=3));
    assert_eq!(taking_part(&next.unwrap()), [1, 2]);
}
