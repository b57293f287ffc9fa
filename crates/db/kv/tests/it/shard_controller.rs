//! Group 0, the controller: it is created by the first configuration change, and follows the
//! cluster's membership.

use std::time::Duration;

use kv_core::{Command, Reply};
use kv_node::api::shards::CONTROLLER;
use kv_node::node::{AdminError, Handle};
use stdx::NodeId;

use crate::cluster::{TestCluster, n, within};
use crate::members::{joining, started};
use crate::shards::{change, get, group, place, run, set};

/// Waits until a node sees `voters` as the voters of group 0.
pub(crate) async fn controlled_by(cluster: &TestCluster, node: NodeId, voters: &[NodeId]) {
    let handle = cluster.handle(node);
    let what = format!("group 0 on {voters:?}");
    (cluster.until(&what, |_| handle.monitor().controller_nodes() == voters)).await;
}

/// The names of the sharding records in the home group.
fn at_home(handle: &Handle) -> Vec<String> {
    let system = handle.database().view().system().clone();
    let names = system.list(b"shards").map(|(name, _)| name.to_vec());
    names.map(|it| String::from_utf8(it).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_0_begins_with_the_first_change_and_is_led_where_the_cluster_is() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let (handle, all) = (cluster.handle(leader), [1, 2, 3].map(n));
    assert_eq!(handle.admin().shards(None).await.unwrap().number, 1);
    let refused = handle.admin().change_shards(|it| it.join(CONTROLLER, all.to_vec()));
    let refused = refused.await.unwrap_err().to_string();
    assert!(refused.contains("0 is the controller"), "{refused}");
    assert!(!cluster.data_dir(leader).join("groups").exists());

    // Two administrators start concurrently, at different nodes.
    let (one, other) = (cluster.handle(n(1)), cluster.handle(n(2)));
    tokio::join!(
        change(&one, |it| it.join(group(2), all.to_vec())),
        change(&other, |it| it.join(group(3), all.to_vec()))
    );
    for node in all {
        controlled_by(&cluster, node, &all).await;
        let handle = cluster.handle(node);
        assert_eq!(handle.admin().shards(None).await.unwrap().number, 3);
        assert_eq!(handle.admin().shards(Some(1)).await.unwrap().groups.len(), 1);
        assert_eq!(at_home(&handle), ["shards/controller"]);
    }
    let leader = cluster.leader().await;
    let next = cluster.handle(leader).admin().transfer(None).await.unwrap();
    let is_there = |_: &_| handle.monitor().leader_of(CONTROLLER) == Some(next);
    cluster.until("one leader of both", is_there).await;
}

/// In the end none of its original nodes is left, and the last one removed is its leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_0_outlives_the_nodes_that_it_began_with() {
    let mut cluster = TestCluster::started(1).await;
    let first = cluster.handle(n(1));
    change(&first, |it| it.join(group(2), vec![n(1)])).await;
    let keys: Vec<_> = (0..20).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        set(&first, key, key).await;
    }
    let node = started(joining(&cluster, n(2), n(1))).await;
    cluster.nodes.insert(n(2), node);
    let second = cluster.handle(n(2));
    // The new node has no configuration yet, and may not know that the cluster is sharded.
    assert_eq!(run(&second, &Command::Count).await, Reply::Integer(20));
    controlled_by(&cluster, n(2), &[n(1), n(2)]).await;
    place(&second, group(2), &[n(2)]).await;

    let sent_on = within("a refusal", first.admin().remove_member(n(1))).await;
    let is_right =
        matches!(sent_on, Err(AdminError::NotLeader { leader, .. }) if leader == Some(n(2)));
    assert!(is_right, "{sent_on:?}");
    // A new leader refuses membership changes until it has committed an entry of its term.
    let removal = async || match second.admin().remove_member(n(1)).await {
        Err(AdminError::Refused { .. }) => false,
        result => result.map(|_| true).unwrap(),
    };
    testkit::clock::eventually(testkit::DEADLINE, "the removal", removal).await;
    assert_eq!(second.monitor().controller_nodes(), [n(2)]);
    cluster.kill(n(1));

    change(&second, |it| it.leave(group(1))).await;
    for key in &keys {
        assert_eq!(get(&second, key).await.as_ref(), Some(key));
    }
}

/// The node was down when the cluster was sharded, and assumes that group 1 is the only one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_behind_deletes_the_keys_of_all_groups() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    cluster.shut_down(n(3)).await;
    let handle = cluster.handle(cluster.leader().await);
    change(&handle, |it| it.join(group(2), vec![n(1), n(2)])).await;
    for number in 0..20 {
        set(&handle, &format!("key-{number}"), "v").await;
    }
    cluster.start(n(3)).await;
    let late = cluster.handle(n(3));
    assert_eq!(run(&late, &Command::Clear).await, Reply::Ok);
    assert_eq!(run(&handle, &Command::Count).await, Reply::Integer(0));
    let known = tokio::time::timeout(Duration::from_secs(10), late.admin().shards(None));
    assert_eq!(known.await.unwrap().unwrap().number, 2);
}
