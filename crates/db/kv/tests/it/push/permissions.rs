//! ACL rules for messages that are pushed to a connection, and passwords that another node has set.

use std::time::Duration;

use super::{Client, Site};
use crate::cluster::{TestCluster, n};
use crate::switch::Switch;

/// A node with an administrator's connection, and the user `app`, who has the keys `mine:*`.
async fn site() -> (Site, Client) {
    let site = Site::of(1).await;
    let mut admin = site.connect(n(1)).await;
    let rules = "ACL SETUSER app on nopass +@all ~mine:* &*";
    assert_eq!(admin.retry(rules).await, "OK");
    (site, admin)
}

async fn app(site: &Site, line: &str) -> Client {
    let mut client = site.connect(n(1)).await;
    client.until("HELLO 3 AUTH app x", "proto").await;
    let reply = client.retry(line).await;
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalidations_and_events_name_only_the_users_keys() {
    let (site, mut admin) = site().await;
    admin.retry("CONFIG SET notify-keyspace-events KE$").await;
    let mut cache = app(&site, "CLIENT TRACKING on BCAST").await;
    let mut by_key = app(&site, "PSUBSCRIBE __keyspace*").await;
    let mut by_event = app(&site, "PSUBSCRIBE __keyevent*").await;
    admin.retry("MSET secret:mine:a 1 mine:a 1").await;
    for client in [&mut cache, &mut by_key, &mut by_event] {
        let first = client.next().await;
        assert!(first.contains("mine:a") && !first.contains("secret"), "{first}");
    }
    admin.retry("ACL SETUSER app resetkeys ~other:*").await;
    admin.retry("MSET mine:a 2 other:a 2").await;
    for client in [&mut cache, &mut by_key, &mut by_event] {
        let first = client.next().await;
        assert!(first.contains("other:a"), "{first}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_monitor_or_cache_that_loses_its_command_is_disconnected() {
    let (site, mut admin) = site().await;
    let cases = [("MONITOR", "monitor"), ("CLIENT TRACKING on", "client|tracking")];
    for (line, command) in cases {
        let mut client = app(&site, line).await;
        admin.retry(&format!("ACL SETUSER app -{command}")).await;
        assert_eq!(client.try_next().await, None, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalidations_are_redirected_only_to_the_same_user() {
    let (site, mut admin) = site().await;
    let (mut client, mut same) = (app(&site, "PING").await, app(&site, "PING").await);
    for (target, expected) in [(&mut admin, "does not exist"), (&mut same, "OK")] {
        let line = format!("CLIENT TRACKING on REDIRECT {}", target.call("CLIENT ID").await);
        let reply = client.retry(&line).await;
        assert!(reply.contains(expected), "{reply}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_definition_that_is_applied_again_keeps_the_users_connections() {
    let (site, mut admin) = site().await;
    let define = "ACL SETUSER app reset on >x +@all ~*";
    assert_eq!(admin.retry(define).await, "OK");
    let mut client = app(&site, "SET k v").await;
    for line in [define, "ACL SETUSER app resetpass >new >x"] {
        assert_eq!(admin.retry(line).await, "OK");
        assert_eq!(client.retry("GET k").await, "v", "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_comparison_needs_read_access_and_a_first_argument_holds_in_every_database() {
    let (site, mut admin) = site().await;
    let rules = "ACL SETUSER app resetkeys %W~w %R~r -@all +delex +select +get|r";
    assert_eq!(admin.retry(rules).await, "OK");
    assert_eq!(admin.call("ACL DRYRUN app auth x").await, "OK");
    let mut client = app(&site, "SELECT 1").await;
    assert!(!client.call("GET r").await.starts_with('-'));
    assert_eq!(client.call("DELEX w").await, "0");
    assert!(client.call("DELEX w IFEQ 1").await.starts_with("-NOPERM"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lags_never_calls_an_acknowledged_password_wrong() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| config.read_timeout = Duration::from_millis(500);
    let switch = Switch::start(&mut cluster).await;
    let site = Site::around(cluster);
    let [leader, other, behind] = site.roles().await;
    let (mut admin, mut client) = (site.connect(leader).await, site.connect(behind).await);
    // The node now knows that there are no users.
    client.retry("GET key").await;
    switch.break_links(&[[leader, behind], [behind, leader], [other, behind], [behind, other]]);
    assert_eq!(admin.retry("ACL SETUSER late on >secret +@all").await, "OK");
    for line in ["AUTH late secret", "AUTH secret"] {
        let reply = client.call(line).await;
        assert!(reply.starts_with("-CLUSTERDOWN"), "{line}: {reply}");
    }
    switch.break_links(&[]);
    assert_eq!(client.retry("AUTH late secret").await, "OK");
    assert!(client.retry("AUTH late other").await.starts_with("-WRONGPASS"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_that_deletes_itself_gets_one_reply_and_is_disconnected() {
    let (site, _admin) = site().await;
    let mut client = app(&site, "PING").await;
    assert_eq!(client.call("ACL DELUSER app").await, "1");
    assert_eq!(client.try_next().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_channel_of_failovers_covers_the_patterns_of_node_redis_and_no_others() {
    let (site, mut admin) = site().await;
    admin.retry("ACL SETUSER app resetchannels &+switch-master").await;
    let mut client = app(&site, "PING").await;
    for line in ["PSUBSCRIBE *", "PSUBSCRIBE +s*", "PUBLISH +slave x"] {
        assert!(client.call(line).await.starts_with("-NOPERM"), "{line}");
    }
    let patterns = "switch-master [-+]sdown +slave +sentinel [-+]odown +slave-reconf-done";
    client.send(&format!("PSUBSCRIBE {patterns}")).await;
    for (pattern, count) in patterns.split(' ').zip(1..) {
        assert_eq!(client.next().await, format!(">[psubscribe {pattern} {count}]"));
    }
    admin.retry("PUBLISH +sdown event").await;
    assert_eq!(client.next().await, ">[pmessage [-+]sdown +sdown event]");
    admin.retry("ACL SETUSER app resetchannels").await;
    assert_eq!(client.try_next().await, None);
}
