//! Broken links, and nodes that are partitioned from the cluster.

use std::time::Duration;

use kv_node::config::Config;
use kv_node::node::NodeStatus;
use stdx::NodeId;

use super::{Client, Site};
use crate::cluster::{TestCluster, free_address, n};
use crate::members::{joining, started};
use crate::shards::{change, group};
use crate::switch::Switch;

/// Three nodes behind a switch, and these groups besides the first.
async fn switched(groups: &[(u64, &[u64])]) -> (Site, Switch) {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| config.leader_wait = Duration::from_secs(4);
    let switch = Switch::start(&mut cluster).await;
    let handle = cluster.handle(cluster.leader().await);
    for (id, nodes) in groups {
        change(&handle, |it| it.join(group(*id), nodes.iter().copied().map(n).collect())).await;
    }
    let site = Site::around(cluster);
    site.until_introduced().await;
    (site, switch)
}

async fn waiting(site: &Site, id: NodeId, requests: &[&str]) -> Client {
    let mut client = site.connect(id).await;
    for request in requests {
        client.retry(request).await;
    }
    client
}

/// All that the server sends until it closes the connection.
async fn rest(mut client: Client) -> Vec<String> {
    let mut all = Vec::new();
    while let Some(next) = client.try_next().await {
        all.push(next);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_node_disconnects_its_waiting_clients_and_the_others_keep_theirs() {
    let (site, switch) = switched(&[]).await;
    let [leader, other, last] = site.roles().await;
    let mut writer = waiting(&site, other, &["KONTIKI.LOCK lock holder 600000"]).await;
    let mut clients = Vec::new();
    for id in [leader, last] {
        let tracking = waiting(&site, id, &["HELLO 3", "CLIENT TRACKING on", "GET key"]).await;
        let subscriber = waiting(&site, id, &["SUBSCRIBE news"]).await;
        let mut blocked = site.connect(id).await;
        blocked.send("BLPOP jobs 0").await;
        site.connect(id).await.until("INFO clients", "blocked_clients:1").await;
        clients.push([tracking, subscriber, blocked]);
    }
    let mut target = site.connect(leader).await;
    let redirect = format!("CLIENT TRACKING on REDIRECT {}", target.call("CLIENT ID").await);
    target.call("SUBSCRIBE __redis__:invalidate").await;
    let redirected = waiting(&site, leader, &[&redirect]).await;
    let mut locker = site.connect(leader).await;
    locker.send("KONTIKI.LOCK lock waiter 1000 600000").await;
    let mut plain = site.connect(leader).await;

    switch.break_links(&[[leader, other], [other, leader], [leader, last], [last, leader]]);
    let [mut tracking, mut subscriber, mut blocked] = clients.pop().unwrap();
    let [stale, deaf, stuck] = clients.pop().unwrap();
    assert_eq!(rest(stale).await.last().unwrap(), ">[invalidate nil]");
    assert_eq!(rest(target).await.last().unwrap(), "[message __redis__:invalidate nil]");
    for client in [deaf, stuck, redirected, locker] {
        let received = rest(client).await;
        assert!(received.iter().all(|it| it.starts_with("-CLUSTERDOWN")), "{received:?}");
    }
    // A client that returns is sent away again, and one that asks for the master is not sent here.
    assert!(rest(waiting(&site, leader, &["SUBSCRIBE news"]).await).await.is_empty());
    assert_eq!(plain.call("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").await, "nil");
    let slots = plain.call("CLUSTER SLOTS").await;
    assert_eq!(slots.matches("127.0.0.1").count(), 3, "{slots}");

    writer.write("SET key new").await;
    writer.write("RPUSH jobs job").await;
    writer.call("PUBLISH news hello").await;
    assert!(tracking.next().await.starts_with(">[invalidate "));
    assert_eq!(subscriber.next().await, "[message news hello]");
    assert_eq!(blocked.next().await, "[jobs job]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_every_key_while_a_link_is_down() {
    // Node 1 reaches the third group only at node 2, for requests and for its changes.
    let (site, switch) = switched(&[(2, &[1, 2, 3]), (3, &[2])]).await;
    let keys = site.key_per_group().await;
    waiting(&site, n(3), &["CONFIG SET notify-keyspace-events E$"]).await;
    let mut subscriber = waiting(&site, n(1), &["SUBSCRIBE news"]).await;
    for (round, links) in
        [&[[n(1), n(2)]][..], &[[n(1), n(2)], [n(2), n(1)]], &[]].iter().enumerate()
    {
        switch.break_links(links);
        let names_link = |status: &NodeStatus| {
            let own = status.node_id;
            let link = links.iter().find(|[from, _]| *from == own).map(|[from, to]| {
                format!("link from node {} to node {} is down, and node 3", from.get(), to.get())
            });
            match (link, status.trouble()) {
                (Some(link), Some(trouble)) => trouble.contains(&link),
                (link, trouble) => link.is_none() && trouble.is_none(),
            }
        };
        site.cluster.until("the status of the links", |all| all.iter().all(names_link)).await;
        let mut events = waiting(&site, n(1), &["SUBSCRIBE __keyevent@0__:set"]).await;
        for id in 1..=3 {
            let (mut client, value) = (site.connect(n(id)).await, format!("{round}-{id}"));
            for key in &keys {
                assert_eq!(client.write(&format!("SET {key} {value}")).await, "OK");
                assert_eq!(events.next().await, format!("[message __keyevent@0__:set {key}]"));
            }
            let all = client.retry(&format!("MGET {}", keys.join(" "))).await;
            assert_eq!(all, format!("[{value} {value} {value}]"));
            client.until("PUBSUB NUMSUB news", "[news 1]").await;
            assert_eq!(client.call(&format!("PUBLISH news {value}")).await, "1");
            assert_eq!(subscriber.next().await, format!("[message news {value}]"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_link_to_the_leader_joins_and_gets_its_vote_and_zone() {
    let (mut site, mut switch) = switched(&[]).await;
    let ([leader, other, _], new) = (site.roles().await, n(4));
    let (address, zone) = (free_address(), Some("east".parse().unwrap()));
    let config = joining(&site.cluster, new, other);
    switch.plug(&address, new, &config.listen).await;
    switch.break_links(&[[leader, new], [new, leader]]);
    let node = started(Config { advertise: Some(address), zone, ..config }).await;
    site.cluster.nodes.insert(new, node);
    let has_joined = |status: &NodeStatus| {
        status.members.iter().any(|it| it.node_id == new && it.voter && it.zone.is_some())
    };
    site.cluster.until("the new voter", |all| all.iter().all(has_joined)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_that_has_missed_a_message_is_disconnected() {
    let (site, switch) = switched(&[]).await;
    let [leader, other, last] = site.roles().await;
    let deaf = waiting(&site, last, &["SUBSCRIBE news"]).await;
    let mut subscriber = waiting(&site, leader, &["SUBSCRIBE news"]).await;
    let mut publisher = site.connect(other).await;
    switch.cut(Some([other, last]));
    assert_eq!(publisher.call("PUBLISH news missed").await, "1");
    switch.cut(None);
    assert!(rest(deaf).await.is_empty());
    let mut returned = waiting(&site, last, &["SUBSCRIBE news"]).await;
    publisher.until("PUBSUB NUMSUB news", "[news 2]").await;
    assert_eq!(publisher.call("PUBLISH news next").await, "2");
    subscriber.expect(&["[message news missed]", "[message news next]"]).await;
    returned.expect(&["[message news next]"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyspace_events_are_delivered_while_slots_move_and_a_link_breaks() {
    let (site, switch) = switched(&[(2, &[1, 2, 3]), (3, &[2])]).await;
    let [key, ..] = site.key_per_group().await;
    let mut writer = waiting(&site, n(3), &["CONFIG SET notify-keyspace-events E$"]).await;
    let mut events = waiting(&site, n(1), &["SUBSCRIBE __keyevent@0__:set"]).await;
    switch.break_links(&[[n(1), n(2)], [n(2), n(1)]]);
    let slots = kv_core::hash_slot(key.as_bytes()).to_string().parse().unwrap();
    let handle = site.cluster.handle(n(3));
    for target in [2, 3] {
        let moves = async || {
            handle.admin().change_shards(|it| it.assign(&slots, group(target))).await.is_ok()
        };
        testkit::clock::eventually(testkit::DEADLINE, "the change", moves).await;
        crate::shards::settled(&handle).await;
        writer.write(&format!("SET {{{key}}}{target} v")).await;
    }
    for target in [2, 3] {
        assert_eq!(events.next().await, format!("[message __keyevent@0__:set {{{key}}}{target}]"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_group_disconnects_only_the_clients_that_wait_for_it() {
    let (mut site, _switch) = switched(&[(2, &[1, 2, 3]), (3, &[2])]).await;
    let [kept, _, lost] = site.key_per_group().await;
    let mut writer = waiting(&site, n(3), &["CONFIG SET notify-keyspace-events E$"]).await;
    let events = waiting(&site, n(1), &["PSUBSCRIBE __key*"]).await;
    let mut subscriber = waiting(&site, n(1), &["SUBSCRIBE news"]).await;
    let mut tracking = waiting(&site, n(1), &["HELLO 3", "CLIENT TRACKING on"]).await;
    let (mut served, mut stuck) = (site.connect(n(1)).await, site.connect(n(1)).await);
    served.send(&format!("BLPOP {kept} 0")).await;
    stuck.send(&format!("BLPOP {lost} {kept} 0")).await;
    site.connect(n(1)).await.until("INFO clients", "blocked_clients:2").await;
    site.kill(n(2));
    assert!(rest(events).await.is_empty());
    assert!(rest(stuck).await.iter().all(|it| it.starts_with("-CLUSTERDOWN")));
    assert_eq!(tracking.next().await, ">[invalidate nil]");
    writer.write(&format!("RPUSH {kept} job")).await;
    writer.call("PUBLISH news hello").await;
    assert_eq!(served.next().await, format!("[{kept} job]"));
    assert_eq!(subscriber.next().await, "[message news hello]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_link_between_two_standbys_is_relayed_and_reported() {
    let (mut cluster, mut switch) = (TestCluster::new(1), Switch::default());
    cluster.tune = |config| config.raft = Config::default().raft;
    let mut nodes = tokio::task::JoinSet::new();
    for id in 1..=17 {
        let (config, address) = match id {
            1 => (cluster.config(n(1)), cluster.address(n(1)).to_owned()),
            _ => (joining(&cluster, n(id), n(1)), free_address()),
        };
        let listen = free_address();
        switch.plug(&address, n(id), &listen).await;
        nodes.spawn(started(Config {
            listen,
            advertise: Some(address),
            learner: id >= 16,
            ..config
        }));
    }
    for node in nodes.join_all().await {
        cluster.nodes.insert(node.handle().monitor().node_id(), node);
    }
    let publisher = cluster.handle(n(16));
    let has_few_links = async || publisher.monitor().linked_nodes().len() == 5;
    testkit::clock::eventually(testkit::DEADLINE, "links only to voters", has_few_links).await;
    switch.break_links(&[[n(16), n(17)], [n(17), n(16)]]);

    let site = Site::around(cluster);
    let mut client = site.connect(n(16)).await;
    // A subscriber that has missed a message is disconnected.
    let deaf = waiting(&site, n(17), &["SUBSCRIBE news"]).await;
    assert_eq!(client.call("PUBLISH news lost").await, "0");
    assert!(rest(deaf).await.is_empty());
    let mut subscriber = waiting(&site, n(17), &["SUBSCRIBE news"]).await;
    assert_eq!(client.call("PUBLISH news hello").await, "1");
    assert_eq!(subscriber.next().await, "[message news hello]");
    let status = publisher.monitor().status();
    let trouble = status.trouble().unwrap();
    assert!(trouble.contains("from node 16 to node 17 is down"), "{trouble}");
}
