//! Nodes that resync from their peers after finding corrupt files.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kv_core::overlay::{OptimisticCommand, Stored};
use kv_core::{Batch, Command, Kind};
use kv_node::node::NodeStatus;
use testkit::DEADLINE;
use testkit::clock::eventually;

use crate::cluster::{TestCluster, n, within};
use crate::shard_controller::controlled_by;
use crate::shards::{change, get, group, set};

/// The newest file of the log.
fn last_segment(data_dir: &Path) -> PathBuf {
    let files = fs::read_dir(data_dir.join("wal")).unwrap();
    let files = files.map(|it| it.unwrap().path());
    let is_segment = |file: &PathBuf| file.to_string_lossy().contains("segment-");
    files.filter(is_segment).max().unwrap()
}

/// Without it, the node would forget its votes in that group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_start_without_the_directory_of_one_of_its_groups() {
    let mut cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    change(&handle, |it| it.leave(group(1))).await;
    set(&handle, "key", "value").await;
    drop(handle);
    cluster.shut_down(n(1)).await;
    let aside = cluster.data_dir(n(1)).join("aside");
    for name in ["groups/2", "groups/2/GROUP", "groups"] {
        let path = cluster.data_dir(n(1)).join(name);
        fs::rename(&path, &aside).unwrap();
        let error = cluster.try_start(n(1)).await.map(drop).unwrap_err();
        let text = error.source().unwrap().to_string();
        assert!(text.contains("the log has records of this group"), "{text}");
        fs::rename(&aside, &path).unwrap();
    }
    cluster.start(n(1)).await;
    let found = get(&cluster.handle(n(1)), "key").await;
    assert_eq!(found.as_deref(), Some("value"));
}

/// With its log, the node loses its votes and acknowledged entries in every group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_damaged_log_comes_back_to_all_of_its_groups() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    change(&handle, |it| it.leave(group(1))).await;
    for number in 0..100 {
        set(&handle, &format!("key-{number}"), "first").await;
    }
    cluster.kill(n(2));
    let log = last_segment(&cluster.data_dir(n(2)));
    let mut content = fs::read(&log).unwrap();
    content[2_000] ^= 1;
    fs::write(&log, content).unwrap();
    // A write that is forwarded to a leader which has just died has an unknown outcome.
    let is_led = |_: &_| handle.monitor().leader_of(group(2)).is_some_and(|it| it != n(2));
    cluster.until("a live leader of group 2", is_led).await;
    set(&handle, "key-0", "second").await;

    cluster.start(n(2)).await;
    let lost = cluster.data_dir(n(2)).join("groups/2/LOST");
    within("the return of the node", async {
        loop {
            let groups = handle.admin().shards(None).await.map(|it| it.groups);
            let is_there = groups.is_ok_and(|groups| {
                let group = &groups[&group(2)];
                group.nodes.contains(&n(2)) && group.before.is_empty()
            });
            if is_there && !lost.exists() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    // The node is a voter again in all groups, and has all data.
    within("the node's vote", async {
        while !handle.monitor().status().members.iter().all(|it| it.voter) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    controlled_by(&cluster, n(2), &[1, 2, 3].map(n)).await;
    cluster.shut_down(n(1)).await;
    let handle = cluster.handle(n(2));
    assert_eq!(get(&handle, "key-0").await.as_deref(), Some("second"));
    for number in 1..100 {
        let found = get(&handle, &format!("key-{number}")).await;
        assert_eq!(found.as_deref(), Some("first"));
    }
    set(&handle, "key-0", "third").await;
    assert_eq!(handle.admin().shards(None).await.unwrap().groups.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_present_directory_of_a_node_may_ask_for_a_resync() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let node = n(leader.get() % 3 + 1);
    let dir = cluster.data_dir(node);
    cluster.assert_agreement().await;
    cluster.shut_down(node).await;
    fs::remove_dir_all(dir.join("wal")).unwrap();
    let votes = |it: &NodeStatus| it.members.iter().filter(|it| it.voter).count() == 3;

    // As if the node had been replaced, and its earlier directory came back.
    let identity = fs::read_to_string(dir.join("IDENTITY")).unwrap();
    let store = identity.lines().find(|it| it.starts_with("store")).unwrap();
    let (unchecked, _) = identity.split_once("checksum").unwrap();
    fs::write(dir.join("IDENTITY"), unchecked.replace(store, "store 1")).unwrap();
    // A resync begins with the first request, which this outlasts by many rounds.
    let early = tokio::time::timeout(Duration::from_secs(2), cluster.try_start(node)).await;
    assert!(early.is_err() && !dir.join("damaged").exists());
    assert!(votes(&cluster.handle(leader).monitor().status()));

    fs::write(dir.join("IDENTITY"), identity).unwrap();
    cluster.start(node).await;
    cluster.until("its vote", |all| all.iter().all(votes)).await;
}

/// The delta fits no replica, as if the node that ran the script had been damaged and was gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_a_delta_does_not_fit_stop_serving_its_key_and_are_repaired_in_turn() {
    let mut cluster = TestCluster::started(3).await;
    let handle = cluster.handle(cluster.leader().await);
    set(&handle, "other", "value").await;
    set(&handle, "key", "value").await;
    let record =
        Stored { kind: Kind::Hash, expires_ms: 0, counted_from_ms: 0, clock: None, value: b"?" };
    let (record, mut batch) = (Some(Box::new(record)), Batch::new());
    batch.push(&Command::Optimistic(OptimisticCommand::Edit { key: b"key", record, pages: &[] }));
    // The leader may stop before it answers.
    let _outcome = handle.database().execute(batch).await;
    drop(handle);
    let mut waiting = BTreeSet::from([1, 2, 3].map(n));
    while !waiting.is_empty() {
        let stopped = || {
            let stopped = cluster.nodes.iter().filter(|it| it.1.failed().borrow().is_some());
            Vec::from_iter(stopped.map(|it| *it.0))
        };
        eventually(2 * DEADLINE, "a node's turn", async || !stopped().is_empty()).await;
        let [next] = stopped()[..] else { panic!("{:?} have stopped together", stopped()) };
        assert!(waiting.remove(&next), "{next} is repaired twice");
        for id in &waiting {
            let handle = cluster.handle(*id);
            let refuses = async || handle.database().view().get(b"key").is_err();
            eventually(DEADLINE, "a refused read", refuses).await;
            assert!(handle.database().view().get(b"other").unwrap().is_some());
        }
        // A real node restarts by itself. The log is short, so it replays the delta.
        cluster.kill(next);
        cluster.start(next).await;
    }
    let votes = |it: &NodeStatus| it.members.iter().filter(|it| it.voter).count() == 3;
    cluster.until("three voters", |all| all.iter().all(votes)).await;
    for id in [1, 2, 3].map(n) {
        assert!(get(&cluster.handle(id), "key").await.is_some());
        assert!(!cluster.data_dir(id).join("engine/DIVERGED").exists());
    }
}
