//! Which nodes the bus contacts, in a cluster of five voters and twelve standbys.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::hash_slot;
use kv_node::api::push::{BusTraffic, Cluster};
use kv_node::api::shards::Configuration;
use kv_node::config::Config;
use stdx::NodeId;
use testkit::DEADLINE;
use testkit::clock::eventually;
use tokio::task::JoinSet;

use super::Site;
use super::blocking::blocked;
use crate::cluster::{TestCluster, n};
use crate::members::{joining, started};
use crate::shards::{group, settled};

const NODES: u64 = 17;

/// Each link, by its sender and its receiver.
type Traffic = BTreeMap<[NodeId; 2], BusTraffic>;

/// Groups 2, 3 and 4 are on nodes 1 to 3, 4 to 6, and 7 to 9. Returns the standbys too.
async fn large(tune: fn(&mut Config)) -> (Site, [NodeId; 12]) {
    let mut cluster = TestCluster::new(1);
    cluster.tune = tune;
    cluster.start(n(1)).await;
    let handle = cluster.handle(cluster.leader().await);
    let joins = (2..=NODES).map(|id| started(joining(&cluster, n(id), n(1))));
    for node in joins.collect::<JoinSet<_>>().join_all().await {
        cluster.nodes.insert(node.handle().monitor().node_id(), node);
    }
    let has_standbys = async || handle.monitor().standbys().len() == 12;
    eventually(DEADLINE, "the standbys", has_standbys).await;
    for id in 2..=4 {
        let nodes = Vec::from_iter((3 * id - 5..3 * id - 2).map(n));
        let join = |it: &Configuration| it.join(group(id), nodes.clone());
        let has_joined = async || {
            settled(&handle).await.groups.contains_key(&group(id))
                || handle.admin().change_shards(join).await.is_ok()
        };
        eventually(DEADLINE, "the new group", has_joined).await;
    }
    let is_steady = async || {
        let configuration = settled(&handle).await;
        configuration.held_by(group(1)).is_empty()
            && cluster.nodes.values().map(kv_node::node::Node::handle).all(|it| {
                let (known, status) = (it.monitor().known_shards(), it.monitor().status());
                known.is_some_and(|it| it.configuration == configuration)
                    && it.monitor().standbys().len() == 12
                    && status.members.iter().filter(|it| it.voter).count() == 5
                    && it.monitor().live_nodes().len() == status.members.len()
            })
    };
    eventually(DEADLINE, "five voters, and no keys in group 1", is_steady).await;
    let standbys = Vec::from_iter(handle.monitor().standbys()).try_into().unwrap();
    (Site::around(cluster), standbys)
}

/// So many nodes in one process need the default timeouts of Raft.
fn patient(config: &mut Config) {
    config.raft = Config::default().raft;
}

fn traffic(site: &Site) -> Traffic {
    let links = site.cluster.nodes.iter().flat_map(|(id, node)| {
        let links = Cluster(node.handle().database()).bus_traffic();
        links.into_iter().map(|(peer, it)| ([*id, peer], it))
    });
    links.collect()
}

/// The nodes that have sent or were sent a request since an earlier time.
fn involved(site: &Site, before: &Traffic) -> BTreeSet<NodeId> {
    let used = traffic(site).into_iter().filter(|(link, it)| it.requests > before[link].requests);
    used.flat_map(|(link, _)| link).collect()
}

/// Keys of a group, each in another slot.
fn keys_of(site: &Site, id: u64) -> impl Iterator<Item = String> + use<> {
    let known = site.cluster.handle(n(NODES)).monitor().known_shards().unwrap();
    let keys = (0..).map(|number| format!("key{number}"));
    keys.filter(move |key| known.configuration.holder(hash_slot(key.as_bytes())) == group(id))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_on_fresh_channels_involve_only_the_voters_and_the_nodes_of_their_clients() {
    let (mut site, [first, second, bystanders @ ..]) = large(patient).await;
    let (mut publisher, mut subscriber) = (site.connect(first).await, site.connect(second).await);
    // Until the directories have loaded, any node may have a subscriber.
    let is_routed = async || {
        let before = traffic(&site);
        assert_eq!(publisher.call("PUBLISH warm up").await, "0");
        involved(&site, &before).is_disjoint(&bystanders.into())
    };
    eventually(DEADLINE, "the directories have loaded", is_routed).await;
    let (before, mut rounds) = (traffic(&site), 0..);
    let mut exchange = async |rounds_count: usize| {
        for round in rounds.by_ref().take(rounds_count) {
            let (prefix, star, publish) =
                [("", "", "PUBLISH"), ("P", "*", "PUBLISH"), ("S", "", "SPUBLISH")][round % 3];
            subscriber.call(&format!("{prefix}SUBSCRIBE reply:{round}:{star}")).await;
            assert_eq!(publisher.call(&format!("{publish} reply:{round}: {round}")).await, "1");
            assert!(subscriber.next().await.ends_with(&format!("reply:{round}: {round}]")));
            subscriber.call(&format!("{prefix}UNSUBSCRIBE")).await;
        }
    };
    exchange(30).await;
    // A directory that is asked for the first time loads too, which takes a few requests per node.
    for (link, it) in
        traffic(&site).iter().filter(|it| it.0.iter().any(|id| bystanders.contains(id)))
    {
        let requests = it.requests - before[link].requests;
        assert!(requests <= if link[0] == first { 0 } else { 8 }, "{link:?}: {requests}");
    }

    // No message is lost while a directory fails, and a standby replaces it.
    let monitor = site.cluster.handle(first).monitor().clone();
    let failed = (1..=NODES).map(n).find(|it| !monitor.standbys().contains(it)).unwrap();
    site.kill(failed);
    let is_replaced = async || {
        exchange(3).await;
        monitor.standbys().contains(&failed)
    };
    eventually(DEADLINE, "the voter is replaced", is_replaced).await;
    exchange(6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routed_messages_keep_their_order_and_counts_and_listings_cover_all_nodes() {
    let (mut site, [first, second, .., last]) = large(patient).await;
    let mut subscribers = Vec::new();
    for id in (1..=NODES).map(n) {
        let mut subscriber = site.connect(id).await;
        subscriber.call(&format!("CLIENT SETNAME at-{}", id.get())).await;
        subscriber.send(&format!("SUBSCRIBE all own:{}", id.get())).await;
        subscriber.next().await;
        subscriber.next().await;
        subscribers.push(subscriber);
    }
    let mut publisher = site.connect(first).await;
    let channel = |number: u64| match number % (NODES + 1) {
        0 => "all".to_owned(),
        id => format!("own:{id}"),
    };
    let pipeline = (0..220).map(|number| format!("PUBLISH {} {number}\n", channel(number)));
    publisher.send(&pipeline.collect::<String>()).await;
    for number in 0..220 {
        assert_eq!(publisher.next().await, if channel(number) == "all" { "17" } else { "1" });
    }
    for (id, subscriber) in (1..).zip(&mut subscribers) {
        for number in (0..220).filter(|it| [0, id].contains(&(it % (NODES + 1)))) {
            assert_eq!(subscriber.next().await, format!("[message {} {number}]", channel(number)));
        }
    }
    assert_eq!(publisher.call("PUBSUB NUMSUB all own:3 none").await, "[all 17 own:3 1 none 0]");

    // Only a node with a subscriber of events follows the groups.
    let key = keys_of(&site, 3).next().unwrap();
    assert_eq!(publisher.retry("CONFIG SET notify-keyspace-events K$").await, "OK");
    let mut events = site.connect(second).await;
    events.call(&format!("SUBSCRIBE __keyspace@0__:{key}")).await;
    publisher.write(&format!("SET {key} v")).await;
    assert_eq!(events.next().await, format!("[message __keyspace@0__:{key} set]"));
    let following = async |id| site.cluster.handle(id).monitor().status().watches;
    assert!(following(second).await > 0 && following(last).await == 0);

    site.kill(last);
    assert_eq!(publisher.call("CLIENT LIST").await.matches("name=at-").count(), 16);
    assert_eq!(publisher.call("PUBSUB CHANNELS own:*").await.matches("own:").count(), 16);
    let handle = site.cluster.handle(first);
    eventually(DEADLINE, "all reports", async || handle.monitor().reports().len() == 16).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_clients_involve_only_the_replicas_of_their_keys_and_keep_their_order() {
    let (mut site, _) = large(patient).await;
    let (mut producer, before) = (site.connect(n(9)).await, traffic(&site));
    for key in keys_of(&site, 2).take(10) {
        let mut waiter = site.connect(n(10)).await;
        waiter.send(&format!("BLPOP {key} 0")).await;
        site.connect(n(10)).await.until("INFO clients", "blocked_clients:1").await;
        producer.write(&format!("RPUSH {key} job")).await;
        assert_eq!(waiter.next().await, format!("[{key} job]"));
    }
    assert_eq!(involved(&site, &before), [1, 2, 3, 10].map(n).into());

    // The queue survives the migration of its key to other nodes, and the failure of its head.
    let key = keys_of(&site, 2).next().unwrap();
    let mut waiters = Vec::new();
    for id in [10, 8, 2, 5, 7, 8, 1].map(n) {
        waiters.push(blocked(&site, id, &format!("BLPOP {key} 0")).await);
    }
    let (handle, slots) = (site.cluster.handle(n(1)), hash_slot(key.as_bytes()).to_string());
    crate::shards::change(&handle, |it| it.assign(&slots.parse().unwrap(), group(3))).await;
    site.kill(n(10));
    producer.write(&format!("RPUSH {key} 1 2 3 4 5 6 7")).await;
    for (number, waiter) in waiters.iter_mut().enumerate().skip(1) {
        assert_eq!(waiter.next().await, format!("[{key} {number}]"));
    }
    assert_eq!(producer.call(&format!("BLPOP {key} 0")).await, format!("[{key} 7]"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_closes_its_connections_and_resumes_when_it_is_written_to() {
    let (site, _) = large(|config| {
        patient(config);
        config.leader_wait = Config::default().leader_wait;
    })
    .await;
    let (mut writer, mut subscriber) = (site.connect(n(5)).await, site.connect(n(8)).await);
    let settings = "CONFIG SET maxmemory 1000000 maxmemory-policy allkeys-random";
    assert_eq!(writer.retry(settings).await, "OK");
    subscriber.call("SUBSCRIBE news").await;
    assert_eq!(writer.call("PUBLISH news first").await, "1");
    let key = keys_of(&site, 2).next().unwrap();
    let mut waiter = blocked(&site, n(10), &format!("BLPOP {key} 0")).await;
    // A connection closes only after 20 seconds without a request, so nothing polls on these.
    let is_quiet = async || {
        let open = traffic(&site).into_iter().filter(|it| it.1.is_connected).map(|it| it.0);
        open.eq([1, 2, 3].map(|replica| [n(10), n(replica)]))
    };
    eventually(DEADLINE, "only the waiter's connections are open", is_quiet).await;

    assert_eq!(writer.call("PUBLISH news second").await, "1");
    subscriber.expect(&["[message news first]", "[message news second]"]).await;
    writer.write(&format!("RPUSH {key} job")).await;
    assert_eq!(waiter.next().await, format!("[{key} job]"));
    for number in 0..30 {
        writer.retry(&format!("SET large{number} {}", "x".repeat(50_000))).await;
    }
    let has_evicted = async || writer.retry("DBSIZE").await.parse::<u64>().unwrap() < 25;
    eventually(DEADLINE, "the eviction", has_evicted).await;
}
