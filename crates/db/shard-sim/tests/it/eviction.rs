//! Eviction while slots move, leaders change and deletions arrive late.

use shard_sim::run_eviction;

#[test]
fn eviction_spares_keys_that_lost_their_deadline_and_stops_at_the_limit() {
    let run = |seed| run_eviction(seed, false).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let evicted: Vec<_> = (0..12).map(run).collect();
    assert!(evicted.iter().sum::<u64>() >= 50, "{evicted:?}");
}

#[test]
fn an_evictor_that_ignores_versions_is_found() {
    assert!((0..20).any(|seed| run_eviction(seed, true).is_err_and(|it| it.contains("deadline"))));
}
