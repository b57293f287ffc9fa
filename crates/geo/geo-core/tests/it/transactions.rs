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
    (0..100).for_each(|it| world.put("a", &format!("key{it}"), Some("value")));
    let step = |_| {
        world.run(GAP);
        world.pairs["b"].contents().len()
    };
    let mut counts: Vec<_> = (0..20).map(step).collect();
    counts.dedup();
    counts
}

#[test]
fn a_backlog_of_several_packets_becomes_visible_at_once() {
    assert_eq!(counts(true), [0, 100]);
    assert!(counts(false).len() > 2);
}
