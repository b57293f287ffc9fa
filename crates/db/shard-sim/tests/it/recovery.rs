//! The recovery of groups that have lost their majority, under all faults.

use shard_sim::{Planted, RecoverySummary, run_recovery};

#[test]
fn a_recovery_keeps_all_that_a_survivor_held_whatever_was_in_flight() {
    let mut summary = RecoverySummary::default();
    for seed in 0..12 {
        run_recovery(seed, None, &mut summary).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    let RecoverySummary { groups, passing, prepared, flushing, stale, emptied, returned } = summary;
    let cases = [groups, passing, prepared, flushing, stale, emptied, returned];
    assert!(!cases.contains(&0), "{summary:?}");
}

#[test]
fn each_planted_mistake_of_a_recovery_is_found() {
    for planted in [Planted::LogTailDropped, Planted::StaleSlotsKept] {
        let fails = |seed| run_recovery(seed, Some(planted), &mut RecoverySummary::default());
        assert!((0..30).any(|seed| fails(seed).is_err()), "{planted:?}");
    }
}
