//! Rolling upgrades. A node held at an older feature level stands in for an old release: it sends
//! and stores the same bytes. `kontiki-db` tests the upgrade from lower levels.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_core::{Command, Reply};
use kv_node::config::{Cluster, Config};
use kv_node::node::{Feature, Node, StartError};
use stdx::NodeId;

use crate::cluster::{TestCluster, n, within};
use crate::members::{joining, started};
use crate::shards::{change, get, group, run, set};

const OLD: u32 = Feature::LEVEL_MIN;
const NEW: u32 = Feature::LEVEL_MAX;

fn old(config: &mut Config) {
    config.feature_level_max = OLD;
}

async fn old_cluster(size: u64) -> TestCluster {
    let mut cluster = TestCluster::new(size);
    cluster.tune = old;
    for id in 1..=size {
        cluster.start(n(id)).await;
    }
    cluster.leader().await;
    cluster.tune = |_| {};
    cluster
}

async fn restart(cluster: &mut TestCluster, id: NodeId) {
    cluster.shut_down(id).await;
    cluster.start(id).await;
    cluster.leader().await;
}

fn level(node: &Node) -> u32 {
    node.handle().monitor().feature_levels().enabled
}

fn levels(cluster: &TestCluster) -> Vec<u32> {
    cluster.nodes.values().map(level).collect()
}

async fn until_enabled(cluster: &TestCluster) {
    let everywhere = |_: &[_]| levels(cluster).iter().all(|it| *it == NEW);
    cluster.until("the new level", everywhere).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sharded_cluster_is_upgraded_under_load_and_stays_upgraded() {
    let mut cluster = old_cluster(3).await;
    let nodes = vec![n(1), n(2), n(3)];
    change(&cluster.handle(n(1)), |it| it.join(group(2), nodes.clone())).await;
    let mut count = 0;
    for (id, client) in [(1, 2), (2, 3), (3, 1)] {
        assert_eq!(levels(&cluster), [OLD; 3], "before node {id}");
        let (handle, stop) = (cluster.handle(n(client)), Arc::<AtomicBool>::default());
        let is_stopped = Arc::clone(&stop);
        let load = tokio::spawn(async move {
            while !is_stopped.load(Ordering::Relaxed) {
                count += 1;
                // One key in each group.
                for key in [b"a", b"b"] {
                    let reply = run(&handle, &Command::Increment { key, by: 1 }).await;
                    assert_eq!(reply, Reply::Integer(count));
                }
            }
            count
        });
        restart(&mut cluster, n(id)).await;
        stop.store(true, Ordering::Relaxed);
        count = load.await.unwrap();
    }
    until_enabled(&cluster).await;
    for id in 1..=3 {
        cluster.kill(n(id));
    }
    let mut downgraded = cluster.config(n(3));
    old(&mut downgraded);
    let error = cluster.try_start_with(downgraded).await.unwrap_err();
    assert!(matches!(error, StartError::FeatureLevel { .. }), "{error}");
    cluster.start(n(1)).await;
    assert_eq!(levels(&cluster), [NEW], "without any peer");
    cluster.start(n(2)).await;
    let found = get(&cluster.handle(n(2)), "a").await;
    assert_eq!(found, Some(count.to_string()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_is_reversible_while_an_old_member_is_down() {
    let mut cluster = old_cluster(3).await;
    restart(&mut cluster, n(1)).await;
    restart(&mut cluster, n(2)).await;
    cluster.shut_down(n(3)).await;
    cluster.leader().await;
    cluster.tune = old;
    restart(&mut cluster, n(2)).await;
    cluster.tune = |_| {};
    restart(&mut cluster, n(2)).await;
    assert_eq!(levels(&cluster), [OLD; 2]);
    let leader = cluster.handle(cluster.leader().await);
    within("the removal", leader.admin().remove_member(n(3))).await.unwrap();
    until_enabled(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_newest_level_at_once_and_refuses_old_nodes() {
    let mut cluster = TestCluster::new(3);
    cluster.start(n(1)).await;
    assert_eq!(levels(&cluster), [NEW]);
    cluster.start(n(2)).await;
    set(&cluster.handle(n(2)), "key", "value").await;
    assert_eq!(levels(&cluster), [NEW; 2], "node 3 has never started");
    let mut config = joining(&cluster, n(4), n(1));
    old(&mut config);
    let refused = within("the refusal", Node::start(config.validate().unwrap())).await;
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("n4 is too old for this cluster"), "{error}");
    assert_eq!(cluster.handle(n(1)).monitor().status().members.len(), 3);
    let joined = started(joining(&cluster, n(4), n(1))).await;
    assert_eq!(level(&joined), NEW);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_nodes_take_the_level_of_an_old_cluster() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = old;
    cluster.start(n(1)).await;
    cluster.start(n(2)).await;
    set(&cluster.handle(n(1)), "key", "value").await;
    cluster.tune = |_| {};
    cluster.start(n(3)).await;
    let joined = started(joining(&cluster, n(4), n(1))).await;
    cluster.nodes.insert(n(4), joined);
    cluster.assert_agreement().await;
    assert_eq!(levels(&cluster), [OLD; 4]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_alone_is_upgraded_when_it_starts() {
    for kind in [Cluster::Single, Cluster::Embedded] {
        let mut cluster = old_cluster(1).await;
        assert_eq!(levels(&cluster), [OLD]);
        cluster.shut_down(n(1)).await;
        let config = Config { cluster: kind, ..cluster.config(n(1)) };
        let node = cluster.try_start_with(config).await.unwrap();
        assert_eq!(level(&node), NEW);
    }
}
