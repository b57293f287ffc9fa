//! Clocks that are an hour ahead.

use core::time::Duration;

use geo_core::{Change, Entry, GAP, Incarnation, Origin, Space, Stamp, Status, Time};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: u64 = 3_600_000;

fn status(world: &World, region: &str) -> Status {
    world.pairs[region].region.status(world.moment_of(region))
}

/// A key's value in a region, and its stamp's offset from the true time in milliseconds.
fn value_and_skew(world: &World, region: &str, name: &str, written_ms: u64) -> (String, i64) {
    let entry = world.pairs[region].replica.get(name.as_bytes()).unwrap();
    let value = String::from_utf8(entry.value.clone().unwrap().into()).unwrap();
    let off = entry.stamp.time.millis().cast_signed() - written_ms.cast_signed();
    (value, off)
}

#[track_caller]
fn assert_stamped(world: &World, region: &str, name: &str, value: &str, written_ms: u64) {
    let (found, off) = value_and_skew(world, region, name, written_ms);
    assert!(found == value && off.abs() <= 1_500, "{region}: {name} is {found}, {off} ms off");
}

#[test]
fn a_write_replaces_one_that_a_fast_clock_has_stamped() {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    world.put("a", "k", Some("before"));
    world.run(SECOND);
    world.ahead_ms.insert("a".into(), HOUR_MS);
    let written_ms = world.moment_of("a").wall_ms;
    world.put("a", "k", Some("wrong"));
    world.put("a", "gone", Some("v"));
    world.put("a", "gone", None);
    world.run(4 * GAP);
    for region in ["a", "b"] {
        assert_stamped(&world, region, "k", "wrong", written_ms);
    }
    for (region, value) in [("b", "later"), ("a", "last")] {
        world.put(region, "k", Some(value));
        world.run(SECOND);
        assert_eq!(["a", "b"].map(|it| value_and_skew(&world, it, "k", 0).0), [value; 2]);
    }
    world.run(10 * SECOND);
    assert_eq!(status(&world, "a").deleted, 0);
}

#[test]
fn a_region_that_joins_with_a_fast_clock_replicates() {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    world.is_cut = true;
    world.ahead_ms.insert("c".into(), HOUR_MS);
    world.add("c", &["a"]);
    world.run(SECOND);
    let written_ms = world.moment().wall_ms;
    world.put("c", "k", Some("v"));
    world.run(Duration::from_millis(110));
    world.is_cut = false;
    world.run(10 * SECOND);
    for region in ["a", "b", "c"] {
        // Its first write had no other clock to go by.
        assert_stamped(&world, region, "k", "v", written_ms + HOUR_MS);
        assert_eq!(status(&world, region).peers.len(), 2);
    }
    world.put("a", "k", Some("later"));
    world.run(SECOND);
    assert_eq!(value_and_skew(&world, "c", "k", written_ms).0, "later");
    assert_eq!(status(&world, "a").correction_ms, 0);
}

#[test]
fn a_clock_that_follows_others_stamps_as_they_do() {
    let mut world = World::new(&["a", "b"]);
    world.ahead_ms.insert("a".into(), 5_000);
    world.run(5 * SECOND);
    let ahead_ms = world.moment().wall_ms + 5_000;
    world.put("b", "k", Some("v"));
    world.run(SECOND);
    assert_stamped(&world, "a", "k", "v", ahead_ms);
}

#[test]
fn writes_right_after_a_step_keep_their_time() {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    world.ahead_ms.insert("a".into(), HOUR_MS);
    let mut written = Vec::new();
    for number in 0..20 {
        let (kept, gone) = (format!("kept{number}"), format!("gone{number}"));
        written.push((kept.clone(), world.moment_of("a").wall_ms));
        for (name, value) in [(&kept, Some("v")), (&gone, Some("v")), (&gone, None)] {
            world.put("a", name, value);
        }
        world.run(GAP);
    }
    world.run(10 * SECOND);
    for region in ["a", "b"] {
        for (name, written_ms) in &written {
            assert_stamped(&world, region, name, "v", *written_ms);
        }
        assert_eq!(status(&world, region).deleted, 0);
    }
}

#[test]
fn writes_keep_their_order_when_a_clock_is_set_back_too_far() {
    let mut world = World::new(&["a"]);
    world.ahead_ms.insert("a".into(), 9_000);
    world.run(5 * SECOND);
    world.put("a", "first", Some("v"));
    world.run(GAP);
    world.ahead_ms.insert("a".into(), HOUR_MS);
    world.put("a", "second", Some("v"));
    world.run(SECOND);
    world.ahead_ms.clear();
    world.run(5 * SECOND);
    let replica = &world.pairs["a"].replica;
    let [first, second] = ["first", "second"].map(|name| {
        let entry = replica.get(name.as_bytes()).unwrap();
        entry.stamp.time.millis()
    });
    assert!(first < second, "{first}, {second}");
    world.put("a", "second", Some("again"));
    assert_eq!(value_and_skew(&world, "a", "second", 0).0, "again");
}

/// Gives a region's copies of counters and accounts later stamps, as old data can have.
fn restamp_parts(world: &mut World, region: &str) {
    let time = Time::of_millis(world.moment().wall_ms + 5_000);
    let stamp = Stamp { time, origin: Origin::new(Incarnation::new(2), 1 << 15) };
    let pair = world.pairs.get_mut(region).unwrap();
    let copies = [Space::Count, Space::Account].map(|space| {
        let part = pair.region.table().rows(space, b"", None).next().unwrap();
        Change::new(part.to_key(), Entry { stamp, ..part.to_entry() })
    });
    copies.into_iter().for_each(|copy| pair.submit(copy));
}

/// Both clocks are wrong, and are set in a partition. The owner of a counter's part may crash this
/// many ticks after that heals.
fn claim(crash_after: u32) -> World {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    let set = |world: &mut World, clocks: [u64; 2]| {
        let clocks = ["a", "b"].into_iter().zip(clocks);
        world.ahead_ms = clocks.map(|(name, ahead)| (name.into(), ahead)).collect();
    };
    set(&mut world, [HOUR_MS; 2]);
    world.run(5 * SECOND);
    for by in [5, 3] {
        world.act("a", |a, now| crate::regions::add(a, now, b"likes", by));
        world.act("a", |a, now| a.earn(now, b"ann", by.unsigned_abs()).unwrap());
        world.run(SECOND);
        world.is_cut = true;
    }
    set(&mut world, [0, 5_000]);
    restamp_parts(&mut world, "b");
    world.run(5 * SECOND);
    world.is_cut = false;
    if crash_after > 0 {
        world.run(GAP * crash_after);
        world.restart("a");
    }
    world.run(10 * SECOND);
    world
}

#[test]
fn a_single_writer_restores_its_key_over_a_stale_copy() {
    for crash_after in 0..20 {
        let world = claim(crash_after);
        for region in ["a", "b"] {
            let replica = &world.pairs[region].replica;
            let here = (replica.count(b"likes"), replica.balance(b"ann").total);
            assert_eq!(here, (8, 8), "{region}, {crash_after}");
        }
    }
}

#[test]
fn a_region_that_starts_with_stamps_from_the_future_replicates_them() {
    let mut world = World::new(&["a"]);
    world.ahead_ms.insert("a".into(), HOUR_MS);
    world.restart("a");
    world.run(SECOND);
    world.put("a", "k", Some("v"));
    world.run(SECOND);
    world.ahead_ms.clear();
    world.restart("a");
    world.run(5 * SECOND);
    world.add("b", &["a"]);
    world.run(5 * SECOND);
    assert_eq!(value_and_skew(&world, "b", "k", 0).0, "v");
    // Concurrent writes are still ordered by real time, not by who has written more.
    world.is_cut = true;
    world.read_clocks("b");
    (0..100).for_each(|_| world.put("a", "k", Some("busy")));
    world.run(5 * SECOND);
    world.put("b", "k", Some("later"));
    world.is_cut = false;
    world.run(5 * SECOND);
    for region in ["a", "b"] {
        assert_eq!(value_and_skew(&world, region, "k", 0).0, "later");
        assert_eq!(status(&world, region).correction_ms, 0);
    }
}
