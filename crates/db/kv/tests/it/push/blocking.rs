//! Blocking commands.

use std::collections::BTreeSet;

use kv_node::api::push::{Waiting, Wanted};
use stdx::NodeId;
use tokio::task::JoinSet;

use super::{Client, Site, compare_with_redis};
use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, group};

/// Sends a command on a new connection, and waits until it has blocked.
pub(super) async fn blocked(site: &Site, id: NodeId, line: &str) -> Client {
    let mut client = site.connect(id).await;
    let list = format!("CLIENT LIST ID {}", client.call("CLIENT ID").await);
    client.send(line).await;
    site.connect(id).await.until(&list, "flags=b").await;
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_gives_the_same_replies() {
    compare_with_redis(
        "RPUSH l a b c d e f g h \n ZADD z 1 a 2.5 b 3 c 4 d \n SET s x \n XADD x 1-1 f v
        BLPOP no l s 0 \n BRPOP no l 0 \n BLPOP no s l 0 \n BLPOP no 0.01 \n BLPOP l -1 \n BLPOP l x
        BLPOP l \n BRPOPLPUSH l m 0 \n BLMOVE l m LEFT RIGHT 0 \n BLMOVE l s LEFT LEFT 0
        BLMOVE no m LEFT LEFT 0.01 \n BLMOVE no m UP LEFT x \n BRPOPLPUSH no s 0.01
        BLMPOP 0 2 no l RIGHT COUNT 2 \n BLMPOP 0.01 1 no LEFT \n BLMPOP 0 0 l LEFT
        BLMPOP 0 2 l LEFT \n BLMPOP 0 1 no LEFT COUNT 0 \n BLMPOP x 1 l LEFT \n BLMPOP 0 1 no UP
        BZPOPMIN no z 0 \n BZPOPMAX z 0 \n BZPOPMIN l 0 \n BZPOPMIN no 0.01
        BZMPOP 0 2 no z MIN COUNT 5 \n BZMPOP 0.01 1 z MAX \n LRANGE l 0 -1 \n LRANGE m 0 -1
        GET s \n XREAD BLOCK 10 STREAMS x no $ $ \n XREAD BLOCK 0 STREAMS no x 0 0
        XREAD BLOCK 0 STREAMS s $ \n XREAD BLOCK -1 STREAMS x $ \n XREAD BLOCK 0 STREAMS x bad
        XREADGROUP GROUP g c BLOCK 0 STREAMS x > \n XGROUP CREATE x g 0
        XREADGROUP GROUP g c BLOCK 0 STREAMS x > \n XREADGROUP GROUP g c BLOCK 10 STREAMS x >
        XREADGROUP GROUP g other BLOCK 0 STREAMS x 0
        MULTI \n BLPOP no 0 \n BRPOPLPUSH no m 0 \n BZPOPMAX no 0 \n BLMPOP 0 1 no LEFT
        XREAD BLOCK 0 STREAMS x $ \n BRPOP no m 0 \n EXEC",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_that_arrive_while_a_client_is_blocked_use_its_database() {
    let site = Site::of(1).await;
    let (mut producer, mut worker) = (site.connect(n(1)).await, site.connect(n(1)).await);
    producer.send("SET k zero \n SELECT 1 \n SET k one").await;
    producer.expect(&["OK"; 3]).await;
    assert_eq!(worker.call("SELECT 1").await, "OK");
    let list = format!("CLIENT LIST ID {}", worker.call("CLIENT ID").await);
    worker.send("BLPOP l 0 \n GET k").await;
    producer.until(&list, "flags=b").await;
    worker.send("GET k").await;
    producer.write("RPUSH l x").await;
    worker.expect(&["[l x]", "one", "one"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_all_nodes_are_served_in_arrival_order_from_keys_of_all_groups() {
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut producer = site.connect(n(2)).await;
    let line = format!("BLPOP {a} {b} {c} 0");
    for key in [&a, &c] {
        let mut waiters = Vec::new();
        for id in [3, 1, 2, 1, 3].map(n) {
            waiters.push(blocked(&site, id, &line).await);
        }
        producer.write(&format!("RPUSH {key} 0 1 2 3 4 5")).await;
        for (number, waiter) in waiters.iter_mut().enumerate() {
            assert_eq!(waiter.next().await, format!("[{key} {number}]"));
        }
        assert_eq!(producer.call(&line).await, format!("[{key} 5]"));
    }
    for key in [&c, &b] {
        producer.write(&format!("RPUSH {key} x")).await;
    }
    for key in [&b, &c] {
        assert_eq!(producer.call(&line).await, format!("[{key} x]"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pop_that_races_with_a_transaction_keeps_the_priority_of_keys_in_different_groups() {
    let site = Site::sharded().await;
    let [a, _, c] = site.key_per_group().await;
    let (mut producer, mut worker) = (site.connect(n(1)).await, site.connect(n(2)).await);
    let transaction = format!("MULTI\nRPUSH {c} low\nRPUSH {a} high\nEXEC");
    for round in 0..60 {
        producer.send(&transaction).await;
        // Shifts the pop against the transaction.
        for _ in 0..round % 12 {
            worker.call("PING").await;
        }
        let popped = worker.call(&format!("BLPOP {a} {c} 0")).await;
        assert_eq!(popped, format!("[{a} high]"));
        producer.expect(&["OK", "QUEUED", "QUEUED", "[1 1]"]).await;
        producer.write(&format!("DEL {c}")).await;
    }
}

/// A client that is queued for lists, and never pops.
async fn stalled(site: &Site, keys: &[&str]) -> Waiting {
    let keys = keys.iter().map(|key| (*key).to_owned().into()).collect();
    let mut waiting = (site.cluster.handle(n(1)).database()).wait_for(Wanted::List, keys);
    waiting.block().await;
    waiting
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_times_out_although_its_element_waits_behind_another_client() {
    let site = Site::of(1).await;
    let first = stalled(&site, &["q", "r"]).await;
    let mut producer = site.connect(n(1)).await;
    producer.write("RPUSH q a").await;
    producer.write("RPUSH r b").await;
    assert_eq!(site.connect(n(1)).await.call("BLPOP q r 0.05").await, "nil");
    drop(first);
    assert_eq!(producer.call("BLPOP q r 0.05").await, "[q a]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_times_out_behind_another_takes_an_entry_that_remains() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    client.write("XGROUP CREATE s g $ MKSTREAM").await;
    let handle = site.cluster.handle(n(1));
    let mut first = handle.database().wait_for(Wanted::Group("g".into()), vec!["s".into()]);
    first.block().await;
    let read = "XREADGROUP GROUP g c COUNT 1 BLOCK 5000 STREAMS s >";
    let mut consumer = blocked(&site, n(1), read).await;
    client.send("XADD s 1-0 f v\nXADD s 2-0 f v").await;
    client.expect(&["1-0", "2-0"]).await;
    assert_eq!(consumer.next().await, "[[s [[1-0 [f v]]]]]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_behind_another_times_out_without_a_quorum() {
    let mut site = Site::of(3).await;
    site.connect(n(1)).await.write("SET ready yes").await;
    let _first = stalled(&site, &["q"]).await;
    let mut worker = blocked(&site, n(1), "BLPOP q 5").await;
    site.kill(n(2));
    site.kill(n(3));
    assert_eq!(worker.next().await, "nil");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_without_a_quorum_does_not_block_the_keys_before_its_own() {
    let mut site = Site::sharded().await;
    let [a, _, c] = site.key_per_group().await;
    let mut first = blocked(&site, n(1), &format!("BLPOP {a} {c} 0")).await;
    let mut second = blocked(&site, n(2), &format!("BLPOP {a} 0")).await;
    // The third group has only two replicas.
    site.kill(n(3));
    let mut producer = site.connect(n(1)).await;
    producer.write(&format!("RPUSH {a} job job")).await;
    for waiter in [&mut first, &mut second] {
        assert_eq!(waiter.next().await, format!("[{a} job]"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_queue_on_keys_of_several_groups_is_served() {
    const WORKERS: usize = 30;
    let site = Site::sharded().await;
    let [a, _, c] = site.key_per_group().await;
    let (mut producer, mut first) = (site.connect(n(2)).await, Vec::new());
    for _ in 0..WORKERS {
        first.push(stalled(&site, &[&a, &c]).await);
    }
    for key in [&a, &c] {
        let jobs = " job".repeat(WORKERS);
        producer.write(&format!("RPUSH {key}{jobs}")).await;
    }
    let mut workers = Vec::new();
    for id in [1, 2, 3].map(n).into_iter().cycle().take(WORKERS) {
        workers.push(blocked(&site, id, &format!("BLPOP {a} {c} 0")).await);
    }
    drop(first);
    for worker in &mut workers {
        let reply = worker.next().await;
        assert!(reply.ends_with(" job]"), "{reply}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_that_keep_timing_out_on_keys_of_several_groups_do_not_block_a_producer() {
    const JOBS: usize = 40;
    let site = Site::sharded().await;
    let [a, _, c] = site.key_per_group().await;
    let (sender, mut taken) = tokio::sync::mpsc::channel(JOBS);
    let mut workers = JoinSet::new();
    for id in [1, 2, 3].map(n).into_iter().cycle().take(60) {
        let (mut worker, sender) = (site.connect(id).await, sender.clone());
        let line = format!("BLPOP {a} {c} 0.2");
        workers.spawn(async move {
            loop {
                let reply = worker.call(&line).await;
                if reply != "nil" && sender.send(reply).await.is_err() {
                    return;
                }
            }
        });
    }
    let mut producer = site.connect(n(1)).await;
    for (job, key) in (0..JOBS).zip([&a, &c].into_iter().cycle()) {
        producer.write(&format!("RPUSH {key} {job}")).await;
        let reply = within("a job", taken.recv()).await.unwrap();
        assert_eq!(reply, format!("[{key} {job}]"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_between_groups_wakes_the_waiter_of_its_destination() {
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut first = blocked(&site, n(1), &format!("BRPOPLPUSH {c} {b} 0")).await;
    let mut second = blocked(&site, n(2), &format!("BLMOVE {b} {a} LEFT LEFT 0")).await;
    let mut last = blocked(&site, n(3), &format!("BRPOP {a} 0")).await;
    let mut producer = site.connect(n(1)).await;
    producer.write(&format!("LPUSH {c} job")).await;
    assert_eq!([first.next().await, second.next().await], ["job", "job"]);
    assert_eq!(last.next().await, format!("[{a} job]"));
    assert_eq!(producer.retry(&format!("EXISTS {a} {b} {c}")).await, "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_pops_are_all_answered_and_other_types_do_not_wake_them() {
    let site = Site::of(1).await;
    let mut waiter = blocked(&site, n(1), "BLPOP k 0\nBZPOPMIN k 0\nPING").await;
    let mut producer = site.connect(n(1)).await;
    let script = "SET k x \n DEL k \n MULTI \n RPUSH k gone \n DEL k \n EXEC \n RPUSH other a";
    producer.send(script).await;
    producer.expect(&["OK", "1", "OK", "QUEUED", "QUEUED", "[1 1]", "1"]).await;
    producer.call("RENAME other k").await;
    assert_eq!(waiter.next().await, "[k a]");
    producer.call("ZADD k 7 m").await;
    waiter.expect(&["[k m 7]", "PONG"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_pipelined_pops_get_two_pipelined_pushes() {
    let site = Site::of(1).await;
    let mut producer = site.connect(n(1)).await;
    for second in ["a", "b"] {
        let mut waiter = blocked(&site, n(1), &format!("BLPOP a 0\nBLPOP {second} 0")).await;
        producer.send(&format!("RPUSH a 1\nRPUSH {second} 2")).await;
        waiter.expect(&["[a 1]", &format!("[{second} 2]")]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_leaves_while_there_is_no_leader_takes_nothing() {
    let mut cluster = TestCluster::new(3);
    // A request waits for a leader for longer than the test does.
    cluster.tune = |config| {
        (config.leader_wait, config.read_timeout) = (testkit::DEADLINE * 2, testkit::DEADLINE * 2);
    };
    for id in [1, 2, 3].map(n) {
        cluster.start(id).await;
    }
    let mut site = Site::around(cluster);
    let [leader, other, last] = site.roles().await;
    let mut producer = site.connect(last).await;
    producer.write("RPUSH q job").await;
    site.kill(leader);
    site.kill(other);
    let mut worker = site.connect(last).await;
    worker.send("BLPOP q 0").await;
    drop(worker);
    producer.until("INFO commandstats", "cmdstat_blpop").await;
    producer.until("INFO clients", "connected_clients:1\r").await;
    site.cluster.start(other).await;
    assert_eq!(producer.retry("LRANGE q 0 -1").await, "[job]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_outlive_the_leader_and_dead_ones_take_nothing() {
    let mut site = Site::of(3).await;
    let [leader, other, last] = site.roles().await;
    let _on_dead_node = blocked(&site, leader, "BLPOP q 0").await;
    let disconnected = blocked(&site, other, "BLPOP q 0").await;
    let mut first = blocked(&site, last, "BLPOP q 0").await;
    let mut second = blocked(&site, other, "BLPOP q 0").await;
    drop(disconnected);
    site.kill(leader);
    let mut producer = site.connect(last).await;
    producer.write("RPUSH q 1 2 3").await;
    assert_eq!([first.next().await, second.next().await], ["[q 1]", "[q 2]"]);
    assert_eq!(producer.retry("LRANGE q 0 -1").await, "[3]");
    producer.until("INFO clients", "blocked_clients:0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_job_is_taken_once_while_slots_move_and_the_leader_dies() {
    const JOBS: usize = 150;
    let mut site = Site::of(3).await;
    let [leader, other, last] = site.roles().await;
    let (sender, mut taken) = tokio::sync::mpsc::channel(JOBS);
    let mut workers = JoinSet::new();
    for id in [other, last, other, last] {
        let (mut worker, sender) = (site.connect(id).await, sender.clone());
        workers.spawn(async move {
            while sender.send(worker.call("BRPOP a b c 0").await).await.is_ok() {}
        });
    }
    let (mut producer, mut expected) = (site.connect(other).await, BTreeSet::new());
    let (handle, mut moved) = (site.cluster.handle(other), JoinSet::new());
    for job in 0..JOBS {
        let key = ["a", "b", "c"][job % 3];
        producer.write(&format!("LPUSH {key} {job}")).await;
        expected.insert(format!("[{key} {job}]"));
        if job == JOBS / 5 {
            let (handle, nodes) = (handle.clone(), vec![leader, other, last]);
            moved
                .spawn(async move { change(&handle, |it| it.join(group(2), nodes.clone())).await });
        } else if job == JOBS * 2 / 3 {
            moved.join_next().await.unwrap().unwrap();
            site.kill(leader);
        }
    }
    while !expected.is_empty() {
        let job = within("a job", taken.recv()).await.unwrap();
        assert!(expected.remove(&job), "{job}");
    }
    assert_eq!(producer.retry("EXISTS a b c").await, "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_stream_reader_gets_an_entry_and_one_consumer_of_a_group() {
    let site = Site::sharded().await;
    let [a, _, c] = site.key_per_group().await;
    let mut producer = site.connect(n(3)).await;
    (producer.write(&format!("XGROUP CREATE {c} g $ MKSTREAM"))).await;
    producer.write(&format!("XADD {a} 1-0 old v")).await;
    let read = format!("XREAD BLOCK 0 STREAMS {a} {c} $ $");
    let consume = |name| format!("XREADGROUP GROUP g {name} BLOCK 0 STREAMS {c} >");
    let mut served = Vec::new();
    for (id, line) in [(1, &read), (2, &read), (1, &consume("first"))] {
        served.push(blocked(&site, n(id), line).await);
    }
    let mut second = blocked(&site, n(2), &consume("second")).await;
    producer.write(&format!("XADD {c} 5-0 f v")).await;
    for client in &mut served {
        assert_eq!(client.next().await, format!("[[{c} [[5-0 [f v]]]]]"));
    }
    producer.write(&format!("XGROUP DESTROY {c} g")).await;
    assert!(second.next().await.starts_with("-NOGROUP"));

    let mut reader = blocked(&site, n(1), &read).await;
    producer.write(&format!("SET {a} text")).await;
    producer.write(&format!("XADD {c} 6-0 f v")).await;
    assert!(reader.next().await.starts_with("-WRONGTYPE"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_can_be_unblocked_lose_its_permission_or_be_shut_down() {
    let mut site = Site::of(1).await;
    let (mut admin, mut waiter) = (site.connect(n(1)).await, site.connect(n(1)).await);
    let id = waiter.call("CLIENT ID").await;
    let error = "-UNBLOCKED client unblocked via CLIENT UNBLOCK";
    for (how, reply) in [("TIMEOUT", "nil"), ("ERROR", error)] {
        assert_eq!(admin.call(&format!("CLIENT UNBLOCK {id}")).await, "0");
        waiter.send("BLPOP q 0").await;
        admin.until("INFO clients", "blocked_clients:1").await;
        assert_eq!(admin.call(&format!("CLIENT UNBLOCK {id} {how}")).await, "1");
        assert_eq!(waiter.next().await, reply);
    }
    admin.call("ACL SETUSER app on nopass +@all ~q").await;
    assert_eq!(waiter.call("AUTH app x\nBLPOP q 0").await, "OK");
    admin.until("INFO clients", "blocked_clients:1").await;
    admin.call("ACL SETUSER app resetkeys").await;
    admin.call("RPUSH q job").await;
    assert_eq!(waiter.next().await, "-NOPERM No permissions to access a key");
    assert_eq!(admin.call("LLEN q").await, "1");
    let mut last = blocked(&site, n(1), "BLPOP other 0").await;
    within("the shutdown", site.servers.remove(&n(1)).unwrap().shutdown()).await;
    assert_eq!(last.try_next().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_id_plus_reads_the_last_entry_or_waits_for_one() {
    let site = Site::of(1).await;
    let (mut reader, mut writer) = (site.connect(n(1)).await, site.connect(n(1)).await);
    reader.send("XREAD BLOCK 0 STREAMS s +").await;
    writer.until("CLIENT LIST", "flags=b").await;
    writer.call("XADD s 1-0 f a").await;
    assert_eq!(reader.next().await, "[[s [[1-0 [f a]]]]]");
    for line in ["XADD s 2-0 f b", "XADD s 3-0 f c", "XDEL s 3-0"] {
        writer.call(line).await;
    }
    assert_eq!(reader.call("XREAD COUNT 5 STREAMS s absent + +").await, "[[s [[2-0 [f b]]]]]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_pipeline_behind_a_blocking_command_does_not_hide_a_disconnection() {
    let site = Site::of(1).await;
    let mut producer = site.connect(n(1)).await;
    let value = "v".repeat(1 << 20);
    let mut workers = Vec::new();
    for key in ["dead", "live"] {
        let mut worker = blocked(&site, n(1), "BLPOP q 0").await;
        for _ in 0..4 {
            within("the node to read", worker.send_words(&["APPEND", key, &value])).await;
        }
        workers.push(worker);
    }
    drop(workers.remove(0));
    producer.until("INFO clients", "connected_clients:2\r").await;
    producer.write("RPUSH q job").await;
    workers[0].expect(&["[q job]", "1048576", "2097152", "3145728", "4194304"]).await;
}
