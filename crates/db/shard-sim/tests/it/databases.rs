//! Lazy flushes and swaps, and staged large strings, under all faults.

use shard_sim::{Planted, run_databases};

#[test]
fn overlapping_flushes_and_swaps_are_atomic_while_slots_migrate() {
    let run = |seed| run_databases(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    assert!((0..6).map(run).max() >= Some(3));
}

#[test]
fn a_swap_that_only_some_groups_run_is_found() {
    assert!((0..60).any(|seed| run_databases(seed, Some(Planted::DecisionUnasked)).is_err()));
}
