//! The router and keyspace-wide commands, under all faults.

use shard_sim::{Planted, Summary, run_bank, run_keyspace, run_pipelines};

/// Seeds within which a planted bug must be found.
const SEEDS: u64 = 60;

type Run = fn(u64, Option<Planted>) -> Result<Summary, String>;

fn total(run: Run) -> Summary {
    let mut total = Summary::default();
    for seed in 0..8 {
        total += run(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    total
}

#[test]
fn pipelines_match_a_sequential_model_and_refused_commands_have_no_effect() {
    let total = total(run_pipelines);
    assert!(total.writes >= 1_000 && total.handovers >= 50, "{total:?}");
}

#[test]
fn counts_and_listings_never_show_half_of_a_rename_or_a_flush() {
    let total = total(run_keyspace);
    assert!(total.across >= 200 && total.handovers >= 50, "{total:?}");
    assert!(total.writes >= 16, "{total:?}");
}

#[test]
fn each_planted_routing_bug_is_found() {
    let cases: [(Run, Planted); 4] = [
        (run_pipelines, Planted::PipelineReordered),
        (run_keyspace, Planted::KeyspaceScattered),
        (run_keyspace, Planted::ReadUnvalidated),
        (run_bank, Planted::ReadUnvalidated),
    ];
    for (run, planted) in cases {
        let found = (0..SEEDS).find(|seed| run(*seed, Some(planted)).is_err());
        let seed = found.unwrap_or_else(|| panic!("{planted:?} is not found in {SEEDS} seeds"));
        println!("{planted:?} is found with seed {seed}");
    }
}
