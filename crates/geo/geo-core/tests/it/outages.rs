//! Deletions take bounded memory while a region is unreachable, and none is undone by its return.

use core::time::Duration;

use geo_core::{Change, Entry, Key, Space};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);

fn write(world: &mut World, region: &str, keys: impl Iterator<Item = String>, value: Option<&str>) {
    let wall_ms = world.moment().wall_ms;
    keys.for_each(|key| world.pairs.get_mut(region).unwrap().put(wall_ms, &key, value));
}

fn keys(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |number| format!("{prefix}{number}"))
}

#[test]
fn many_tombstones_are_collected_without_the_absent_region_and_few_are_kept() {
    // A restarted region cannot tell that a silent `--join` address is the absent region's.
    for (count, kept, has_alias) in
        [(10, 20, false), (200, 0, false), (10, 20, true), (200, 0, true)]
    {
        let mut world = World::with_packets_of(8 << 10, &["a", "b"]);
        world.run(5 * SECOND);
        write(&mut world, "b", keys("old", 10).chain(keys("kept", 1)), Some("v"));
        world.run(5 * SECOND);
        world.is_cut = true;
        write(&mut world, "b", keys("absent", 1), Some("v"));
        if has_alias {
            world.rejoin("a", &["b.example.org"]);
        }
        world.run(5 * SECOND);
        write(&mut world, "a", keys("old", 10).chain(keys("new", count)), None);
        world.run(30 * SECOND);
        let table = world.pairs["a"].replica.table();
        assert_eq!((table.deleted(), world.pairs["a"].region.table().deleted()), (kept, kept));

        world.is_cut = false;
        world.run(15 * SECOND);
        for pair in world.pairs.values() {
            let names: Vec<_> = pair.contents().into_iter().map(|(name, _)| name).collect();
            assert_eq!(names, ["absent0", "kept0"]);
            assert!(has_alias || pair.region.table().deleted() == 0);
        }
    }
}

#[test]
fn many_evictions_of_the_absent_region_s_own_writes_are_collected_and_still_reach_it() {
    for (count, kept, restarts) in [(10, 10, false), (200, 0, false), (200, 0, true)] {
        let mut world = World::with_packets_of(8 << 10, &["a", "b"]);
        world.run(5 * SECOND);
        write(&mut world, "b", keys("old", count).chain(keys("kept", 1)), Some("v"));
        world.run(5 * SECOND);
        world.is_cut = true;
        let pair = world.pairs.get_mut("a").unwrap();
        for (name, Entry { stamp, .. }) in pair.contents().into_iter().skip(1) {
            let eviction = Entry { stamp, seen: stamp.time, value: None };
            pair.submit(Change::new(Key { space: Space::Value, name }, eviction));
        }
        if restarts {
            world.restart("a");
        }
        world.run(40 * SECOND);
        assert_eq!(world.pairs["a"].region.table().deleted(), kept, "{count}, {restarts}");

        world.is_cut = false;
        world.run(15 * SECOND);
        for pair in world.pairs.values() {
            let names: Vec<_> = pair.contents().into_iter().map(|(name, _)| name).collect();
            assert_eq!(names, ["kept0"], "{count}, {restarts}");
        }
    }
}
