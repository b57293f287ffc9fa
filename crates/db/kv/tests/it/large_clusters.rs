//! Clusters of more than 16 nodes: standbys, their links, and the limit before an upgrade.

use std::collections::BTreeSet;

use kv_node::config::Config;
use kv_node::node::NodeStatus;
use stdx::NodeId;
use testkit::DEADLINE;
use testkit::clock::eventually;
use tokio::task::JoinSet;

use crate::cluster::{TestCluster, n, read, write};
use crate::members::{joining, started};

fn voters(status: &NodeStatus) -> BTreeSet<NodeId> {
    status.members.iter().filter(|it| it.voter).map(|it| it.node_id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_cluster_has_five_voters_and_all_vote_again_when_it_shrinks() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.raft = Config::default().raft;
    cluster.start(n(1)).await;
    let first = cluster.handle(cluster.leader().await);
    write(&first, "key", "value").await;
    let configs = (2..=17).map(|id| Config { learner: id == 17, ..joining(&cluster, n(id), n(1)) });
    for node in configs.map(started).collect::<JoinSet<_>>().join_all().await {
        cluster.nodes.insert(node.handle().monitor().node_id(), node);
    }
    let has_standbys = async || {
        cluster.nodes.values().map(kv_node::node::Node::handle).all(|handle| {
            let it = handle.monitor();
            it.standbys().len() == 11
                && voters(&it.status()).len() == 5
                && it.live_nodes().len() == 17
        })
    };
    eventually(DEADLINE, "five voters, and standbys that all nodes know", has_standbys).await;
    let standbys = first.monitor().standbys();
    assert!(!standbys.contains(&n(17)), "that node is never to vote");

    // A standby learns from the voters that another one has failed.
    let (failed, other) = (*standbys.first().unwrap(), cluster.handle(*standbys.last().unwrap()));
    assert_eq!(read(&other, "key").await.as_deref(), Some("value"));
    cluster.kill(failed);
    let is_known = async || !other.monitor().live_nodes().contains(&failed);
    eventually(DEADLINE, "the failure is known", is_known).await;
    let has_few_links =
        async || other.monitor().linked_nodes() == voters(&other.monitor().status());
    eventually(DEADLINE, "a standby is linked only to the voters", has_few_links).await;

    cluster.handle(cluster.leader().await).admin().remove_member(failed).await.unwrap();
    cluster.until("all vote again", |all| all.iter().all(|it| voters(it).len() == 15)).await;
    write(&other, "key", "other value").await;
}
