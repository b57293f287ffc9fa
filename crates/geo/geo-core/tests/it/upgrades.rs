//! Writes belong to generations once every region can read them, and from then on a region of an
//! earlier release is refused.

use core::time::Duration;

use geo_core::{Access, GAP, Packet, Warning};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);

/// Runs for ten seconds, in which the packets of region `b` lack the marks of this release.
fn run_with_earlier_release(world: &mut World) {
    for _ in 0..90 {
        world.now = world.now.after(GAP);
        let moment = world.moment();
        for name in ["a", "b"] {
            let pair = world.pairs.get_mut(name).unwrap();
            pair.tick(moment);
            for (to, mut packet) in core::mem::take(&mut pair.sent) {
                if name == "b" {
                    packet = Packet::decode(&packet).unwrap().encode();
                }
                if let Some(receiver) = world.pairs.get_mut(&to) {
                    receiver.region.on_packet(moment, &packet).unwrap();
                }
            }
        }
    }
}

fn put(world: &mut World, region: &str, key: &str) {
    let wall_ms = world.moment().wall_ms;
    world.pairs.get_mut(region).unwrap().put(wall_ms, key, Some("v"));
}

fn has(world: &World, region: &str, key: &str) -> bool {
    world.pairs[region].replica.row(key.as_bytes()).is_some()
}

#[test]
fn generations_wait_for_the_last_region_and_outlast_a_restart() {
    let has_generations = |world: &World| world.pairs["a"].replica.has_generations();
    // Both start from the logs that an earlier release would have written.
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    for name in ["a", "b"] {
        for record in &mut world.pairs.get_mut(name).unwrap().log {
            record.changes.retain(|it| it.key != geo_core::generations_key());
        }
        world.restart(name);
    }
    // Region `b` stands in for an earlier release, so it must not enable them itself.
    world.rejoin("b", &["absent"]);
    put(&mut world, "a", "k");
    run_with_earlier_release(&mut world);
    assert!(has(&world, "b", "k") && !has_generations(&world));
    world.restart("b");
    for (is_cut, expected) in [(true, false), (false, true), (true, true)] {
        world.is_cut = is_cut;
        world.restart("a");
        world.run(10 * SECOND);
        assert_eq!(has_generations(&world), expected);
    }
}

#[test]
fn a_region_of_an_earlier_release_gets_nothing_until_it_is_upgraded() {
    for is_member in [false, true] {
        let mut world = World::new(if is_member { &["a", "b"] } else { &["a"] });
        world.run(5 * SECOND);
        if is_member {
            world.restart("b");
        } else {
            world.add("b", &["a"]);
        }
        put(&mut world, "a", "from a");
        put(&mut world, "b", "from b");
        run_with_earlier_release(&mut world);
        assert!(!has(&world, "b", "from a") && !has(&world, "a", "from b"));
        assert!(is_member || world.pairs["b"].region.access() == Access::Loading);
        let warnings = |world: &World| world.pairs["a"].region.warnings(world.moment());
        assert!(warnings(&world).contains(&Warning::Outdated("b".into())));
        assert!(world.pairs["a"].replica.has_generations());

        world.rejoin("b", &["a"]);
        world.run(10 * SECOND);
        assert!(has(&world, "b", "from a") && has(&world, "a", "from b"));
        assert_eq!(warnings(&world), []);
    }
}
