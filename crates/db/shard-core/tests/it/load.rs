//! Load balancing: hot slots move, a small gain moves little, and nothing oscillates.

use std::collections::BTreeMap;

use bytes::BytesMut;
use kv_core::SLOT_COUNT;
use shard_core::{Configuration, Loads, Relief};
use stdx::{GroupId, NodeId, Prng};

use super::controller::group;

pub(crate) fn groups(count: u64) -> Configuration {
    let nodes = || vec![NodeId::new(1)];
    let first = Configuration::first(nodes());
    (2..=count).fold(first, |it, id| it.join(group(id), nodes()).unwrap())
}

/// The configuration after all pending migrations complete.
pub(crate) fn settled(mut configuration: Configuration) -> Configuration {
    while !configuration.is_settled() {
        for id in configuration.groups.clone().into_keys() {
            while let Some((begun, handover)) = configuration.begin_handover(id, 16_384) {
                configuration = begun.end_handover(handover.id).unwrap();
            }
        }
    }
    configuration
}

fn by_requests(requests: &[u64]) -> Loads {
    Loads::new(requests, BTreeMap::new())
}

fn carried(configuration: &Configuration, requests: &[u64]) -> BTreeMap<GroupId, u64> {
    let mut carried = BTreeMap::new();
    for slot in 0..SLOT_COUNT {
        let group = configuration.wanted(slot);
        *carried.entry(group).or_default() += requests[usize::from(slot)];
    }
    carried
}

pub(crate) fn moved(from: &Configuration, to: &Configuration) -> usize {
    (0..SLOT_COUNT).filter(|&slot| from.wanted(slot) != to.wanted(slot)).count()
}

#[test]
fn hot_slots_part_company_and_the_hottest_stays() {
    let two = settled(groups(2));
    let mut requests = vec![1; usize::from(SLOT_COUNT)];
    assert_eq!(two.relieve(&by_requests(&requests)), None, "all is even");
    // Three adjacent hot slots in the first group.
    requests[10..13].copy_from_slice(&[50_000, 40_000, 30_000]);
    let next = two.relieve(&by_requests(&requests)).unwrap();
    let away: Vec<u16> = (10..13).filter(|&slot| next.wanted(slot) != group(1)).collect();
    assert_eq!(away, [10]);
    assert_eq!(moved(&two, &next), 1);
    assert_eq!(settled(next).relieve(&by_requests(&requests)), None);
    // A single very hot slot overloads any group, so moving it doesn't help.
    let mut requests = vec![0; usize::from(SLOT_COUNT)];
    requests[10] = 1_000_000;
    assert_eq!(two.relieve(&by_requests(&requests)), None);
}

#[test]
fn too_little_says_nothing_and_data_counts_as_well() {
    let two = settled(groups(2));
    let mut requests = vec![0; usize::from(SLOT_COUNT)];
    requests[10] = 500;
    requests[11] = 500;
    assert_eq!(two.relieve(&by_requests(&requests)), None);
    let mut loads = by_requests(&requests);
    loads.bytes = BTreeMap::from([(group(1), 3 << 30), (group(2), 1 << 30)]);
    let next = two.relieve(&loads).unwrap();
    let share = next.wanted_of(group(1)).len();
    assert!((5_000..6_500).contains(&share), "{share} slots");
}

/// The rounds, of twenty, in which slots with these sizes and request rates move.
fn moves(
    relief: &mut Relief,
    present: &mut Configuration,
    (sizes, requests): (&[u64], &[u64]),
) -> Vec<u32> {
    let mut is_moved = || {
        let mut bytes = BTreeMap::from([(group(1), 0), (group(2), 0)]);
        bytes.extend(carried(present, sizes));
        let next = relief.look(present, &Loads::new(requests, bytes));
        next.map(|next| *present = settled(next)).is_some()
    };
    (0..20).filter(|_| is_moved()).collect()
}

#[test]
fn one_huge_slot_does_not_move_back_and_forth() {
    let slots = usize::from(SLOT_COUNT);
    for (slot, rate) in [(16_236, 0), (16_236, 10), (8_000, 0), (3, 0), (3, 10)] {
        let (mut relief, mut present) = (Relief::default(), settled(groups(2)));
        let (mut sizes, requests) = (vec![0; slots], vec![rate; slots]);
        sizes[slot] = 300 << 20;
        let rounds = moves(&mut relief, &mut present, (&sizes, &requests));
        assert!(rounds.iter().all(|it| *it < 3), "{slot}, {rate}: {rounds:?}");
        // Other data is balanced again once it outweighs that slot.
        for slot in present.wanted_of(group(1)).iter() {
            sizes[usize::from(slot)] = 1 << 20;
        }
        assert!(!moves(&mut relief, &mut present, (&sizes, &requests)).is_empty());
    }
}

/// A steady but noisy load is balanced within a few steps, and then nothing moves.
#[test]
fn nothing_swings_back_and_forth() {
    let mut gained = 0;
    for seed in 0..12 {
        let mut prng = Prng::from_seed(seed);
        let count = 2 + prng.below(5);
        let mut present = settled(groups(count));
        // Most slots get few requests, some get many.
        let mut rates = vec![0; usize::from(SLOT_COUNT)];
        rates.iter_mut().for_each(|rate| *rate = prng.below(20));
        for _ in 0..prng.below(200) {
            rates[prng.index(2_000)] = 20 << prng.below(12);
        }
        let first = *carried(&present, &rates).values().max().unwrap();
        let (mut steps, mut last) = (0, 0);
        for round in 0..10 {
            let noisy = rates.iter().map(|rate| rate * (90 + prng.below(20)) / 100);
            let loads = by_requests(&noisy.collect::<Vec<_>>());
            let mut bytes = BytesMut::new();
            loads.encode(&mut bytes);
            assert_eq!(Loads::decode(&bytes).as_ref(), Ok(&loads));
            if let Some(next) = present.relieve(&loads) {
                present = settled(next);
                (steps, last) = (steps + 1, round);
            }
        }
        assert!(steps <= 3 && last <= 5, "seed {seed}: {steps} steps, the last in {last}");
        let (total, hottest) = (rates.iter().sum::<u64>(), *rates.iter().max().unwrap());
        let most = *carried(&present, &rates).values().max().unwrap();
        let fair = total / count;
        assert!(
            most <= fair * 3 / 2 || most <= hottest + fair,
            "seed {seed}: {most} of {total} in one of {count}"
        );
        gained += u64::from(most < first);
    }
    assert!(gained >= 6, "{gained} of 12 got better");
}
