//! A region that cannot read generations is refused until it is upgraded.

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

        world.rejoin("b", &["a"]);
        world.run(10 * SECOND);
        assert!(has(&world, "b", "from a") && has(&world, "a", "from b"));
        assert_eq!(warnings(&world), []);
    }
}
