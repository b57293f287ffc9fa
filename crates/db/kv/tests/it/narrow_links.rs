//! Large writes over links that carry 64 Mbit/s.

use std::time::Duration;

use kv_node::config::Config;
use stdx::NodeId;

use crate::cluster::{TestCluster, read, write};
use crate::switch::Switch;

const VALUE_BYTES: usize = 14_000_000;

/// The follower's replies and the leader's heartbeats both have to overtake the value.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_write_through_a_follower_causes_no_election_and_is_sent_once() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| {
        config.raft = Config::default().raft;
        config.execute_timeout = Duration::from_secs(2);
    };
    let switch = Switch::start(&mut cluster).await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.nodes.keys().copied().filter(|it| *it != leader).collect();
    let term = cluster.handle(leader).monitor().status().term;
    switch.narrow(8_000_000);
    let value = "v".repeat(VALUE_BYTES);
    write(&cluster.handle(others[0]), "large", &value).await;
    for node in others {
        assert!(read(&cluster.handle(node), "large").await.is_some_and(|it| it == value));
    }
    assert_eq!(cluster.leader().await, leader);
    assert_eq!(cluster.handle(leader).monitor().status().term, term);
    // To the leader, and to both followers.
    assert_eq!(switch.sent_bytes() / VALUE_BYTES, 3);
}
