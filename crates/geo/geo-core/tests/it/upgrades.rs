//! Writes belong to generations only while every region can read them.

use core::time::Duration;

use geo_core::{GAP, Packet};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);

/// Runs for five seconds, in which all packets lack the marks of this release.
fn run_with_earlier_release(world: &mut World) {
    for _ in 0..45 {
        world.now = world.now.after(GAP);
        let moment = world.moment();
        for name in ["a", "b"] {
            let pair = world.pairs.get_mut(name).unwrap();
            pair.tick(moment);
            for (to, packet) in core::mem::take(&mut pair.sent) {
                let packet = Packet::decode(&packet).unwrap().encode();
                world.pairs.get_mut(&to).unwrap().region.on_packet(moment, &packet).unwrap();
            }
        }
    }
}

#[test]
fn generations_wait_for_the_last_region_and_outlast_a_restart() {
    let has_generations = |world: &World| world.pairs["a"].replica.has_generations();
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    run_with_earlier_release(&mut world);
    for (is_cut, expected) in [(true, false), (false, true), (true, true)] {
        world.is_cut = is_cut;
        world.restart("a");
        world.run(10 * SECOND);
        assert_eq!(has_generations(&world), expected);
    }
}
