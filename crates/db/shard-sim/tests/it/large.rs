//! Clusters of 50 and of 500 nodes, through the failure of nodes, voters and a zone.

use std::time::Duration;

use shard_sim::{LargeCluster, run_large};

const FAILOVER_MAX: Duration = Duration::from_secs(3);

fn run(seed: u64, nodes: u64) -> LargeCluster {
    let found = run_large(seed, nodes).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    assert!(found.failover <= FAILOVER_MAX && found.transfers >= 100, "seed {seed}: {found:?}");
    found
}

#[test]
fn fifty_nodes_get_over_the_failure_of_a_standby_of_two_voters_and_of_a_zone() {
    for seed in 2..5 {
        run(seed, 50);
    }
}

#[test]
fn an_idle_standby_does_no_more_among_five_hundred_nodes_than_among_fifty() {
    let (few, many) = (run(1, 50), run(1, 500));
    println!("{few:?}\n{many:?}");
    assert!(many.standby_messages <= 2 * few.standby_messages, "{few:?}, {many:?}");
    assert!(many.standby_links <= 2 * few.standby_links, "{few:?}, {many:?}");
}
