//! Idempotency records replicate, survive a restart, and expire.

use core::time::Duration;

use geo_core::KeyReused;

use crate::regions::World;

#[test]
fn a_record_is_kept_in_every_region_for_a_day() {
    let mut world = World::new(&["a", "b"]);
    world.run(Duration::from_secs(3));
    world.act("a", |a, now| a.record(now, b"key", b"request", [7, 8]));
    world.run(Duration::from_secs(1));
    world.restart("a");
    for (hours, expected) in [(0, Some([7, 8])), (23, Some([7, 8])), (1, None)] {
        world.now = world.now.after(Duration::from_hours(hours));
        world.run(Duration::from_secs(10));
        for pair in world.pairs.values() {
            assert_eq!(pair.replica.recall(b"key", b"request"), Ok(expected));
            let other = pair.replica.recall(b"key", b"another");
            assert_eq!(other, expected.map_or(Ok(None), |_| Err(KeyReused)));
            assert_eq!(pair.replica.table().deleted(), 0);
        }
    }
}
