//! `WATCH` of missing keys while slots move, leaders change and replicas restart from snapshots.

use shard_sim::{Summary, run_watches};

#[test]
fn a_watch_sees_its_key_come_and_go_and_no_other() {
    let mut total = Summary::default();
    for seed in 0..8 {
        total += run_watches(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    assert!(total.writes >= 150 && total.across >= 30 && total.handovers >= 40, "{total:?}");
}
