//! Overwrites survive while half of the wall clocks are an hour ahead, and after they are set.

use core::time::Duration;

use geo_core::{GAP, Key, Replica, Space, Time};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: u64 = 3_600_000;

/// The clocks of `a` and `b` jump ahead.
fn stalled() -> World {
    let mut world = World::new(&["a", "b", "c", "d"]);
    world.run(5 * SECOND);
    world.ahead_ms.insert("b".into(), HOUR_MS);
    world.run(5 * SECOND);
    world.ahead_ms.insert("a".into(), HOUR_MS);
    world.put("a", "other", Some("v"));
    world.run(5 * SECOND);
    world.put("c", "k", Some("old"));
    world.run(SECOND);
    assert_eq!(world.pairs["c"].contents().len(), 2, "`a` keeps replicating");
    world
}

fn assert_newest(world: &World) {
    for (region, pair) in &world.pairs {
        let values = pair.contents().into_iter().map(|(_, it)| it.value.unwrap());
        assert_eq!(values.collect::<Vec<_>>(), ["newest", "v"], "{region}");
    }
}

fn check(restarts: bool) {
    let mut world = stalled();
    for value in ["newer", "newest"] {
        assert!(world.pairs["a"].replica.get(b"k").is_some());
        world.put("a", "k", Some(value));
        world.run(GAP);
    }
    if restarts {
        world.restart("a");
    }
    world.run(5 * SECOND);
    world.ahead_ms.clear();
    world.run(30 * SECOND);
    assert_newest(&world);
}

#[test]
fn overwrites_survive() {
    check(false);
}

#[test]
fn overwrites_survive_a_restart() {
    check(true);
}

/// The actor reports late, and has not noticed that its clock was set.
#[test]
fn overwrites_in_flight_survive() {
    let values = ["new", "newer", "newest"];
    for (ticks, is_pipelined) in (0..12).flat_map(|it| [(it, false), (it, true)]) {
        let mut world = stalled();
        world.run(5 * SECOND);
        world.ahead_ms.clear();
        world.run(ticks * 2 * GAP);
        let wall_ms = world.moment_of("a").wall_ms;
        let a = world.pairs.get_mut("a").unwrap();
        let origin = a.replica.origin();
        let write = |replica: &mut Replica, value: &'static str| {
            let (space, name) = (Space::Value, "k".into());
            replica.write(wall_ms, Key { space, name }, Some(value.into()), Time::ZERO)
        };
        a.is_silent = true;
        if is_pipelined {
            let changes = values.map(|value| write(&mut a.replica, value));
            changes.into_iter().for_each(|change| a.submit(change));
        } else {
            for value in values {
                let change = write(&mut a.replica, value);
                a.submit(change);
            }
        }
        world.run(2 * GAP);
        let a = world.pairs.get_mut("a").unwrap();
        a.is_silent = false;
        assert_eq!(a.replica.origin(), origin);
        world.run(30 * SECOND);
        assert_newest(&world);
        world.restart("a");
        world.run(5 * SECOND);
        assert_newest(&world);
    }
}
