//! Planted bugs: each is found within a stated number of seeds, by a property that it breaks.

use core::time::Duration;

use geo_core::PlantedBug;
use geo_sim::{Plant, Scenario, run_guarantees, run_with};

#[track_caller]
fn finds(bug: PlantedBug, plant: Plant, expected: &[&str], seeds: u64) {
    for seed in 0..seeds {
        let mut scenario = Scenario::draw(seed);
        scenario.plant = plant;
        if seed % 2 == 1 {
            // Slow syncs expose actions that do not wait for durability.
            scenario.disk.sync_mean = Duration::from_millis(1_500);
        }
        if let Err(failure) = run_with(&scenario) {
            let property = failure.violation.property;
            assert!(
                expected.contains(&property),
                "seed {seed} fails for another reason: {failure}"
            );
            return;
        }
    }
    panic!("{bug:?} is not found within {seeds} seeds");
}

macro_rules! plant {
    ($bug:ident) => {
        |region, actor| {
            region.planted = Some(PlantedBug::$bug);
            actor.planted = Some(PlantedBug::$bug);
        }
    };
}

const AGREE: &str = "regions agree";
const LAST: &str = "the last writer wins";
const SESSION: &str = "a session never goes back";
const COINS: &str = "no coin is spent twice";

#[test]
fn sim_finds_stamps_from_the_wall_clock_alone() {
    finds(
        PlantedBug::WallClockOnly,
        plant!(WallClockOnly),
        // Tombstones are never collected either: a writer that doesn't advance its clock may still
        // write something older. And a counter's running total can lose against its earlier one.
        &[AGREE, LAST, SESSION, "counters add up"],
        50,
    );
}

#[test]
fn sim_finds_an_early_collection() {
    finds(PlantedBug::EarlyCollection, plant!(EarlyCollection), &[AGREE, LAST, SESSION], 3_000);
}

#[test]
fn sim_finds_an_early_acknowledgement() {
    finds(PlantedBug::EarlyReceipt, plant!(EarlyReceipt), &[AGREE, LAST, SESSION], 3_000);
}

#[test]
fn sim_finds_a_packet_that_is_skipped() {
    finds(PlantedBug::LostSkipped, plant!(LostSkipped), &[AGREE, LAST, SESSION], 3_000);
}

#[test]
fn sim_finds_an_obsolete_write_that_is_applied() {
    finds(PlantedBug::OldNewsTaken, plant!(OldNewsTaken), &[AGREE, LAST, SESSION], 3_000);
}

#[test]
fn sim_finds_coins_of_others_that_are_spent() {
    finds(PlantedBug::ForeignCoins, plant!(ForeignCoins), &[COINS], 3_000);
}

#[test]
fn sim_finds_a_partial_feed_that_counts_as_complete() {
    finds(PlantedBug::HalfIsAll, plant!(HalfIsAll), &[AGREE, LAST, SESSION], 3_000);
}

/// Each of these bugs breaks one of the guarantees for expiry,
/// and in some histories the others too.
#[test]
fn sim_finds_a_breach_of_each_guarantee_for_expiry() {
    let cases: [(Plant, &str); 3] = [
        (plant!(ExpiredKeysErased), "a right clock shows every write until its deadline"),
        (plant!(SuspensionIgnored), "a region that has heard a peer sets no early deadline"),
        (plant!(TimeNeverGoesBack), "correcting a clock makes the hidden keys visible again"),
    ];
    for (plant, guarantee) in cases {
        let is_found = |seed: &u64| {
            let scenario = Scenario { plant, regions: 2, actors: 1, ..Scenario::draw(*seed) };
            run_guarantees(&scenario).is_err_and(|it| it.property == guarantee)
        };
        let seed = (0..300).find(is_found).unwrap_or_else(|| panic!("never broken: {guarantee}"));
        run_guarantees(&Scenario { regions: 2, actors: 1, ..Scenario::draw(seed) }).unwrap();
    }
}
