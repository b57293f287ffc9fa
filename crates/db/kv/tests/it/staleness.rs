//! Bounded-staleness reads: when a follower serves them locally, and when it refuses.

use std::convert::Infallible;
use std::time::Duration;

use kv_node::node::{Handle, ReadError};
use kv_resp::{Options, RespServer};
use stdx::NodeId;

use crate::cluster::{TestCluster, n, within, write};
use crate::frontends::Client;

/// Three nodes with one key. Also returns a follower.
async fn with_follower() -> (TestCluster, NodeId) {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| {
        config.leader_wait = Duration::from_millis(500);
        config.read_timeout = Duration::from_secs(1);
    };
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let leader = cluster.leader().await;
    write(&cluster.handle(leader), "key", "value").await;
    let follower = cluster.nodes.keys().copied().find(|id| *id != leader);
    (cluster, follower.unwrap())
}

/// Kills all other nodes, so that `left` has no quorum.
fn isolate(cluster: &mut TestCluster, left: NodeId) {
    for id in [1, 2, 3].map(n) {
        if id != left {
            cluster.kill(id);
        }
    }
}

fn holds_key(handle: &Handle, bound: Duration) -> Option<bool> {
    let found = handle
        .database()
        .read_within(bound, |view| Ok::<_, Infallible>(view.exists(b"key").unwrap()));
    found.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_answers_while_it_can_prove_how_old_its_data_is() {
    let (mut cluster, follower) = with_follower().await;
    let handle = cluster.handle(follower);
    let bound = Duration::from_secs(2);
    within("a proof", handle.database().wait_for_proof(bound)).await.unwrap();
    assert_eq!(holds_key(&handle, bound), Some(true));
    // The follower keeps refreshing its freshness proof in the background, for later reads.
    tokio::time::sleep(bound + Duration::from_millis(100)).await;
    assert_eq!(holds_key(&handle, bound), Some(true));
    isolate(&mut cluster, follower);
    cluster.until("the proof is too old", |_| holds_key(&handle, bound).is_none()).await;
    let refused = within("a refusal", handle.database().wait_for_proof(bound)).await;
    assert_eq!(refused, Err(ReadError::TooOld { bound }));
    assert_eq!(holds_key(&handle, 10 * bound), Some(true), "others bear it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_read_mode_lets_a_redis_client_read_at_a_partitioned_node() {
    let (mut cluster, follower) = with_follower().await;
    let options = Options {
        listen: "127.0.0.1:0".to_owned(),
        max_staleness: Duration::from_secs(60),
        ..Options::default()
    };
    let usual = RespServer::start(cluster.handle(follower), &options).unwrap();
    let options = Options { read_only: true, ..options };
    let frontend = RespServer::start(cluster.handle(follower), &options).unwrap();
    let [mut strict, mut client] = [&usual, &frontend].map(|it| Client::connect(it.local_addr()));
    // After one linearizable read, the node has the value locally.
    let value = strict.line("GET key");
    assert_eq!(value, "$5 value");
    assert_eq!(client.line("GET key"), value);
    isolate(&mut cluster, follower);
    assert_eq!(client.line("GET key"), value);
    assert_eq!(client.line("READWRITE"), "+OK");
    let refused = client.line("GET key");
    assert!(refused.starts_with("-CLUSTERDOWN"), "{refused}");
    assert_eq!(client.line("READONLY"), "+OK");
    assert_eq!(client.line("GET key"), value);
    assert_eq!(strict.line("READONLY"), "+OK");
    assert_eq!(strict.line("GET key"), refused);
    drop(strict);
    within("the end of the frontend", usual.shutdown()).await;
    drop(client);
    within("the end of the frontend", frontend.shutdown()).await;
}
