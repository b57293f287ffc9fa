//! Three nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kv_core::Reply;
use kv_node::config::Cluster;
use kv_node::node::{ExecuteError, Handle, Role};
use stdx::{ByteSize, NodeId};
use tokio::task::JoinSet;

use crate::cluster::{TestCluster, n, put, read, within, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_elect_a_leader_and_agree() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    for number in 0..50 {
        write(&cluster.handle(leader), &format!("key-{number}"), "value").await;
    }
    cluster.assert_agreement().await;
    for id in cluster.nodes.keys() {
        assert_eq!(read(&cluster.handle(*id), "key-49").await.as_deref(), Some("value"));
    }
    let status = cluster.handle(leader).monitor().status();
    assert_eq!(status.members.iter().filter(|member| member.voter).count(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_forwards_writes_and_serves_linearizable_reads() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    for (number, follower) in followers.iter().cycle().take(20).enumerate() {
        let value = number.to_string();
        write(&cluster.handle(*follower), "key", &value).await;
        // A write acknowledged by any node is visible at every node.
        for id in cluster.nodes.keys() {
            assert_eq!(read(&cluster.handle(*id), "key").await, Some(value.clone()));
        }
    }
    assert!(
        cluster.handle(followers[0]).database().try_read().is_none(),
        "a follower has no lease"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_nothing_is_acknowledged_and_nothing_is_read() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| {
        config.execute_timeout = Duration::from_secs(1);
        config.leader_wait = Duration::from_millis(500);
        config.read_timeout = Duration::from_secs(1);
    };
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let leader = cluster.leader().await;
    write(&cluster.handle(leader), "key", "value").await;
    let others: Vec<_> = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    for id in others {
        cluster.kill(id);
    }
    let handle = cluster.handle(leader);
    let outcome = within("an error", handle.database().execute(put("key", "lost?"))).await;
    assert_eq!(outcome, Err(ExecuteError::Unknown));
    cluster.until("the step down", |it| it[0].role != Role::Leader && !it[0].has_lease).await;
    assert!(handle.database().try_read().is_none());
    within("an error", handle.database().read_barrier()).await.unwrap_err();
    let outcome = within("an error", handle.database().execute(put("key", "no"))).await;
    assert!(matches!(outcome, Err(ExecuteError::NoLeader { .. })), "{outcome:?}");
}

/// Writes new keys until `stop` is set, and returns the acknowledged ones.
async fn write_until(handle: Handle, stop: Arc<AtomicBool>, writer: usize) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let key = format!("w{writer}-{number}");
        number += 1;
        match handle.database().execute(put(&key, "value")).await {
            Ok(_) => acknowledged.push(key),
            // The write may be present or not; it was never acknowledged.
            Err(ExecuteError::Unknown | ExecuteError::NoLeader { .. }) => {}
            Err(ExecuteError::ShuttingDown) => break,
            Err(error) => panic!("not a retryable error: {error}"),
        }
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_when_leaders_are_killed_again_and_again() {
    let mut cluster = TestCluster::started(3).await;
    let mut acknowledged = Vec::new();
    for round in 0..4 {
        let leader = cluster.leader().await;
        let stop = Arc::new(AtomicBool::new(false));
        let writers: Vec<_> = cluster
            .nodes
            .values()
            .enumerate()
            .map(|(writer, node)| {
                let handle = node.handle();
                tokio::spawn(write_until(handle, Arc::clone(&stop), round * 10 + writer))
            })
            .collect();
        let reached = cluster.handle(leader).monitor().status().applied.get() + 20;
        cluster
            .until("some writes", |it| it.iter().all(|status| status.applied.get() >= reached))
            .await;
        cluster.kill(leader);
        let next = cluster.leader().await;
        assert_ne!(next, leader);
        let reached = cluster.handle(next).monitor().status().applied.get() + 20;
        cluster
            .until("some writes", |it| it.iter().all(|status| status.applied.get() >= reached))
            .await;
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            acknowledged.extend(within("a writer", writer).await.unwrap());
        }
        cluster.start(leader).await;
    }
    cluster.leader().await;
    cluster.assert_agreement().await;
    assert!(acknowledged.len() > 100, "{} writes", acknowledged.len());
    for id in cluster.nodes.keys() {
        let handle = cluster.handle(*id);
        let view = handle.database().view();
        for key in &acknowledged {
            assert!(view.exists(key.as_bytes()).unwrap(), "{id} lost {key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_three_may_crash_at_once() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    for number in 0..50 {
        write(&cluster.handle(leader), &format!("key-{number}"), "value").await;
    }
    for id in 1..=3 {
        cluster.kill(n(id));
    }
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let leader = cluster.leader().await;
    for number in 0..50 {
        let found = read(&cluster.handle(leader), &format!("key-{number}")).await;
        assert_eq!(found.as_deref(), Some("value"), "key-{number}");
    }
    cluster.assert_agreement().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_without_losing_a_write() {
    let cluster = TestCluster::started(3).await;
    let mut leader = cluster.leader().await;
    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write_until(cluster.handle(leader), Arc::clone(&stop), 0));
    for _ in 0..3 {
        let to = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
        let answer =
            within("the transfer", cluster.handle(leader).admin().transfer(Some(to))).await;
        assert_eq!(answer.unwrap(), to);
        leader = cluster.leader().await;
        assert_eq!(leader, to);
    }
    stop.store(true, Ordering::Relaxed);
    let acknowledged = within("the writer", writer).await.unwrap();
    cluster.assert_agreement().await;
    let handle = cluster.handle(leader);
    let view = handle.database().view();
    for key in &acknowledged {
        assert!(view.exists(key.as_bytes()).unwrap(), "{key} is lost");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_shuts_down_hands_over_first() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let term = cluster.handle(leader).monitor().status().term;
    write(&cluster.handle(leader), "key", "value").await;
    cluster.shut_down(leader).await;
    let next = cluster.leader().await;
    let status = cluster.handle(next).monitor().status();
    // A leadership transfer costs one term; an unplanned election may cost more.
    assert_eq!(status.term, term.next());
    assert_eq!(read(&cluster.handle(next), "key").await.as_deref(), Some("value"));
}

fn keep_little(config: &mut kv_node::config::Config) {
    config.checkpoint_dirty = ByteSize::kib(64);
    config.checkpoint_log = ByteSize::kib(256);
    config.log_keep = ByteSize::kib(256);
    config.raft.log_cache_bytes = 64 << 10;
    config.raft.snapshot_chunk_bytes = 64 << 10;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_far_behind_gets_a_snapshot() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = keep_little;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let leader = cluster.leader().await;
    write(&cluster.handle(leader), "early", "value").await;
    cluster.assert_agreement().await;
    let behind = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
    let stands = cluster.handle(behind).monitor().status().last_index;
    cluster.kill(behind);
    let value = "v".repeat(32 << 10);
    let handle = cluster.handle(leader);
    let mut number = 0;
    // Write until the log is compacted past the follower's last index.
    while handle.monitor().status().first_index <= stands.next() {
        write(&handle, &format!("key-{}", number % 20), &value).await;
        number += 1;
        assert!(number < 2_000, "the log is never cut");
    }
    cluster.start(behind).await;
    cluster.assert_agreement().await;
    // A status shows the start of the log slightly later than the applied index.
    let has_snapshot =
        |it: &kv_node::node::NodeStatus| it.node_id == behind && it.first_index > stands.next();
    cluster.until("a snapshot", |statuses| statuses.iter().any(has_snapshot)).await;
    // The installed snapshot survives a restart.
    cluster.kill(behind);
    cluster.start(behind).await;
    cluster.assert_agreement().await;
    assert_eq!(read(&cluster.handle(behind), "early").await.as_deref(), Some("value"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_is_refused() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let outsider = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
    cluster.kill(outsider);
    // The same addresses with another cluster name: a node of a foreign cluster tries to connect.
    let mut config = cluster.config(outsider);
    config.data_dir = cluster.data_dir(n(99));
    let Cluster::Static { name, .. } = &mut config.cluster else { panic!("three nodes") };
    name.push_str("-other");
    let node = cluster.try_start_with(config).await.unwrap();
    let before = cluster.handle(leader).monitor().status().term;
    write(&cluster.handle(leader), "key", "value").await;
    let status = node.handle().monitor().status();
    assert_ne!(status.cluster_id, cluster.handle(leader).monitor().status().cluster_id);
    assert_eq!(status.last_index.get(), 0, "it took entries of a cluster that is not its own");
    assert_eq!(cluster.handle(leader).monitor().status().term, before);
    drop(node);
    cluster.start(outsider).await;
    cluster.assert_agreement().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_entries_are_read_back_from_disk_for_a_follower_that_was_away() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| config.raft.log_cache_bytes = 16 << 10;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let leader = cluster.leader().await;
    let away = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
    cluster.kill(away);
    let mut expected = BTreeMap::new();
    for number in 0..40 {
        let (key, value) = (format!("key-{number}"), "v".repeat(8 << 10));
        write(&cluster.handle(leader), &key, &value).await;
        expected.insert(key, value);
    }
    cluster.start(away).await;
    cluster.assert_agreement().await;
    let first = cluster.handle(away).monitor().status().first_index;
    assert_eq!(first.get(), 1, "the log was enough");
    for (key, value) in expected {
        assert_eq!(read(&cluster.handle(away), &key).await, Some(value));
    }
}

/// Peers verify node ids, not only the cluster id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_answers_under_a_wrong_id_is_not_used() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let [one, two]: [NodeId; 2] = cluster
        .nodes
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect::<Vec<_>>()
        .try_into()
        .unwrap();
    cluster.kill(one);
    // Start node `two` at the address of node `one`. Its own address stays unused.
    let address = cluster.address(one).to_owned();
    cluster.kill(two);
    let mut config = cluster.config(two);
    config.listen = address;
    let node = cluster.try_start_with(config).await.unwrap();
    // `two` advertises its new address, so the leader finds it, and sees that it is not `one`.
    cluster.nodes.insert(two, node);
    cluster.leader().await;
    write(&cluster.handle(two), "key", "value").await;
    cluster.assert_agreement().await;
}

type Submitted = JoinSet<Result<Vec<Reply>, ExecuteError>>;

/// Submits a hundred commands to a leader that has just lost both followers.
async fn submit_in_vain(cluster: &mut TestCluster) -> (NodeId, Submitted) {
    let leader = cluster.leader().await;
    for id in (1..=3).map(n).filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let mut submitted = JoinSet::new();
    for number in 0..100 {
        let handle = cluster.handle(leader);
        submitted.spawn(async move {
            handle.database().execute(put(&number.to_string(), "value")).await
        });
    }
    (leader, submitted)
}

/// Every command completes, and none succeeds.
async fn all_end(mut submitted: Submitted) {
    while let Some(ended) = within("an end", submitted.join_next()).await {
        assert!(ended.unwrap().is_err(), "executed without a majority");
    }
}

/// MIT 6.5840, lab 4A: commands at a partitioned leader complete once the partition heals.
/// `raft-sim` asserts the limit of 1 s in virtual time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_leader_partition_4a() {
    let mut cluster = TestCluster::started(3).await;
    let (leader, mut submitted) = submit_in_vain(&mut cluster).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    while let Some(ended) = submitted.try_join_next() {
        assert!(ended.unwrap().is_err(), "executed without a majority");
    }
    for id in (1..=3).map(n).filter(|id| *id != leader) {
        cluster.start(id).await;
    }
    while let Some(ended) = within("an end", submitted.join_next()).await {
        // A command that was still pending may have been committed.
        drop(ended.unwrap());
    }
}

/// MIT 6.5840, lab 4A: commands that wait for a quorum complete when their server shuts down.
/// The limit is in real time, because the worker thread drains for 2 s on the system's clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_shutdown_4a() {
    let mut cluster = TestCluster::started(3).await;
    let (leader, submitted) = submit_in_vain(&mut cluster).await;
    let requested_at = Instant::now();
    cluster.shut_down(leader).await;
    all_end(submitted).await;
    assert!(requested_at.elapsed() <= Duration::from_secs(11));
}
