//! The write clock is never behind the system clock, and a step back does not move it.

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
fn a_step_back_moves_nothing_and_is_reported() {
    for names in [&["a", "b"][..], &["a", "b", "c"]] {
        for (off_ms, is_cut) in [(-HOUR_MS, false), (-11_000, true)] {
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
fn a_fast_clock_leads_no_other_region_and_leaves_no_trace() {
    for names in [&["a", "b"][..], &["a", "b", "c"]] {
        let mut world = store(names);
        set_clock(&mut world, "a", HOUR_MS);
        world.run(40 * SECOND);
        let status = world.pairs["b"].region.status(world.moment_of("b"));
        assert_eq!((status.correction_ms, status.peers[0].ahead_ms), (0, Some(HOUR_MS)));
        set_clock(&mut world, "a", 0);
        world.run(4 * SECOND);
        assert_time(&mut world, 2, 0);
    }
}

/// A suspension stops the monotonic clock, so it looks like a step of the system clock.
#[test]
fn a_suspension_counts_at_once() {
    for (names, is_cut) in [(&["a"][..], false), (&["a", "b"], false), (&["a", "b"], true)] {
        let mut world = store(names);
        world.is_cut = is_cut;
        names.iter().for_each(|name| set_clock(&mut world, name, HOUR_MS));
        assert_time(&mut world, 5, HOUR_MS);
    }
}

#[test]
fn a_suspension_counts_in_a_region_whose_clock_is_slow() {
    for suspended_ms in [30_000, 2 * HOUR_MS] {
        let mut world = store(&["a", "b"]);
        world.is_cut = true;
        set_clock(&mut world, "a", -HOUR_MS);
        assert_time(&mut world, 5, 0);
        set_clock(&mut world, "a", suspended_ms - HOUR_MS);
        set_clock(&mut world, "b", suspended_ms);
        assert_time(&mut world, 5, suspended_ms);
        set_clock(&mut world, "a", suspended_ms);
        assert_time(&mut world, 5, suspended_ms);
    }
}

fn confirm(world: &mut World, region: &str) -> Result<i64, &'static str> {
    let moment = world.moment_of(region);
    world.pairs.get_mut(region).unwrap().region.confirm_clock(moment)
}

#[test]
fn an_operator_sets_it_back_unless_a_majority_is_ahead() {
    let mut world = store(&["a", "b"]);
    world.is_cut = true;
    ["a", "b"].iter().for_each(|name| set_clock(&mut world, name, -HOUR_MS));
    assert_time(&mut world, 5, 0);
    for region in ["a", "b"] {
        assert_eq!(confirm(&mut world, region), Ok(-HOUR_MS));
        assert_eq!(confirm(&mut world, region), Ok(0));
    }
    world.run(SECOND);
    assert_time(&mut world, 5, -HOUR_MS);

    let mut world = store(&["a", "b", "c"]);
    set_clock(&mut world, "a", -HOUR_MS);
    world.run(5 * SECOND);
    assert!(confirm(&mut world, "a").unwrap_err().contains("a majority"));
    assert_time(&mut world, 5, 0);
}

#[test]
fn a_region_that_joins_or_restarts_with_a_slow_clock_adopts_its_peers_time() {
    let mut world = store(&["a"]);
    set_clock(&mut world, "b", -HOUR_MS);
    world.add("b", &["a"]);
    for restarts in ["b", "a", "b"] {
        world.run(3 * SECOND);
        assert_time(&mut world, 5, 0);
        world.restart(restarts);
    }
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
