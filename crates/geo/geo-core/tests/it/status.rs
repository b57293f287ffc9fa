//! A region's status, and its view of its peers.

use core::time::Duration;

use geo_core::{Config, Incarnation, Moment, PeerStatus, Region, State, Status};
use stdx::Instant;

use crate::regions::World;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn status(world: &World, region: &str) -> Status {
    world.pairs[region].region.status(world.moment())
}

fn peer(world: &World, region: &str) -> PeerStatus {
    status(world, region).peers.remove(0)
}

#[test]
fn a_region_that_starts_beside_a_clock_that_is_ahead_follows_it() {
    for (ahead, correction) in [(249, 0), (250, 250), (10_000, 10_000), (10_001, 10_001)] {
        let mut world = World::new(&["a", "b"]);
        world.ahead_ms.insert("a".into(), ahead);
        world.run(5 * SECOND);
        assert_eq!(peer(&world, "b").ahead_ms, Some(ahead.cast_signed()));
        assert_eq!(peer(&world, "a").ahead_ms, Some(-ahead.cast_signed()));
        assert_eq!(status(&world, "b").correction_ms, correction);
    }
}

#[test]
fn clock_offsets_are_measured_by_the_shortest_round_trips() {
    let mut world = World::new(&["a", "b"]);
    world.ahead_ms.insert("a".into(), 5_000);
    world.run(5 * SECOND);
    for step in 0..40 {
        // Some round trips are asymmetric: a second one way, and no delay the other way.
        world.trip = if step % 8 < 4 { 990 * MS } else { Duration::ZERO };
        world.run(110 * MS);
        assert_eq!(peer(&world, "b").ahead_ms, Some(5_000), "{step}");
    }
    // All of them are slow, in both directions.
    world.trip = 880 * MS;
    world.run(20 * SECOND);
    let ahead = peer(&world, "b").ahead_ms.unwrap();
    assert!((4_880..5_120).contains(&ahead), "{ahead}");
}

#[test]
fn regions_that_reach_each_other_meet_within_half_a_second() {
    let mut world = World::new(&["a", "b"]);
    let have_met = |world: &World| {
        ["a", "b"].iter().all(|region| {
            let status = status(world, region);
            status.is_confirmed && status.silent.is_empty() && status.peers.len() == 1
        })
    };
    let mut steps = 0;
    while !have_met(&world) {
        world.run(110 * MS);
        steps += 1;
    }
    assert_eq!(steps, 4);
}

#[test]
fn a_peer_is_down_after_three_silent_seconds() {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    let silence = Duration::from_millis(peer(&world, "a").heard_ms.unwrap());
    let silent_at = world.now.after(3 * SECOND - silence);
    for (now, is_reachable) in
        [(Instant::from_nanos(silent_at.as_nanos() - 1), true), (silent_at, false)]
    {
        let moment = Moment { now, ..world.moment() };
        let status = world.pairs["a"].region.status(moment);
        assert_eq!(status.peers[0].is_heard, is_reachable);
    }
}

#[test]
fn a_region_knows_how_much_another_lacks_and_since_when() {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    assert_eq!(peer(&world, "a").lacks, (0, 0));
    world.is_cut = true;
    for name in ["x", "y", "z"] {
        world.put("a", name, Some("v"));
    }
    // The writes reach the hub on the first of ten ticks.
    world.run(1_100 * MS);
    assert_eq!(peer(&world, "a").lacks, (3, 990));
    world.put("a", "later", Some("v"));
    world.run(550 * MS);
    assert_eq!(peer(&world, "a").lacks, (4, 1_540));
    world.is_cut = false;
    world.run(10 * SECOND);
    assert_eq!(peer(&world, "a").lacks, (0, 0));
    assert_eq!(peer(&world, "b").has, (0, 0));
}

#[test]
fn a_key_that_changes_very_often_is_lacking_once() {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    world.is_cut = true;
    for _ in 0..5_000 {
        world.put("a", "x", Some("v"));
    }
    world.run(2 * SECOND);
    assert_eq!(peer(&world, "a").lacks.0, 1);
}

#[test]
fn only_writes_that_contradict_each_other_are_conflicts() {
    let mut world = World::new(&["a", "b"]);
    world.run(3 * SECOND);
    world.is_cut = true;
    for (region, value) in [("a", "one"), ("b", "two")] {
        world.put(region, "different", Some(value));
        world.put(region, "same", Some("v"));
        world.run(SECOND);
    }
    world.is_cut = false;
    world.run(10 * SECOND);
    for region in ["a", "b"] {
        assert_eq!(status(&world, region).conflicts, 1);
        let note = world.pairs[region].region.notes().next().unwrap();
        let values = [&note.winner, &note.loser].map(|entry| entry.value.clone().unwrap());
        assert_eq!(note.key.name, "different");
        assert_eq!(values, ["two", "one"]);
    }
}

#[test]
fn a_clock_that_is_set_drops_its_correction_at_once() {
    let mut world = World::new(&["a", "b"]);
    world.ahead_ms.insert("a".into(), 5_000);
    world.run(5 * SECOND);
    assert_eq!(status(&world, "b").correction_ms, 5_000);
    world.ahead_ms.insert("b".into(), 5_000);
    world.run(110 * MS);
    assert_eq!(status(&world, "b").correction_ms, 0);
}

#[test]
fn every_write_that_lost_to_one_that_did_not_know_it_is_a_conflict() {
    let mut world = World::new(&["a", "b", "c"]);
    world.run(3 * SECOND);
    world.is_cut = true;
    for region in ["a", "b", "c"] {
        world.put(region, "k", Some(region));
    }
    world.is_cut = false;
    world.run(5 * SECOND);
    for region in ["a", "b", "c"] {
        let notes = world.pairs[region].region.notes();
        let mut lost: Vec<_> = notes.map(|note| note.loser.value.clone().unwrap()).collect();
        lost.sort();
        assert_eq!(lost, ["a", "b"], "{region}");
    }
}

#[test]
fn the_last_thousand_conflicts_are_remembered() {
    let mut world = World::new(&["a", "b"]);
    world.run(3 * SECOND);
    world.is_cut = true;
    for number in 0..1_001 {
        for (region, value) in [("a", "one"), ("b", "two")] {
            world.put(region, &number.to_string(), Some(value));
        }
    }
    world.is_cut = false;
    world.run(5 * SECOND);
    for region in ["a", "b"] {
        assert_eq!(status(&world, region).conflicts, 1_000);
    }
}

fn moment(ms: u64) -> Moment {
    Moment { now: Instant::EPOCH.after(Duration::from_millis(ms)), wall_ms: 1_800_000_000_000 + ms }
}

/// A region without actors, with these seed addresses.
fn alone(name: &str, incarnation: u64, joins: &[&str]) -> Region {
    let mut config = Config::new(name, name, Incarnation::new(incarnation));
    config.actors = 0;
    config.joins = joins.iter().map(|address| (*address).into()).collect();
    Region::new(config, State::new(0), moment(0))
}

#[test]
fn a_join_address_is_dialed_once_a_second() {
    let mut region = alone("a", 1, &["x"]);
    let tries = [0, 999, 1_000, 1_999, 2_000].map(|ms| {
        region.on_tick(moment(ms));
        core::iter::from_fn(|| region.poll_packet()).count()
    });
    assert_eq!(tries, [1, 0, 1, 0, 1]);
    assert_eq!(region.status(moment(2_000)).silent, ["x".into()]);
}

#[test]
fn a_region_tells_itself_from_another_of_its_name() {
    let mut region = alone("a", 1, &["a"]);
    for (mut speaker, is_namesake) in
        [(alone("a", 1, &["a"]), false), (alone("a", 2, &["a"]), true)]
    {
        speaker.on_tick(moment(0));
        let (_, _, packet) = speaker.poll_packet().unwrap();
        region.on_packet(moment(0), &packet).unwrap();
        let status = region.status(moment(0));
        assert_eq!(status.namesake, is_namesake);
        assert!(status.silent.is_empty(), "it has found itself");
        assert!(status.peers.is_empty());
    }
}

#[test]
fn a_forgotten_region_is_not_waited_for() {
    let mut world = World::new(&["a", "b"]);
    world.run(3 * SECOND);
    world.is_cut = true;
    world.run(4 * SECOND);
    let moment = world.moment();
    let region = &mut world.pairs.get_mut("a").unwrap().region;
    for (name, is_known) in [("nobody", false), ("a", false), ("b", true)] {
        assert_eq!(region.forget(moment, name) == geo_core::Removal::Done, is_known, "{name}");
    }
    world.put("a", "k", None);
    world.run(3 * SECOND);
    let status = status(&world, "a");
    assert_eq!((status.peers.len(), status.deleted), (0, 1));
}

#[test]
fn the_lag_of_a_peer_keeps_growing_in_a_long_partition() {
    let mut world = World::new(&["eu", "us"]);
    world.run(30 * geo_core::GAP);
    world.is_cut = true;
    let start_ms = world.moment().wall_ms;
    for _ in 0..5_000 {
        world.put("eu", "k", Some("v"));
        world.run(geo_core::GAP);
    }
    let status = world.pairs["eu"].region.status(world.moment());
    let elapsed_ms = world.moment().wall_ms - start_ms;
    assert!(status.peers[0].lacks.1.abs_diff(elapsed_ms) < 1_000, "{status:?}");
}

#[test]
fn a_link_that_works_one_way_or_lags_is_a_warning_until_it_heals() {
    use geo_core::Warning;
    for (deaf, carried_bytes_max, expected) in [
        (Some("b"), usize::MAX, Warning::OneWay("b".into())),
        (None, 500, Warning::Lagging("b".into())),
    ] {
        let mut world = World::new(&["a", "b"]);
        world.run(3 * SECOND);
        (world.deaf, world.carried_bytes_max) = (deaf, carried_bytes_max);
        world.put("a", "k", Some(&"v".repeat(1_000)));
        world.run(25 * SECOND);
        assert_eq!(world.pairs["a"].region.warnings(world.moment()), [expected]);
        (world.deaf, world.carried_bytes_max) = (None, usize::MAX);
        world.run(40 * SECOND);
        assert_eq!(world.pairs["a"].region.warnings(world.moment()), []);
    }
}
