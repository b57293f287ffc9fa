//! Seeds that must pass, runs that must be reproducible, and planted bugs that must be found.

mod links;
mod planted;
mod unchanged;

use core::time::Duration;

use geo_sim::{Scenario, run, run_guarantees, run_with};
use sim::{Fault, PlanStep};

/// The number of seeds in a normal test run. `cargo xtask sim geo` runs any number.
const SEEDS: u64 = 300;

#[test]
fn regions_converge_after_any_faults() {
    for seed in 0..SEEDS {
        if let Err(failure) = run(seed) {
            panic!("{failure}");
        }
    }
}

#[test]
fn the_guarantees_for_expiry_hold_in_stores_of_one_two_and_three_regions() {
    for seed in 0..30 {
        let scenario = Scenario { regions: 1 + seed % 3, actors: 1, ..Scenario::draw(seed) };
        run_guarantees(&scenario).unwrap_or_else(|it| panic!("seed {seed}: {it:?}"));
    }
}

/// Seeds that failed in the past.
const REGRESSIONS: [u64; 25] = [
    // A correction moved an earlier incarnation's stamps to a new origin, which never wrote again.
    // Its vector entry did not advance, and one of its tombstones was never collected.
    0x17c,
    // Regions collected tombstones before they had met, and then got older writes from each other.
    0xd54, 0x1325, 0x18f7,
    // The simulated disk failed a record before earlier ones had completed, which the log never
    // does. An actor then waited forever, and no tombstone was collected.
    0xf70, 0xc96,
    // After two clocks had been an hour ahead, a stale copy of a counter's part beat the part.
    0x1079,
    // Two clocks far ahead at once: the order of writes is only as exact as their corrections.
    0x1b4, 0x1866,
    // Clock offsets that were measured before a step outweighed those measured after it.
    0xa8,
    // A clock stepped back, and a write was moved behind one that its session had seen.
    0x27b, 0x951,
    // A correction moved writes behind an overwritten one that an actor still held.
    0x8dd,
    // After a restart, a correction moved writes behind an overwritten one that a peer still held.
    0x7a_076c,
    // A region served a session before it had met a peer, and then its clock stepped back.
    0x7a_2053, 0x7a_21d1,
    // An actor's clock stood still in the future while it overwrote other regions' writes. Moving
    // its writes back by the whole error of the wall clock put them behind those.
    0x7a_1ff6, 0x7a_2795, 0x7b_0053,
    // A slow clock was set forward and an actor still added its offset. The step then prevented the
    // correction of those timestamps.
    0x6d4, 0xa90,
    // After two corrections in a row, the vector entries of the moved writes never advanced.
    0xb0a,
    // A tombstone arrived without its vector entry, its writer lost its disk, and no tombstone was
    // collected again.
    0xc65,
    // A write lost on arrival, and a peer counted it as known before it had the winner.
    0x80_4da0,
    // A region that had refused every packet of its peer restarted, and corrected timestamps that
    // the peer held.
    0x80_35eb,
];

#[test]
fn seeds_that_have_failed_pass() {
    for seed in REGRESSIONS {
        if let Err(failure) = run(seed) {
            panic!("{failure}");
        }
    }
}

/// Seeds that failed in the past with slow syncs.
const SLOW_DISK_REGRESSIONS: [u64; 1] = [
    // A process corrected timestamps and crashed. Sessions then waited forever for its writers.
    0x463,
];

#[test]
fn seeds_that_have_failed_on_a_slow_disk_pass() {
    for seed in SLOW_DISK_REGRESSIONS {
        let mut scenario = Scenario::draw(seed);
        scenario.disk.sync_mean = Duration::from_millis(50);
        if let Err(failure) = run_with(&scenario) {
            panic!("{failure}");
        }
    }
}

/// Slow syncs prolong the time in which regions have met, but not yet recorded each other.
#[test]
fn regions_that_crash_while_they_found_a_store_stay_together() {
    for seed in 0..200 {
        let mut scenario = Scenario::draw(seed);
        (scenario.regions, scenario.trouble) = (2 + seed % 2, Duration::from_secs(8));
        scenario.disk.sync_mean = Duration::from_secs(1);
        scenario.plan.steps = vec![PlanStep {
            at: Duration::from_millis(500 + 20 * seed),
            fault: Fault::CrashAll,
            lasts: Duration::from_secs(1),
        }];
        if let Err(failure) = run_with(&scenario) {
            panic!("{failure}");
        }
    }
}

#[test]
fn a_seed_repeats_a_run() {
    for seed in [3, 17] {
        assert_eq!(run(seed).unwrap().hash, run(seed).unwrap().hash);
    }
    assert_ne!(run(3).unwrap().hash, run(17).unwrap().hash);
}
