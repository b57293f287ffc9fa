//! How cluster and Sentinel clients find another node.

use kv_resp::{Options, RespServer};

use super::{Client, Site};
use crate::cluster::{TestCluster, n};
use crate::topology::listen;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_topology_names_every_live_node_at_its_advertised_address() {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    cluster.handle(n(2)).admission().advertise_resp("[::1]:7002");
    let mut site = Site::around(cluster);
    let [first, third] = [1, 3].map(|id| site.servers[&n(id)].local_addr().port());
    let (mut client, mut mapped) = (site.connect(n(1)).await, site.connect(n(2)).await);
    client.until("CLUSTER SLOTS", "[::1 7002 ").await;
    client.until("CLUSTER SLOTS", &format!("[127.0.0.1 {third} ")).await;
    client.until("CLUSTER SLOTS", &format!("[127.0.0.1 {first} ")).await;
    let agree = async || client.call("CLUSTER SLOTS").await == mapped.call("CLUSTER SLOTS").await;
    testkit::clock::eventually(testkit::DEADLINE, "one view", agree).await;
    let nodes = client.call("CLUSTER NODES").await;
    assert_eq!([" 0-16383", "master -", "slave "].map(|it| nodes.matches(it).count()), [1, 1, 2]);
    assert_eq!(client.call("CLUSTER SHARDS").await.matches("role replica").count(), 2);
    site.kill(n(2));
    let is_gone = async || !client.call("CLUSTER SLOTS").await.contains("::1");
    testkit::clock::eventually(testkit::DEADLINE, "its removal", is_gone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_name_the_leader_and_announce_its_successor() {
    let mut site = Site::of(3).await;
    site.until_introduced().await;
    let [leader, other, _] = site.roles().await;
    let port = site.servers[&leader].local_addr().port();
    let (mut sentinel, mut subscriber) = (site.connect(other).await, site.connect(other).await);
    sentinel.until("SENTINEL get-master-addr-by-name app", &format!("[127.0.0.1 {port}]")).await;
    let masters = sentinel.call("SENTINEL MASTERS").await;
    for part in ["[name app ", "[name mymaster ", " flags master ", " num-other-sentinels 2 "] {
        assert!(masters.contains(part), "{masters}");
    }
    for (request, flags) in [("REPLICAS", " flags slave"), ("SENTINELS", " flags sentinel")] {
        let nodes = sentinel.call(&format!("SENTINEL {request} app")).await;
        assert_eq!(nodes.matches(flags).count(), 2, "{nodes}");
    }
    subscriber.call("SUBSCRIBE +switch-master").await;
    let mut watcher = site.connect(other).await;
    watcher.call("PSUBSCRIBE +?down").await;
    site.kill(leader);
    for event in ["+sdown", "+odown"] {
        let down = format!("[pmessage +?down {event} master app 127.0.0.1 {port}]");
        while watcher.next().await != down {}
    }
    let switch = format!("[message +switch-master app 127.0.0.1 {port} 127.0.0.1 ");
    while !subscriber.next().await.starts_with(&switch) {}
    sentinel.until("SENTINEL REPLICAS app", " flags s_down,slave ").await;
    let address = sentinel.call("SENTINEL get-master-addr-by-name app").await;
    assert_ne!(address, format!("[127.0.0.1 {port}]"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_knows_a_node_by_another_address_stays_with_it() {
    let site = Site::of(3).await;
    let [_, follower, _] = site.roles().await;
    // Only the node's first listener is announced.
    let second = listen(site.cluster.handle(follower), Options::default());
    site.until_introduced().await;
    let slots = Client::connect(second.local_addr()).await.call("CLUSTER SLOTS").await;
    let primary = format!("[[0 16383 [127.0.0.1 {} ", second.local_addr().port());
    assert!(slots.starts_with(&primary), "{slots}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_listener_has_that_role_and_names_the_ordinary_one() {
    let site = Site::of(1).await;
    let options = Options { listen: "127.0.0.1:0".to_owned(), ..Options::default() };
    let sentinel = RespServer::start_sentinel(site.cluster.handle(n(1)), &options).unwrap();
    let mut client = Client::connect(sentinel.local_addr()).await;
    assert_eq!(client.call("ROLE").await, "[sentinel [mymaster]]");
    let address = format!("[127.0.0.1 {}]", site.servers[&n(1)].local_addr().port());
    assert_eq!(client.call("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").await, address);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_advertise_one_address_appear_as_one_primary() {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    (1..=3).for_each(|id| cluster.handle(n(id)).admission().advertise_resp("[::1]:7000"));
    let site = Site::around(cluster);
    let mut client = site.connect(n(1)).await;
    client.until("SENTINEL MASTERS", " num-slaves 2 ").await;
    for view in ["CLUSTER SLOTS", "CLUSTER NODES"] {
        assert_eq!(client.call(view).await.matches("::1").count(), 1, "{view}");
    }
    // A client that dials the master may reach any node.
    for id in 1..=3 {
        let mut client = site.connect(n(id)).await;
        assert_eq!(client.call("SENTINEL REPLICAS mymaster").await, "[]");
        assert!(client.call("ROLE").await.starts_with("[master "));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_topology_after_a_restart_names_the_other_nodes() {
    let mut site = Site::of(3).await;
    site.until_introduced().await;
    let [_, follower, _] = site.roles().await;
    site.kill(follower);
    site.cluster.start(follower).await;
    site.listen(follower);
    let slots = site.connect(follower).await.call("CLUSTER SLOTS").await;
    assert!(slots.matches("127.0.0.1").count() > 1, "{slots}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_listener_lists_those_of_the_other_nodes() {
    let site = Site::of(3).await;
    let options = Options { listen: "127.0.0.1:0".to_owned(), ..Options::default() };
    let start = |id| RespServer::start_sentinel(site.cluster.handle(n(id)), &options).unwrap();
    let sentinels = [1, 2, 3].map(start);
    let mut client = Client::connect(sentinels[0].local_addr()).await;
    for (id, sentinel) in (1..).zip(&sentinels).skip(1) {
        let port = |server: &RespServer| format!(" port {} ", server.local_addr().port());
        client.until("SENTINEL SENTINELS mymaster", &port(sentinel)).await;
        let ordinary = port(&site.servers[&n(id)]);
        site.connect(n(1)).await.until("SENTINEL SENTINELS mymaster", &ordinary).await;
    }
}

/// Predis checks the role of every node that a sentinel names, and retries until it is as promised.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_has_the_role_that_the_sentinels_give_it() {
    let site = Site::of(3).await;
    site.until_introduced().await;
    let [leader, followers @ ..] = site.roles().await;
    let port = |id| site.servers[&id].local_addr().port();
    let mut sentinel = site.connect(leader).await;
    sentinel.until("ROLE", "[master ").await;
    for id in followers {
        sentinel.until("SENTINEL SLAVES app", &format!(" port {} ", port(id))).await;
        let role = format!("[slave 127.0.0.1 {} connected ", port(leader));
        site.connect(id).await.until("ROLE", &role).await;
    }
}
