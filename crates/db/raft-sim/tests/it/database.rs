//! The database's guarantees to clients, and planted bugs that break them.
//!
//! Each bug must be found within a stated number of seeds, and the same runs must pass without it.

use kv_core::Planted;
use kv_core::planted::PlantedBug;
use raft_sim::{Coverage, Options, Outcomes, run};

#[test]
fn every_user_is_told_the_truth() {
    let (mut outcomes, mut coverage) = (Outcomes::default(), Coverage::default());
    for seed in (0x0dab_0000..0x0dab_0010).chain(0x200..0x204) {
        let summary = run(seed, &Options::draw_database(seed));
        let summary = summary.unwrap_or_else(|failure| panic!("{failure}"));
        outcomes.add(summary.told);
        coverage.add(summary.coverage);
    }
    // A run in which nothing happens proves nothing.
    assert!(outcomes.transactions > 1_000, "{outcomes}");
    assert!(outcomes.repeated > 100, "{outcomes}");
    assert!(outcomes.counted > 100 && outcomes.fenced > 10, "{outcomes}");
    assert!(outcomes.changes > 1_000 && outcomes.gone > 100, "{outcomes}");
    assert!(coverage.snapshots > 10 && coverage.deaths > 10, "{coverage}");
}

/// Searches for a bug, starting at seed 0.
#[expect(clippy::print_stdout, reason = "the rows of the table in the docs")]
fn hunt(bug: PlantedBug, seeds: u64, checkers: &[&str]) {
    let live = |seed, bug| {
        let mut options = Options::draw_database(seed);
        options.planted = Planted { bug };
        run(seed, &options).map_err(|failure| failure.violation)
    };
    let found = (0..seeds).find_map(|seed| Some((seed, live(seed, Some(bug)).err()?)));
    let Some((last, violation)) = found else {
        panic!("{bug:?} was not found in {seeds} seeds");
    };
    println!("| `{bug:?}` | {} | {seeds} | `{}` |", last + 1, violation.property);
    assert!(checkers.contains(&violation.property), "{violation:?}");
    for seed in 0..=last {
        assert!(live(seed, None).is_ok(), "seed {seed} without the bug");
    }
}

#[test]
fn a_session_that_a_snapshot_lost() {
    hunt(PlantedBug::SessionsNotInSnapshots, 20, &["sessions"]);
}

#[test]
fn the_answer_of_another_request() {
    hunt(PlantedBug::AnswerOfAnother, 10, &["sessions"]);
}

#[test]
#[should_panic(expected = "the locks are charged their size")]
fn the_state_machine_notices_waiters_that_stay_charged() {
    for seed in 0..10 {
        let planted = Planted { bug: Some(PlantedBug::WaitersStayCharged) };
        run(seed, &Options { planted, ..Options::draw_database(seed) }).unwrap();
    }
}

#[test]
#[should_panic(expected = "the queue knows its size")]
fn the_group_notices_that_its_queue_leaks_bytes() {
    let planted_in_group = group_core::Planted { leaks_queue_bytes: true };
    run(0, &Options { planted_in_group, ..Options::draw_database(0) }).unwrap();
}

#[test]
fn a_token_that_is_compared_the_wrong_way_round() {
    hunt(PlantedBug::OldTokensPass, 20, &["locks"]);
}

#[test]
fn a_watch_that_skips_what_is_gone() {
    hunt(PlantedBug::WatchSkipsCompacted, 10, &["watches"]);
}

#[test]
fn half_of_a_transaction() {
    hunt(PlantedBug::HalfTransaction, 4, &["transactions"]);
}
