//! Replies while there is no quorum.

use std::time::Duration;

use super::Site;
use crate::cluster::{TestCluster, n};

/// Three nodes, of which only the first runs.
async fn minority() -> Site {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| config.leader_wait = Duration::from_millis(100);
    for node in 1..=3 {
        cluster.start(n(node)).await;
    }
    cluster.leader().await;
    let mut site = Site::around(cluster);
    assert_eq!(site.connect(n(1)).await.write("SET k v").await, "OK");
    site.kill(n(2));
    site.kill(n(3));
    site
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_gets_exactly_one_reply() {
    let site = minority().await;
    let mut client = site.connect(n(1)).await;
    client.until("GET k", "-CLUSTERDOWN").await;
    // Some requests take seconds to fail, so they overlap.
    let mut waiting = Vec::new();
    for request in [
        "WATCH k",
        "MGET k l",
        "SCAN 0",
        "KEYS *",
        "DBSIZE",
        "INCR k",
        "BLPOP l 1",
        "XREAD BLOCK 1 STREAMS s 0",
        "EVAL return(redis.call('get','k')) 0",
        "SCRIPT LOAD return(1)",
        "KONTIKI.ONCE token SET k v",
        "ACL DELUSER nobody",
    ] {
        let mut client = site.connect(n(1)).await;
        client.send(&format!("{request}\nECHO next")).await;
        waiting.push((request, client));
    }
    for (request, mut client) in waiting {
        let reply = client.next().await;
        assert_ne!(reply, "next", "{request}");
        assert_eq!(client.next().await, "next", "{request}: {reply}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_watch_aborts_the_transaction() {
    let mut site = minority().await;
    let mut client = site.connect(n(1)).await;
    client.until("GET k", "-CLUSTERDOWN").await;
    client.call("UNWATCH").await;
    assert!(client.call("WATCH k").await.starts_with("-CLUSTERDOWN"));
    site.cluster.start(n(2)).await;
    site.connect(n(1)).await.write("SET k other").await;
    client.send("MULTI\nSET k lost\nEXEC").await;
    client.expect(&["OK", "QUEUED", "nil"]).await;
    assert_eq!(client.retry("GET k").await, "other");
}
