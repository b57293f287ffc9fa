//! Replication traffic is hardly larger than the changes.

use core::time::Duration;

use crate::regions::World;

#[test]
fn traffic_exceeds_the_changes_by_at_most_half() {
    let mut world = World::new(&["a", "b"]);
    world.run(Duration::from_secs(3));
    let sent = |world: &World| {
        let moment = world.moment();
        world.pairs["a"].region.status(moment).told_bytes.1
    };
    let before = sent(&world);
    let mut changed = 0;
    for number in 0..10_000 {
        let (key, value) = (format!("user/{number:010}"), "v".repeat(64));
        changed += key.len() + value.len();
        world.put("a", &key, Some(&value));
        if number % 1_000 == 0 {
            world.run(Duration::from_millis(110));
        }
    }
    world.run(Duration::from_secs(1));
    let sent = sent(&world) - before;
    assert_eq!(world.pairs["b"].contents().len(), 10_000);
    assert!(sent as f64 <= changed as f64 * 1.5, "{sent} bytes for {changed}");
}

#[test]
fn conflicts_of_large_values_keep_packets_and_their_list_small() {
    let mut world = World::new(&["a", "b"]);
    world.run(Duration::from_secs(3));
    world.is_cut = true;
    for number in 0..24 {
        for region in ["a", "b"] {
            let value = region.repeat(512 << 10);
            world.put(region, &format!("k{number}"), Some(&value));
        }
    }
    world.run(Duration::from_secs(5));
    // Conflicts that are not acknowledged return to the queue.
    (world.is_cut, world.deaf) = (false, Some("a"));
    world.run(Duration::from_secs(5));
    world.deaf = None;
    world.run(Duration::from_secs(20));
    assert!(world.pairs["a"].contents() == world.pairs["b"].contents());
    assert!(world.largest_packet < 7 << 20, "{}", world.largest_packet);
    for pair in world.pairs.values() {
        let count = pair.region.notes().count();
        assert!((1..8).contains(&count), "{count}");
    }
}

/// Puts many keys in the first region; returns their size in bytes.
fn put_many(world: &mut World, count: usize) -> usize {
    let mut changed = 0;
    for number in 0..count {
        let (key, value) = (format!("user/{number:010}"), "v".repeat(64));
        changed += key.len() + value.len();
        world.put("a", &key, Some(&value));
    }
    changed
}

/// Runs until every region has this many keys. Returns the bytes sent until then.
#[track_caller]
fn sent_until(world: &mut World, count: usize) -> usize {
    for _ in 0..100 {
        world.run(Duration::from_secs(1));
        if world.pairs.values().all(|pair| pair.contents().len() == count) {
            let moment = world.moment();
            let statuses = world.pairs.values().map(|pair| pair.region.status(moment));
            let sent: u64 = statuses.map(|status| status.told_bytes.1).sum();
            return usize::try_from(sent).unwrap();
        }
    }
    panic!("not every region has {count} keys after 100 s");
}

#[test]
fn a_region_that_joins_while_much_changes_receives_it_once() {
    let mut world = World::with_packets_of(16 << 10, &["a", "b"]);
    world.run(Duration::from_secs(3));
    let changed = put_many(&mut world, 5_000);
    world.run(Duration::from_secs(1));
    world.add("c", &["a", "b"]);
    let sent = sent_until(&mut world, 5_000);
    assert!(sent * 10 <= 2 * changed * 12, "{sent} bytes for {changed}");
}

#[test]
fn packets_that_are_only_late_are_hardly_sent_again() {
    let mut world = World::with_packets_of(16 << 10, &["a", "b"]);
    world.run(Duration::from_secs(3));
    // An acknowledgement takes longer than the initial retransmission timeout.
    world.trip = Duration::from_millis(1_500);
    let changed = put_many(&mut world, 10_000);
    let sent = sent_until(&mut world, 10_000);
    assert!(sent * 10 <= changed * 14, "{sent} bytes for {changed}");
}

#[test]
fn losing_a_peer_resends_only_that_peers_writes() {
    let mut world = World::with_packets_of(16 << 10, &["a", "b", "c"]);
    world.run(Duration::from_secs(3));
    let changed = put_many(&mut world, 5_000);
    world.put("b", "late", Some("v"));
    world.partitioned = Some(["b", "c"]);
    let sent = sent_until(&mut world, 5_001);
    assert!(sent * 10 <= 2 * changed * 13, "{sent} bytes for {changed}");
}

#[test]
fn retransmissions_back_off_and_wait_until_heartbeats_arrive() {
    for (deaf, expected) in [(None, [5, 2, 2]), (Some("b"), [1, 0, 0])] {
        let mut world = World::new(&["a", "b"]);
        world.run(Duration::from_secs(3));
        // The region still sends, so its peers consider it alive.
        (world.deaf, world.carried_bytes_max) = (deaf, 100_000);
        world.put("a", "k", Some(&"v".repeat(100_000)));
        let mut sent = Vec::new();
        for _ in 0..3 {
            let sent_so_far = |world: &World| {
                let status = world.pairs["a"].region.status(world.moment());
                status.told_bytes.1 / 100_000
            };
            let before = sent_so_far(&world);
            world.run(Duration::from_secs(60));
            sent.push(sent_so_far(&world) - before);
        }
        assert_eq!(sent, expected);
        (world.deaf, world.carried_bytes_max) = (None, usize::MAX);
        world.run(Duration::from_secs(40));
        assert_eq!(world.pairs["b"].contents().len(), 1);
    }
}

#[test]
fn a_region_and_its_actor_hold_each_value_once() {
    let mut world = World::new(&["a"]);
    world.run(Duration::from_secs(1));
    put_many(&mut world, 10_000);
    for restarts in [false, true] {
        if restarts {
            world.restart("a");
        }
        world.run(Duration::from_secs(3));
        let pair = &world.pairs["a"];
        let [hub, actor] = [pair.region.table(), pair.replica.table()].map(|table| {
            let rows = table.rows(geo_core::Space::Value, b"", None);
            let addresses = rows.filter_map(|row| Some(row.value?.as_ptr().addr()));
            addresses.collect::<Vec<_>>()
        });
        assert!(hub.len() == 10_000 && hub == actor);
        // Contiguous: the next value follows after a 28-byte header and a 15-byte key.
        let adjacent = hub.windows(2).filter(|it| it[1] == it[0] + 64 + 28 + 15);
        assert!(adjacent.count() > 9_990);
    }
}
