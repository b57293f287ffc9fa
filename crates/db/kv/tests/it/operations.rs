//! What operators rely on: degraded groups are reported, a full disk can be emptied, and a watch
//! never continues in another cluster's history.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kv::client::{Client, Expiry, Options};
use kv_core::{Batch, Command};
use kv_node::api::shards::Health;
use kv_proto::kv::v1 as pb;
use stdx::{ByteSize, Prng};
use testkit::DEADLINE;
use testkit::clock::eventually;
use tonic::Code;

use crate::cluster::{TestCluster, n, within, write};
use crate::shards::{change, group, run};
use crate::watch::{done, open};

fn client(cluster: &TestCluster) -> Client {
    let addresses = cluster.nodes.keys().map(|id| cluster.address(*id).to_owned());
    Client::new(&Options::new(addresses)).unwrap()
}

/// Waits for the numbers of under-replicated and unavailable groups that node 1 reports.
async fn until_health(cluster: &TestCluster, counts: (usize, usize)) -> Health {
    let (handle, mut health) = (cluster.handle(n(1)), Health::default());
    let is_reported = |_: &[_]| {
        health = handle.monitor().health();
        (health.groups_under_replicated(), health.groups_unavailable()) == counts
    };
    cluster.until(&format!("{counts:?}"), is_reported).await;
    health
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn degraded_groups_are_reported_with_and_without_a_local_replica() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1), n(3)])).await;
    let configuration = change(&handle, |it| it.join(group(3), vec![n(2), n(3)])).await;
    until_health(&cluster, (0, 0)).await;
    cluster.kill(n(3));
    let health = until_health(&cluster, (1, 2)).await;
    let served = configuration.held_by(group(1)).len();
    assert_eq!(health.slots_unavailable(), 16_384 - served);
    cluster.start(n(3)).await;
    until_health(&cluster, (0, 0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_when_its_cluster_is_replaced_by_one_of_the_same_name() {
    let mut cluster = TestCluster::started(2).await;
    let listeners: Vec<_> = cluster.nodes.values_mut().map(open).collect();
    let mut watch = client(&cluster).watch("", None);
    within("the start", watch.next()).await.unwrap();
    drop(listeners);
    for id in [n(1), n(2)] {
        cluster.kill(id);
        fs::rename(cluster.data_dir(id), cluster.data_dir(id).with_extension("old")).unwrap();
    }
    for id in [n(1), n(2)] {
        cluster.start(id).await;
    }
    // The new cluster passes the revision at which the watch resumes.
    for number in 0..20 {
        write(&cluster.handle(n(1)), &format!("key-{number}"), "value").await;
    }
    let _listeners: Vec<_> = cluster.nodes.values_mut().map(open).collect();
    let ended = within("the end of the watch", async {
        loop {
            match watch.next().await {
                Ok(answer) => assert_eq!(answer.changes, []),
                Err(failed) => return failed,
            }
        }
    });
    let ended = ended.await;
    assert_eq!((ended.code, &*ended.reason), (Code::OutOfRange, "HISTORY_GONE"));
    assert!(ended.message.contains("another cluster"), "{ended}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_deletes_are_accepted_on_a_full_disk() {
    let mut cluster = TestCluster::started(1).await;
    for key in ["a", "b"] {
        write(&cluster.handle(n(1)), key, "value").await;
    }
    cluster.shut_down(n(1)).await;
    cluster.tune = |config| config.disk_reserve = ByteSize::bytes(u64::MAX);
    cluster.start(n(1)).await;
    cluster.until("a full disk", |nodes| nodes[0].disk.full).await;
    let _listener = open(cluster.nodes.get_mut(&n(1)).unwrap());
    let client = client(&cluster);
    assert_eq!(done(client.delete(vec!["a".into()]).await), 1);
    let delete = pb::DeleteRequest { keys: vec!["b".into()], ..pb::DeleteRequest::default() };
    let delete = pb::Operation { operation: Some(pb::operation::Operation::Delete(delete)) };
    let transaction = pb::TxnRequest { success: vec![delete], ..pb::TxnRequest::default() };
    done(client.txn(transaction).await);
    assert_eq!(cluster.handle(n(1)).database().view().len(), 0);
    // The client retries until its timeout, which on a busy machine may pass without any reply.
    let client = client.with_timeout(Duration::from_secs(1));
    let is_refused = async || {
        let refused = client.put("a", "value", Expiry::Never).await.committed();
        &*refused.unwrap_err().reason == "DISK_FULL"
    };
    eventually(DEADLINE, "a write is refused with DISK_FULL", is_refused).await;
}

/// Files may vanish while they are counted.
fn directory_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|it| directory_bytes(&it.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_space_returns_after_deletes_without_further_writes() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| {
        config.engine_memory = ByteSize::mib(1);
        config.checkpoint_dirty = ByteSize::mib(8);
    };
    cluster.start(n(1)).await;
    let handle = cluster.handle(n(1));
    let keys: Vec<_> = (0..40).map(|number| format!("key-{number}")).collect();
    let mut value = vec![0; 1 << 20];
    Prng::from_seed(1).fill(&mut value);
    for key in &keys {
        let mut batch = Batch::new();
        batch.put(key.as_bytes(), &value);
        within("a write", handle.database().execute(batch)).await.unwrap();
    }
    let is_on_disk = |nodes: &[kv_node::node::NodeStatus]| nodes[0].disk.engine_bytes > 28 << 20;
    cluster.until("checkpoints", is_on_disk).await;
    let keys = keys[4..].iter().map(String::as_bytes).collect();
    run(&handle, &Command::Delete { keys }).await;
    let directory = cluster.data_dir(n(1));
    let tables = directory.join("engine/generation-1/keyspaces");
    assert!(directory_bytes(&tables) > 28 << 20);
    let is_freed =
        |_: &[_]| directory_bytes(&tables) + directory_bytes(&directory.join("wal")) < 16 << 20;
    cluster.until("free space", is_freed).await;
    assert_eq!(handle.database().view().get(b"key-0").unwrap().unwrap().value, &value[..]);
}
