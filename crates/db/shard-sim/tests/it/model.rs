//! Every data command against a sequential model under faults, and the request path's old faults
//! planted again.

use shard_sim::{RoutingBug, Summary, run_model};

/// Seeds within which a planted bug must be found.
const SEEDS: u64 = 60;

#[test]
fn replies_fit_the_order_of_the_connection_and_errors_keep_their_promise() {
    let mut total = Summary::default();
    for seed in 0..6 {
        total += run_model(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    assert!(total.writes >= 300 && total.handovers >= 60, "{total:?}");
}

/// The model's check must be what fails, not a general invariant of the simulator.
#[track_caller]
fn assert_found(bug: RoutingBug) {
    let found = (0..SEEDS).find_map(|seed| Some((seed, run_model(seed, Some(bug)).err()?)));
    let (seed, why) = found.unwrap_or_else(|| panic!("{bug:?} is not found in {SEEDS} seeds"));
    assert!(why.starts_with("no order explains"), "seed {seed}: {why}");
}

#[test]
fn a_reordered_pipeline_is_found() {
    assert_found(RoutingBug::RetryOvertaken);
}

#[test]
fn a_failing_read_of_64_keys_is_found() {
    assert_found(RoutingBug::WideReadFails);
}

#[test]
fn a_transaction_that_sees_one_group_is_found() {
    assert_found(RoutingBug::TransactionSeesOneGroup);
}

#[test]
fn a_flush_that_denies_its_effect_or_ignores_its_token_is_found() {
    assert_found(RoutingBug::FlushDeniesItsEffect);
    assert_found(RoutingBug::FlushIgnoresToken);
}

#[test]
fn an_idempotent_write_that_runs_twice_or_is_dropped_is_found() {
    assert_found(RoutingBug::ReplySavedAtWatchedKey);
    assert_found(RoutingBug::TokenSharedByUsers);
}

#[test]
fn a_listing_that_is_not_atomic_is_found() {
    assert_found(RoutingBug::ListingScattered);
}
