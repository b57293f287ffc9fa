//! A full disk on some nodes of a cluster, and a node's disk usage.

use std::num::NonZeroUsize;
use std::time::Duration;

use kv_core::{Batch, Command, Put, Reply};
use kv_node::config::Config;
use kv_node::node::{ExecuteError, ReadError};
use kv_resp::{Options, RespServer};
use stdx::ByteSize;

use super::{Ledger, fill_up, on_memory_disks};
use crate::cluster::{TestCluster, n, put, within, write};
use crate::frontends::Client;
use crate::shards::{change, group, set, settled};

/// The first node's disk counts as full.
fn first_is_full(config: &mut Config) {
    if config.node_id == n(1) {
        config.disk_reserve = ByteSize::bytes(u64::MAX);
    }
}

#[tokio::test]
async fn no_write_is_refused_while_another_node_has_space() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = first_is_full;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let asked = [n(1), n(2), n(3)].map(|id| cluster.handle(id));
    for round in 0..5 {
        let leader = cluster.leader().await;
        assert_ne!(leader, n(1), "its disk is full");
        // After a forced transfer to it, it gives up leadership again at once.
        let handle = cluster.handle(leader);
        within("a transfer", handle.admin().transfer(Some(n(1)))).await.unwrap();
        for handle in &asked {
            write(handle, &format!("key-{round}"), "value").await;
        }
        cluster
            .until("a leader with space", |statuses| {
                let leads = |id| statuses.iter().all(|it| it.leader == Some(n(id)));
                leads(2) || leads(3)
            })
            .await;
    }
    let trouble = cluster.handle(n(1)).monitor().status().conditions.remove(0).text;
    assert!(trouble.contains("the disk of node 1 is full"), "{trouble}");
    assert!(trouble.contains("free some space in"), "{trouble}");
    let is_known = |_: &_| asked[1].monitor().full_disks() == [n(1)].into();
    cluster.until("a report to its peers", is_known).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_followers_are_full_accepts_only_deletions() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| {
        if config.node_id != n(1) {
            config.disk_reserve = ByteSize::bytes(u64::MAX);
        }
    };
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let leads = |all: &[kv_node::node::NodeStatus]| all.iter().all(|it| it.leader == Some(n(1)));
    cluster.until("the node with space to lead", leads).await;
    let (leader, mut ledger) = (cluster.handle(n(1)), Ledger::default());
    within("a refusal", async {
        while ledger.write(&leader, "value").await != Err(ExecuteError::DiskFull) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let trouble = leader.monitor().status().conditions.remove(0).text;
    assert!(trouble.contains("accepts only deletions"), "{trouble}");
    let mut delete = Batch::new();
    delete.push(&Command::Delete { keys: vec![b"key"] });
    let deleted = within("an answer", leader.database().execute(delete)).await;
    assert_eq!(deleted, Ok(vec![Reply::Integer(0)]));

    cluster.kill(n(2));
    cluster.tune = |_| {};
    cluster.start(n(2)).await;
    ledger.write_until_acknowledged(&leader).await;
    ledger.check(&leader).await;
}

#[tokio::test]
async fn what_only_removes_is_taken_on_a_full_disk() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = first_is_full;
    cluster.start(n(1)).await;
    cluster.until("a look at the disk", |nodes| nodes[0].trouble().is_some()).await;
    let handle = cluster.handle(n(1));
    let execute = async |commands: &[Command<'_>]| {
        let mut batch = Batch::new();
        commands.iter().for_each(|command| batch.push(command));
        within("an answer", handle.database().execute(batch)).await
    };
    let put = || Command::Put(Put::new(b"key", b"value"));
    let delete = || Command::Delete { keys: vec![b"key"] };
    assert_eq!(execute(&[put()]).await, Err(ExecuteError::DiskFull));
    assert_eq!(execute(&[delete()]).await, Ok(vec![Reply::Integer(0)]));
    assert_eq!(execute(&[Command::Clear]).await, Ok(vec![Reply::Ok]));
    assert_eq!(execute(&[delete(), put()]).await, Err(ExecuteError::DiskFull));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_log_is_full_answers_reads_and_passes_writes_on() {
    let cluster = on_memory_disks(3, |_| {}).await;
    let leader = cluster.leader().await;
    let full = n(leader.get() % 3 + 1);
    let mut ledger = Ledger::default();
    let handle = cluster.handle(full);
    fill_up(&cluster.disks[&full]);
    let value = "v".repeat(64 << 10);
    while !handle.monitor().status().disk.full {
        ledger.write(&cluster.handle(leader), &value).await.unwrap();
    }
    let barrier = within("an answer", handle.database().read_barrier()).await;
    assert_eq!(barrier, Err(ReadError::Behind));

    let options = Options {
        listen: "127.0.0.1:0".to_owned(),
        threads: NonZeroUsize::MIN,
        ..Options::default()
    };
    let frontend = RespServer::start(handle.clone(), &options).unwrap();
    let mut client = Client::connect(frontend.local_addr());
    assert_eq!(client.line("SET k new"), "+OK");
    assert_eq!(client.line("GET k"), "$3 new");
    assert_eq!(client.line("MGET k missing k"), "*3 $3 new _ $3 new");
    assert_eq!(client.line("STRLEN k"), ":3");
    assert_eq!(client.line("EXISTS k k missing"), ":2");
    assert_eq!(client.line("TTL k"), ":-1");
    let refused = client.line("KEYS *");
    assert!(refused.contains("its disk is full"), "{refused}");
    client.send(b"GET k\r\nKEYS *\r\nGET k\r\n");
    let replies = [(); 3].map(|()| crate::frontends::show(&client.receive()));
    assert_eq!([&replies[0], &replies[2]], ["$3 new"; 2]);
    assert_eq!(replies[1], refused);

    cluster.disks[&full].set_capacity(None);
    cluster.until("no trouble", |all| all.iter().all(|it| !it.disk.full)).await;
    assert_eq!(client.line("KEYS k"), "*1 $1 k");
    within("the frontend's end", frontend.shutdown()).await;
    cluster.assert_agreement().await;
    ledger.check(&handle).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_several_groups_whose_log_is_full_forwards_reads() {
    let cluster = on_memory_disks(3, |_| {}).await;
    let leader = cluster.leader().await;
    let full = n(leader.get() % 3 + 1);
    let (writer, handle) = (cluster.handle(leader), cluster.handle(full));
    change(&writer, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    settled(&handle).await;
    fill_up(&cluster.disks[&full]);
    let value = "v".repeat(64 << 10);
    within("a full log", async {
        while !handle.monitor().status().disk.full {
            // A write may fail while the full node transfers the leadership of a group.
            let _outcome = writer.database().execute(put("filler", &value)).await;
        }
    })
    .await;
    let options = Options {
        listen: "127.0.0.1:0".to_owned(),
        threads: NonZeroUsize::MIN,
        ..Options::default()
    };
    let frontend = RespServer::start(handle.clone(), &options).unwrap();
    let mut client = Client::connect(frontend.local_addr());
    // The keys are in different groups.
    for key in ["a", "b"] {
        testkit::eventually("a write", || client.line(&format!("SET {key} new")) == "+OK");
        assert_eq!(client.line(&format!("GET {key}")), "$3 new");
    }
    assert_eq!(client.line("MGET a b"), "*2 $3 new $3 new");
    assert_eq!(client.line("DBSIZE"), ":3");
    assert_eq!(client.line("KEYS a"), "*1 $1 a");
    within("the frontend's end", frontend.shutdown()).await;
}

#[tokio::test]
async fn a_log_that_is_full_of_overwritten_values_gives_them_back() {
    let cluster = on_memory_disks(1, |config| {
        config.execute_timeout = Duration::from_secs(2);
        config.checkpoint_log = ByteSize::mib(64);
        config.checkpoint_dirty = ByteSize::mib(64);
    })
    .await;
    let handle = cluster.handle(n(1));
    write(&handle, "key", "value").await;
    let disk = &cluster.disks[&n(1)];
    let used: usize = disk.names().iter().map(|it| disk.content(it).len()).sum();
    disk.set_capacity(Some(used as u64 + (4 << 20)));
    let value = "v".repeat(256 << 10);
    let mut written = 0;
    within("writes of many times the disk", async {
        while written < 60 {
            let batch = put("key", &value);
            written += u32::from(handle.database().execute(batch).await.is_ok());
        }
    })
    .await;
}

#[tokio::test]
async fn the_log_of_little_data_is_short_and_clearing_frees_the_disk() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.checkpoint_log = ByteSize::mib(4);
    cluster.start(n(1)).await;
    let handle = cluster.handle(n(1));
    let value = "v".repeat(64 << 10);
    for number in 0..400 {
        write(&handle, &format!("key-{}", number % 16), &value).await;
    }
    cluster
        .until("a short log of 25 MiB", |all| {
            all[0].disk.wal_bytes < 12 << 20 && all[0].disk.engine_bytes > 1 << 20
        })
        .await;
    let mut batch = Batch::new();
    batch.push(&Command::Clear);
    within("a clearing", handle.database().execute(batch)).await.unwrap();
    cluster
        .until("an empty disk", |all| {
            all[0].disk.wal_bytes < 5 << 20 && all[0].disk.engine_bytes < 64 << 10
        })
        .await;
}

/// Migrating slots away is how a group frees space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slots_leave_a_group_whose_disks_are_full() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(2));
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let keys: Vec<_> = (0..40).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        set(&handle, key, key).await;
    }
    cluster.tune = first_is_full;
    cluster.shut_down(n(1)).await;
    cluster.start(n(1)).await;
    // Its keys are in both groups.
    let removed = keys[..20].iter().map(String::as_bytes).collect();
    let mut batch = Batch::new();
    batch.push(&Command::Delete { keys: removed });
    cluster.handle(n(1)).monitor().wait_ready().await;
    let removed = within("a removal", handle.database().execute(batch)).await;
    assert_eq!(removed, Ok(vec![Reply::Integer(20)]));
    change(&handle, |it| it.leave(group(2))).await;
    for key in &keys[20..] {
        set(&handle, key, "new").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_groups_on_a_full_disk_serve_pipelined_reads_and_blocked_clients() {
    let mut cluster = TestCluster::started(1).await;
    change(&cluster.handle(n(1)), |it| it.join(group(2), vec![n(1)])).await;
    let options = Options {
        listen: "127.0.0.1:0".to_owned(),
        threads: NonZeroUsize::MIN,
        ..Options::default()
    };
    let frontend = RespServer::start(cluster.handle(n(1)), &options).unwrap();
    assert_eq!(Client::connect(frontend.local_addr()).line("RPUSH {a}from job"), ":1");
    within("the frontend's end", frontend.shutdown()).await;
    cluster.shut_down(n(1)).await;
    cluster.tune = first_is_full;
    cluster.start(n(1)).await;
    let is_full = |nodes: &[kv_node::node::NodeStatus]| nodes[0].trouble().is_some();
    cluster.until("a look at the disk", is_full).await;
    let handle = cluster.handle(n(1));
    settled(&handle).await;
    let frontend = RespServer::start(handle, &options).unwrap();
    let mut client = Client::connect(frontend.local_addr());
    assert_eq!(client.line("EXISTS {a}from b"), ":1");
    for read in ["b", "a"] {
        client.send(format!("SET a 1\r\nGET {read}\r\n").as_bytes());
        let replies = [(); 2].map(|()| crate::frontends::show(&client.receive()));
        let is_right = replies[0].starts_with("-OOM") && replies[1] == "_";
        assert!(is_right, "{replies:?}");
    }
    assert_eq!(client.line("BLMOVE {a}from {b}to LEFT LEFT 0"), "$3 job");
    assert_eq!(client.line("BLPOP {a}from {b}to 0"), "*2 $5 {b}to $3 job");
    within("the frontend's end", frontend.shutdown()).await;
}

/// Each script counts the keys and adds its own, so no two may get the same count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_that_list_keys_on_a_full_disk_are_serializable() {
    let mut cluster = TestCluster::started(1).await;
    let frontend = crate::topology::listen(cluster.handle(n(1)), Options::default());
    assert_eq!(Client::connect(frontend.local_addr()).line("RPUSH jobs 1 2 3 4 5 6 7 8 9"), ":9");
    within("the frontend's end", frontend.shutdown()).await;
    cluster.shut_down(n(1)).await;
    cluster.tune = first_is_full;
    cluster.start(n(1)).await;
    cluster.until("a look at the disk", |nodes| nodes[0].trouble().is_some()).await;
    let frontend = crate::topology::listen(cluster.handle(n(1)), Options::default());
    let count_and_add = "local n = redis.call('dbsize') redis.call('set', KEYS[1], n) return n";
    let take_job = format!("redis.call('lpop', 'jobs') {count_and_add}");
    let mut clients = [(); 8].map(|()| Client::connect(frontend.local_addr()));
    for (nth, client) in clients.iter_mut().enumerate() {
        client.send(format!("EVAL \"{take_job}\" 1 k{nth}\r\n").as_bytes());
    }
    let mut counts = clients.each_mut().map(|it| crate::frontends::show(&it.receive()));
    counts.sort();
    assert_eq!(counts, [":1", ":2", ":3", ":4", ":5", ":6", ":7", ":8"]);
    let refusal = clients[0].line(&format!("EVAL \"{count_and_add}\" 1 new"));
    assert!(refusal.starts_with("-OOM"), "{refusal}");
    within("the frontend's end", frontend.shutdown()).await;
}
