//! Cross-shard transactions, under all faults.

use shard_sim::{Planted, Scale, Summary, run_bank};

/// Seeds within which a planted bug must be found.
const SEEDS: u64 = 50;

#[test]
fn money_is_conserved_and_half_of_a_transfer_is_never_visible() {
    let mut sum = Summary::default();
    for seed in 0..10 {
        sum += run_bank(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    assert!(sum.across >= 200 && sum.handovers >= 100, "{sum:?}");
}

#[test]
fn each_planted_mistake_of_transactions_is_found() {
    for planted in [
        Planted::NameDropped,
        Planted::DecisionUnasked,
        Planted::KeysHeldForEver,
        Planted::SessionsStay,
    ] {
        let is_found = (0..SEEDS).any(|seed| run_bank(seed, Some(planted)).is_err());
        assert!(is_found, "{planted:?} is not found in {SEEDS} seeds");
    }
}

#[test]
fn ten_groups_write_seven_times_as_much_as_one_at_least() {
    let [one, ten] = [1, 10].map(|groups| Scale::of(groups).expect("nothing fails"));
    assert!(one.writes > 200 && ten.writes >= 7 * one.writes, "{one:?} {ten:?}");
}

#[test]
fn twenty_groups_that_give_slots_at_once_do_not_stand_in_each_others_way() {
    let twenty = Scale::of(20).expect("nothing fails");
    assert!(twenty.rebalance.as_secs() < 9, "{twenty:?}");
}

/// A leader and its deposed predecessor proposed the same migration. The loser's reply was lost, so
/// both drove it, and the stale replica's copy of a key overwrote an acknowledged write.
#[test]
fn a_migration_has_one_driver_although_two_leaders_propose_it() {
    assert_eq!(run_bank(79, None).err(), None);
}
