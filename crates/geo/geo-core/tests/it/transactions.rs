//! Once a store has transactions, the first actor sees another region's writes whole.

use core::time::Duration;

use bytes::Bytes;
use geo_core::{GAP, Time, transactions_key};

use crate::regions::World;

/// The numbers of keys that `b` shows while a backlog of several packets arrives.
fn counts(has_transactions: bool) -> Vec<usize> {
    let mut world = World::with_packets_of(1_000, &["a", "b"]);
    world.run(Duration::from_secs(3));
    if has_transactions {
        world.act("a", |a, now| a.write(now, transactions_key(), Some(Bytes::new()), Time::ZERO));
    }
    (0..3_000).for_each(|it| world.put("a", &format!("key{it}"), Some("value")));
    let step = |_| {
        world.run(GAP);
        world.pairs["b"].contents().len()
    };
    let mut counts: Vec<_> = (0..250).map(step).collect();
    counts.dedup();
    counts
}

#[test]
fn a_backlog_of_several_packets_becomes_visible_at_once() {
    assert_eq!(counts(true), [0, 3_000]);
    assert!(counts(false).len() > 40, "the transfer takes seconds");
}

#[test]
fn a_link_that_is_slower_than_the_writes_delivers_whole_transactions() {
    let mut world = World::with_packets_of(200, &["a", "b"]);
    world.run(Duration::from_secs(3));
    world.act("a", |a, now| a.write(now, transactions_key(), Some(Bytes::new()), Time::ZERO));
    for round in 0..200_u32 {
        (0..50).for_each(|it| world.put("a", &format!("key{it}"), Some(&round.to_string())));
        world.run(GAP);
        let values: Vec<_> = world.pairs["b"].contents().into_iter().map(|it| it.1.value).collect();
        if round >= 20 {
            assert_eq!(values, vec![values[0].clone(); 50]);
            let shown: u32 = str::from_utf8(values[0].as_ref().unwrap()).unwrap().parse().unwrap();
            assert!(round - shown <= 20, "round {shown} in round {round}");
        }
    }
}

#[test]
fn a_long_transfer_stays_invisible_through_a_partition_and_a_restart() {
    for restarts in [None, Some("a"), Some("b")] {
        let mut world = World::with_packets_of(1, &["a", "b"]);
        world.run(Duration::from_secs(5));
        world.act("a", |a, now| a.write(now, transactions_key(), Some(Bytes::new()), Time::ZERO));
        (0..400).for_each(|it| world.put("a", &format!("key{it}"), Some("value")));
        let step = |second| {
            world.is_cut = (35..45).contains(&second);
            if let Some(name) = restarts.filter(|_| second == 40) {
                world.restart(name);
            }
            world.run(Duration::from_secs(1));
            world.pairs["b"].contents().len()
        };
        let mut counts: Vec<_> = (0..100).map(step).collect();
        counts.dedup();
        assert_eq!(counts, [0, 400], "{restarts:?}");
    }
}
