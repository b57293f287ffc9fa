//! Store time follows a majority of clocks, and no single one.

use core::time::Duration;

use geo_core::{
    Change, Entry, GAP, Incarnation, Key, Origin, Record, Shift, Space, Stamp, Time, Vector,
    Warning,
};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: i64 = 3_600_000;

/// The true time, as an offset that leaves room to step back.
const TRUE_MS: u64 = 7_200_000;

fn set_clock(world: &mut World, region: &str, off_ms: i64) {
    world.ahead_ms.insert(region.into(), TRUE_MS.saturating_add_signed(off_ms));
}

fn store(names: &[&str]) -> World {
    let mut world = World::new(&[]);
    for (at, name) in names.iter().enumerate() {
        set_clock(&mut world, name, 0);
        world.add(name, &names[..at]);
    }
    world.run(5 * SECOND);
    world
}

/// Runs, and asserts at every tick that all actors' time is this far from the true time.
#[track_caller]
fn assert_time(world: &mut World, seconds: u32, off_ms: i64) {
    let names: Vec<_> = world.pairs.keys().cloned().collect();
    for _ in 0..seconds * 9 {
        for name in &names {
            let wall_ms = world.read_clocks(name);
            let time_ms = world.pairs[name].replica.reference_ms(wall_ms).cast_signed();
            let found_ms = time_ms - (world.moment().wall_ms + TRUE_MS).cast_signed();
            assert!(found_ms.abs_diff(off_ms) <= 300, "{name} is {found_ms} ms off");
        }
        world.run(GAP);
    }
}

#[test]
fn a_minority_of_clocks_moves_nothing_and_is_reported() {
    for names in [&["a", "b"][..], &["a", "b", "c"]] {
        for (off_ms, is_cut) in
            [(HOUR_MS, false), (-HOUR_MS, false), (11_000, true), (-11_000, true)]
        {
            let mut world = store(names);
            world.is_cut = is_cut;
            set_clock(&mut world, "a", off_ms);
            assert_time(&mut world, 40, 0);
            for name in if is_cut { &names[..1] } else { names } {
                let warnings = world.pairs[*name].region.warnings(world.moment_of(name));
                assert!(warnings.contains(&Warning::ClockOff("a".into())), "{warnings:?}");
            }
            set_clock(&mut world, "a", 0);
            assert_time(&mut world, 2, 0);
        }
    }
}

#[test]
fn a_majority_of_clocks_steps_store_time_after_half_a_minute() {
    for (names, count) in [(&["a"][..], 1), (&["a", "b"], 2), (&["a", "b", "c"], 2)] {
        for off_ms in [HOUR_MS, -HOUR_MS] {
            let mut world = store(names);
            names[..count].iter().for_each(|name| set_clock(&mut world, name, off_ms));
            assert_time(&mut world, 29, 0);
            world.run(8 * SECOND);
            assert_time(&mut world, 5, off_ms);
        }
    }
}

fn confirm(world: &mut World, region: &str) -> Result<i64, &'static str> {
    let moment = world.moment_of(region);
    world.pairs.get_mut(region).unwrap().region.confirm_clock(moment)
}

#[test]
fn the_latest_confirmed_clock_sets_the_time_of_all_regions_and_outlasts_a_restart() {
    for names in [&["a", "b"][..], &["a", "b", "c"]] {
        for (off_ms, is_cut) in
            [(HOUR_MS, false), (-HOUR_MS, false), (HOUR_MS, true), (-HOUR_MS, true)]
        {
            let mut world = store(names);
            set_clock(&mut world, "a", off_ms);
            set_clock(&mut world, "c", -off_ms);
            for (region, step_ms, time_ms) in [("a", off_ms, off_ms), ("b", -off_ms, 0)] {
                world.is_cut = is_cut;
                world.run(5 * SECOND);
                assert!(confirm(&mut world, region).unwrap().abs_diff(step_ms) <= 300);
                assert_eq!(confirm(&mut world, region), Ok(0));
                world.is_cut = false;
                for _ in 0..2 {
                    world.run(4 * SECOND);
                    assert_time(&mut world, 35, time_ms);
                    world.restart(region);
                }
                world.run(4 * SECOND);
            }
        }
    }
}

#[test]
fn a_clock_is_not_confirmed_against_a_majority_or_while_joining() {
    let mut world = store(&["a", "b", "c"]);
    set_clock(&mut world, "a", HOUR_MS);
    for reason in ["still comparing", "a majority"] {
        assert!(confirm(&mut world, "a").unwrap_err().contains(reason));
        assert_time(&mut world, 5, 0);
    }
    world.add("d", &["a"]);
    assert!(confirm(&mut world, "d").unwrap_err().contains("joining"));
}

#[test]
fn a_region_that_joins_or_restarts_with_a_wrong_clock_adopts_store_time() {
    for off_ms in [HOUR_MS, -HOUR_MS] {
        let mut world = store(&["a"]);
        set_clock(&mut world, "b", off_ms);
        world.add("b", &["a"]);
        for restarts in ["b", "a", "b"] {
            world.run(3 * SECOND);
            assert_time(&mut world, 35, 0);
            world.restart(restarts);
        }
        world.run(3 * SECOND);
        world.put("a", "k", Some("v"));
        let stamp = world.pairs["a"].replica.get(b"k").unwrap().stamp;
        assert!(stamp.time.millis().abs_diff(world.moment_of("a").wall_ms) < 300);
    }
}

#[test]
fn a_small_step_that_is_taken_back_leaves_no_region_ahead() {
    let mut world = store(&["a", "b", "c"]);
    world.is_cut = true;
    set_clock(&mut world, "a", 8_000);
    world.run(4 * SECOND);
    set_clock(&mut world, "a", 0);
    world.is_cut = false;
    world.run(4 * SECOND);
    assert_time(&mut world, 2, 0);
}

#[test]
fn store_time_slews_back_and_never_runs_backwards() {
    let mut world = store(&["a"]);
    set_clock(&mut world, "a", -2_000);
    let mut before_ms = 0;
    for _ in 0..500 {
        let wall_ms = world.read_clocks("a");
        let time_ms = world.pairs["a"].replica.reference_ms(wall_ms);
        assert!(time_ms >= core::mem::replace(&mut before_ms, time_ms));
        world.run(GAP);
    }
    assert_time(&mut world, 1, -2_000);
}

#[test]
fn a_correction_that_an_earlier_release_has_logged_is_applied_and_replicated() {
    let mut world = World::new(&["a", "b"]);
    world.run(5 * SECOND);
    let now_ms = world.moment().wall_ms;
    let [old, new] = [7, 1 << 15].map(|number| Origin::new(Incarnation::new(1), number));
    let time = Time::of_millis(now_ms + HOUR_MS.unsigned_abs());
    let write = |name: &'static str, value| {
        let entry = Entry { stamp: Stamp { time, origin: old }, seen: Time::ZERO, value };
        Change::new(Key { space: Space::Value, name: name.into() }, entry)
    };
    let shift = Shift {
        from: Time::of_millis(now_ms + 11_000),
        by_ms: HOUR_MS.unsigned_abs(),
        resume: Time::of_millis(now_ms),
        writers: [(old, new)].into(),
    };
    let known = Vector::from_iter([(old, time)]);
    let records = [
        Record { changes: vec![write("k", Some("v".into()))], known, ..Record::default() },
        Record { shifts: vec![shift], ..Record::default() },
        Record { changes: vec![write("in flight", None)], ..Record::default() },
    ];
    let records = records.map(|it| Record::decode(&it.encode()).unwrap());
    world.pairs.get_mut("a").unwrap().log.extend(records);
    world.restart("a");
    world.run(10 * SECOND);
    for pair in world.pairs.values() {
        let stamp = pair.replica.get(b"k").unwrap().stamp;
        assert_eq!(stamp, Stamp { time: Time::of_millis(now_ms), origin: new });
        assert_eq!(pair.region.status(world.moment()).deleted, 0);
    }
}

#[test]
fn downtime_counts_in_a_lone_region_and_once_a_peer_or_an_operator_verifies_it() {
    for (names, is_healed) in [(&["a"][..], false), (&["a", "b"], false), (&["a", "b"], true)] {
        let mut world = store(names);
        let key = Key { space: Space::Wish, name: geo_core::EXPIRY_PREFIX.into() };
        world.act("a", |a, now| a.write(now, key, Some("deadline".into()), Time::ZERO));
        let written = world.pairs["a"].replica.clear();
        let unverified_ms = |world: &World| world.pairs["a"].replica.unverified_ms(written);
        (world.is_cut, world.now) = (true, world.now.after(3_600 * SECOND));
        world.restart("a");
        world.run(6 * SECOND);
        assert_eq!(unverified_ms(&world), if names.len() == 1 { 0 } else { HOUR_MS });
        if is_healed {
            world.is_cut = false;
        } else {
            assert_eq!(confirm(&mut world, "a"), Ok(0));
        }
        world.run(4 * SECOND);
        assert_eq!(unverified_ms(&world), 0);
    }
}
