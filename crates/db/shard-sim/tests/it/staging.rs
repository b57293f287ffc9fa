//! Staged transactions under all faults.

use shard_sim::{Planted, run_staged};

#[test]
fn staged_transactions_are_atomic_run_once_and_leave_no_chunk() {
    let run = |seed| run_staged(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let runs: Vec<_> = (0..3).map(run).collect();
    for workload in 0..runs[0].len() {
        assert!(runs.iter().map(|chunks| chunks[workload]).sum::<u64>() >= 10, "{runs:?}");
    }
}

#[test]
fn a_group_that_drops_its_chunks_without_asking_for_the_decision_is_found() {
    assert!((0..20).any(|seed| run_staged(seed, Some(Planted::DecisionUnasked)).is_err()));
}
