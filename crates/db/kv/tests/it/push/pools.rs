//! The apply pool and the I/O pool.

use std::collections::BTreeMap;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use kv_node::node::HOME_GROUP;
use stdx::ByteSize;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::Site;
use crate::cluster::{TestCluster, n};
use crate::shards::{change, group};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_groups_answer_while_one_applies_a_long_command() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.read_timeout = testkit::DEADLINE;
    cluster.start(n(1)).await;
    let handle = cluster.handle(cluster.leader().await);
    for id in [2, 3] {
        change(&handle, |it| it.join(group(id), vec![n(1)])).await;
    }
    let site = Site::around(cluster);
    let [home, second, third] = site.key_per_group().await;
    let (mut long, mut reader) = (site.connect(n(1)).await, site.connect(n(1)).await);
    let mut other = site.connect(n(1)).await;
    // This is the home group's last entry that no client has asked for.
    let is_declared = || handle.database().view().system().list(b"doors/resp/").next().is_some();
    site.cluster.until("the RESP address", |_| is_declared()).await;
    assert_eq!(long.call(&format!("SADD {home} a b")).await, "2");
    // A long command keeps a count of the keys from before it, which may be 20 ms old.
    let added = Instant::now();
    site.cluster.until("a new count", |_| added.elapsed() > Duration::from_millis(50)).await;
    let library = "#!lua name=l\nredis.register_function('f', function(keys) \
        return redis.call('get', keys[1]) end)";
    other.send_words(&["FUNCTION", "LOAD", library]).await;
    assert_eq!(other.next().await, "l");

    // The command lasts as long as this view.
    let ((held, is_held), (release, is_released)) = (oneshot::channel(), sync_channel(1));
    let holder = handle.clone();
    let view = spawn_blocking(move || {
        let _view = holder.database().view();
        held.send(()).unwrap();
        is_released.recv().unwrap();
    });
    is_held.await.unwrap();
    long.send(&format!("SUNIONSTORE {{{home}}}copy {home}")).await;
    let is_committed = async || handle.database().try_read().is_none();
    testkit::clock::eventually(testkit::DEADLINE, "its commit", is_committed).await;
    // All three clients share one thread.
    reader.send(&format!("SCARD {{{home}}}copy")).await;
    for line in [format!("SET {second} 1"), format!("MSET {second} 2 {third} 2")] {
        assert_eq!(other.call(&line).await, "OK");
    }
    // `INFO` counts what is applied, and a cross-shard write is acknowledged before that.
    for key in [&second, &third] {
        assert_eq!(other.call(&format!("GET {key}")).await, "2");
    }
    let info = other.call("INFO keyspace").await;
    assert!(info.contains("db0:keys=3,"), "{info}");
    for line in ["CLUSTER INFO", "CLUSTER SLOTS", "CLUSTER NODES", "ROLE", "SENTINEL MASTERS"] {
        assert!(!other.call(line).await.contains("ERR"), "{line}");
    }
    // That group stores the code.
    assert_eq!(other.call(&format!("FCALL f 1 {second}")).await, "2");
    assert!(other.call(&format!("EVALSHA {:040} 0", 0)).await.contains("NOSCRIPT"));
    // A change of code waits for that group, and holds up no script.
    let mut loader = site.connect(n(1)).await;
    loader.send("SCRIPT LOAD return(1)").await;
    assert!(other.call(&format!("SCRIPT EXISTS {:040}", 0)).await.contains('0'));
    // More scripts wait for that group than there can be rounds.
    let (increment, mut scripts) = ("EVAL return(redis.call('incr',KEYS[1])) 1", Vec::new());
    for number in 0..20 {
        let mut client = site.connect(n(1)).await;
        client.send(&format!("{increment} {{{home}}}{number}")).await;
        scripts.push(client);
        assert_eq!(other.call(&format!("{increment} {second}")).await, (number + 3).to_string());
    }
    release.send(()).unwrap();
    view.await.unwrap();
    assert_eq!([long.next().await, reader.next().await], ["2", "2"]);
    assert_eq!(loader.next().await.len(), 40);
    for client in &mut scripts {
        assert_eq!(client.next().await, "1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_without_memory_agree_across_a_crash_and_a_migration() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| {
        config.threads.offloads_everything = true;
        (config.engine_memory, config.checkpoint_dirty) = (ByteSize::kib(1), ByteSize::kib(32));
    };
    let nodes = [1, 2, 3].map(n);
    for node in nodes {
        cluster.start(node).await;
    }
    let mut site = Site::around(cluster);
    let [leader, follower, _] = site.roles().await;
    let (mut client, handle) = (site.connect(follower).await, site.cluster.handle(follower));
    let fields: Vec<_> = (0..300).map(|it| format!("{it:050} 0")).collect();
    for round in 1..=4 {
        for key in 0..8 {
            client.write(&format!("HSET h{key} {}", fields.join(" "))).await;
            for line in [format!("HINCRBY h{key} count 1"), format!("INCR n{key}")] {
                assert_eq!(client.write(&line).await, round.to_string());
            }
        }
        for line in (0..8).flat_map(|key| [format!("HGET h{key} count"), format!("GET n{key}")]) {
            assert_eq!(client.retry(&line).await, round.to_string());
        }
        match round {
            1 => site.kill(leader),
            2 => site.cluster.start(leader).await,
            3 => drop(change(&handle, |it| it.join(group(2), nodes.to_vec())).await),
            _ => {}
        }
    }
    for id in [HOME_GROUP, group(2)] {
        // A majority serves a new group before its last replica has started.
        let mut replicas = BTreeMap::new();
        testkit::clock::eventually(testkit::DEADLINE, "all replicas answer", async || {
            replicas = handle.admin().verify(id, &nodes).await.replicas;
            replicas.values().all(Result::is_ok)
        })
        .await;
        let agreeing = replicas.values().flatten().filter(|(_, divergence)| divergence.is_empty());
        assert_eq!(agreeing.count(), 3, "{replicas:?}");
    }
}
