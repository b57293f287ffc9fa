//! Once a store has transactions, the first actor sees another region's writes whole.

use core::time::Duration;
use std::collections::VecDeque;

use bytes::Bytes;
use geo_core::{GAP, Time, Warning, transactions_key};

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

/// The link from `a` to `b` queues without a limit, and carries all keys in about 100 ticks.
#[test]
fn a_congested_link_lags_by_a_few_transfers_and_causes_no_clock_warning() {
    const TICK_BYTES: usize = 440;
    let mut world = World::new(&["a", "b"]);
    world.run(Duration::from_secs(3));
    world.act("a", |a, now| a.write(now, transactions_key(), Some(Bytes::new()), Time::ZERO));
    let (mut queue, mut credit) = (VecDeque::new(), 0);
    for tick in 0..3_000_usize {
        for key in [tick % 25, 25 + tick % 25] {
            world.put("a", &format!("key{key}"), Some(&format!("{tick:0800}")));
        }
        world.now = world.now.after(GAP);
        let moment = world.moment();
        let mut pairs = world.pairs.values_mut();
        let (a, b) = (pairs.next().unwrap(), pairs.next().unwrap());
        a.tick(moment);
        b.tick(moment);
        b.sent.drain(..).for_each(|(_, packet)| a.region.on_packet(moment, &packet).unwrap());
        queue.extend(a.sent.drain(..).map(|(_, packet)| packet));
        credit = if queue.is_empty() { 0 } else { credit + TICK_BYTES };
        while let Some(packet) = queue.pop_front_if(|it| it.len() <= credit) {
            credit -= packet.len();
            b.region.on_packet(moment, &packet).unwrap();
        }
        let latest = b.contents().into_iter().filter_map(|it| it.1.value).max();
        let shown: usize = latest.map_or(0, |it| str::from_utf8(&it).unwrap().parse().unwrap());
        assert!(tick - shown <= 400, "tick {shown} in tick {tick}");
        let mut warnings = a.region.warnings(moment).into_iter().chain(b.region.warnings(moment));
        assert!(!warnings.any(|it| matches!(it, Warning::ClockOff(_))), "in tick {tick}");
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
