//! A wall clock that steps back loses no acknowledged write.

use core::time::Duration;

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);

/// The true time, as an offset that leaves room to step back.
const TRUE_MS: u64 = 7_200_000;

/// `us` overwrites and deletes keys while `eu` is stopped, before and after a clock steps back.
fn check(slow: &str, step_s: u64, idle_s: u32, restarts: bool) {
    let mut world = World::new(&["eu", "us"]);
    world.ahead_ms = ["eu", "us"].map(|name| (name.into(), TRUE_MS)).into();
    world.run(30 * SECOND);
    for key in ["before", "after", "deleted"] {
        world.put("eu", key, Some("old"));
    }
    world.run(SECOND);
    let eu = world.pairs.remove("eu").unwrap();
    world.run(idle_s * SECOND);
    world.put("us", "before", Some("newer"));
    world.put("us", "before", Some("newest"));
    world.run(SECOND);
    world.ahead_ms.insert(slow.into(), TRUE_MS - step_s * 1_000);
    if restarts {
        world.restart("us");
    }
    world.run(SECOND);
    world.put("us", "deleted", None);
    world.put("us", "after", Some("newer"));
    world.put("us", "after", Some("newest"));
    world.run(2 * SECOND);
    world.pairs.insert("eu".into(), eu);
    world.restart("eu");
    world.run(40 * SECOND);
    for (region, pair) in &world.pairs {
        let values: Vec<_> = pair.contents().into_iter().map(|(_, it)| it.value).collect();
        let newest = Some("newest".into());
        let case = format!("{region}: {slow} {step_s} s back, idle {idle_s} s, {restarts}");
        assert_eq!(values, [newest.clone(), newest], "{case}");
    }
}

#[test]
fn writes_made_while_the_other_region_is_stopped_survive() {
    for slow in ["us", "eu"] {
        for step_s in [12, 30, 3_600] {
            for idle_s in [0, 10, 25, 100] {
                check(slow, step_s, idle_s, false);
                check(slow, step_s, idle_s, true);
            }
        }
    }
}

#[test]
fn a_write_at_the_moment_a_slow_clock_is_set_forward_replicates() {
    let mut world = World::new(&["eu", "us"]);
    world.ahead_ms = ["eu", "us"].map(|name| (name.into(), TRUE_MS)).into();
    world.run(5 * SECOND);
    world.put("us", "key", Some("old"));
    world.run(SECOND);
    world.ahead_ms.insert("us".into(), TRUE_MS - 3_600_000);
    world.run(10 * SECOND);
    world.ahead_ms.insert("us".into(), TRUE_MS - 30_000);
    world.put("us", "key", Some("new"));
    world.run(10 * SECOND);
    world.ahead_ms.insert("us".into(), TRUE_MS);
    world.run(60 * SECOND);
    for pair in world.pairs.values() {
        assert_eq!(pair.contents()[0].1.value, Some("new".into()));
    }
}
