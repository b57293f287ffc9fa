//! Commands that take longer than the election timeout.

use std::time::{Duration, Instant};

use stdx::NodeId;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::{Client, Site};
use crate::cluster::{TestCluster, n};

/// It outlasts the longest election timeout.
const LONG: Duration = Duration::from_millis(2_200);

const HEARTBEAT: &str = ">[kontiki-heartbeat]";

/// A cluster of three with one follower down, and its leader.
async fn bare_majority() -> (Site, NodeId) {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| {
        config.raft.election_timeout_min = Duration::from_secs(1);
        config.raft.election_timeout_max = Duration::from_secs(2);
        config.raft.disk_stall_timeout = testkit::DEADLINE;
        config.execute_timeout = testkit::DEADLINE;
    };
    for node in 1..=3 {
        cluster.start(n(node)).await;
    }
    let leader = cluster.leader().await;
    // The other follower is needed for the quorum, and has no reply in flight during an apply.
    cluster.kill(n(leader.get() % 3 + 1));
    (Site::around(cluster), leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_read_causes_no_election() {
    let (site, leader) = bare_majority().await;
    let (mut client, handle) = (site.connect(leader).await, site.cluster.handle(leader));
    assert_eq!(client.call("SET before 1").await, "OK");
    let (term, reader) = (handle.monitor().status().term, handle.clone());
    let (began, has_begun) = oneshot::channel();
    let read = spawn_blocking(move || {
        let _view = reader.database().view();
        began.send(()).unwrap();
        // This stands for the work of the read.
        std::thread::sleep(LONG);
    });
    has_begun.await.unwrap();
    assert_eq!(client.call("SET meanwhile 1").await, "OK");
    read.await.unwrap();
    assert_eq!(client.call("SET after 1").await, "OK");
    assert_eq!(handle.monitor().status().term, term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_transaction_causes_no_election() {
    let (site, leader) = bare_majority().await;
    let mut client = site.connect(leader).await;
    let members: Vec<_> = (0..10_000).map(|it| it.to_string()).collect();
    client.write(&format!("SADD set {}", members.join(" "))).await;
    let term = || site.cluster.handle(leader).monitor().status().term;
    let (first_term, mut count, mut took) = (term(), 4, Duration::ZERO);
    while took < LONG {
        let (began, copies) = (Instant::now(), "SUNIONSTORE copy set\n".repeat(count));
        client.send(&format!("MULTI\n{copies}EXEC")).await;
        client.expect(&[vec!["OK"], vec!["QUEUED"; count]].concat()).await;
        assert!(client.next().await.starts_with("[10000"));
        took = began.elapsed();
        // The follower applies it after the leader, and must answer in spite of that.
        site.cluster.assert_agreement().await;
        // The next one aims at a quarter more than is needed.
        let percent = LONG.as_millis() * 125 / took.as_millis().max(1);
        count = (count * usize::try_from(percent.min(800)).unwrap()).div_ceil(100);
    }
    assert_eq!(client.call("SET after 1").await, "OK");
    assert_eq!(term(), first_term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paced_transaction_keeps_its_replies_whether_or_not_the_client_waits_for_them() {
    let (site, leader) = bare_majority().await;
    let mut client = site.connect(leader).await;
    client.write("SET key before").await;
    let writes = format!("SET key {}\n", "v".repeat(4_000)).repeat(400);
    for is_pipelined in [true, false] {
        let exec = if is_pipelined { "EXEC" } else { "" };
        client.send(&format!("MULTI\n{writes}PUBLISH channel message\nPING\n{exec}")).await;
        client.expect(&[vec!["OK"], vec!["QUEUED"; 402]].concat()).await;
        if !is_pipelined {
            client.send("EXEC").await;
        }
        assert_eq!(client.next().await, format!("[{}0 PONG]", "OK ".repeat(400)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_py_gets_the_earlier_replies_and_then_heartbeats_while_its_script_runs() {
    let site = Site::of(1).await;
    let (mut client, mut other) = (site.connect(n(1)).await, site.connect(n(1)).await);
    client.write("SET key before").await;
    client.call("HELLO 3").await;
    client.send("CLIENT SETINFO LIB-NAME redis-py\nCLIENT SETINFO LIB-VER 8.2.1").await;
    client.expect(&["OK", "OK"]).await;
    let endless = ["EVAL", "while true do end", "0"];
    client.0.send_all(vec![vec!["GET"], endless.to_vec(), vec!["GET", "key"]]).await;
    assert!(client.next().await.starts_with("-ERR wrong number of arguments"));
    client.expect(&[HEARTBEAT]).await;
    other.until("SCRIPT KILL", "OK").await;
    assert!(reply_after_heartbeats(&mut client).await.contains("killed"));
    assert_eq!(reply_after_heartbeats(&mut client).await, "before");
}

async fn reply_after_heartbeats(client: &mut Client) -> String {
    loop {
        let reply = client.next().await;
        if reply != HEARTBEAT {
            return reply;
        }
    }
}
