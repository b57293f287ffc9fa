//! The number of groups follows the load, and new nodes get their share of replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_core::{Batch, Command};
use kv_node::api::shards::{Configuration, Sizing};
use kv_node::node::{Handle, NodeStatus};
use shard_core::NodeZones;
use tokio::task::JoinSet;

use crate::cluster::{TestCluster, n, within};
use crate::members::joining;
use crate::shards::{change, get, group, place, set};
use crate::store::lets_others_run;

const KEYS: usize = 300;

fn key(number: usize) -> String {
    format!("key-{number}")
}

/// Waits until the condition holds and no slots are migrating.
async fn until(
    handle: &Handle,
    what: &str,
    is_so: impl Fn(&Configuration) -> bool,
) -> Configuration {
    within(what, async {
        loop {
            // A leader change may be in progress.
            if let Ok(configuration) = handle.admin().shards(None).await
                && configuration.is_at_rest()
                && is_so(&configuration)
            {
                return configuration;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
}

/// Waits until `count` groups own all slots.
async fn until_groups(handle: &Handle, count: usize) -> Configuration {
    let has_them =
        |it: &Configuration| it.groups.values().filter(|it| it.takes_part).count() == count;
    until(handle, &format!("{count} groups"), has_them).await
}

/// Requests all keys in a loop.
async fn ask_on(handle: Handle, stop: Arc<AtomicBool>) {
    let mut batch = Batch::new();
    for number in 0..KEYS {
        let key = key(number);
        let key = key.as_bytes();
        batch.push(&Command::Get { key });
    }
    while !stop.load(Ordering::Relaxed) {
        // A request may fail while a node dies.
        drop(handle.database().execute(batch.clone()).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loop_of_leased_reads_does_not_starve_the_node() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    set(&handle, "key", "value").await;
    assert!(lets_others_run(async || drop(get(&handle, "key").await)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_come_with_the_load_and_go_with_it() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| config.load_period = Duration::from_millis(50);
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    for number in 0..KEYS {
        set(&handle, &key(number), &number.to_string()).await;
    }
    let sizing = Sizing::new(1, 3, Some(Sizing::REQUESTS_MIN), None).unwrap();
    let sized = handle.admin().change_shards(|it| Ok(it.size_by_load(sizing)));
    let first = within("the change", sized).await.unwrap();
    assert_eq!((first.groups.len(), first.sizing), (1, Some(sizing)));
    let stop = Arc::<AtomicBool>::default();
    let mut clients = JoinSet::new();
    for id in 1..=2 {
        clients.spawn(ask_on(cluster.handle(n(id)), Arc::clone(&stop)));
    }
    until_groups(&handle, 2).await;
    // Kill the node regardless of which groups it leads and which slots are migrating.
    cluster.kill(n(3));
    cluster.start(n(3)).await;
    let three = until_groups(&handle, 3).await;
    for group in three.groups.values() {
        assert_eq!(group.nodes, [n(1), n(2), n(3)]);
    }
    assert!(three.groups.keys().all(|id| three.held_by(*id).len() > 1_000));
    stop.store(true, Ordering::Relaxed);
    clients.join_all().await;
    let one = until_groups(&handle, 1).await;
    assert_eq!(one.held_by(group(1)).len(), 16_384);
    for number in 0..KEYS {
        let found = get(&handle, &key(number)).await;
        assert_eq!(found, Some(number.to_string()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_is_filled_by_itself_and_a_drained_one_is_not() {
    let mut cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    for id in 2..=5 {
        change(&handle, |it| it.join(group(id), vec![n(1)])).await;
    }
    for number in 0..100 {
        set(&handle, &format!("key-{number}"), "1").await;
    }
    let on = |it: &Configuration, node| {
        let others = it.groups.values().skip(1);
        others.filter(|group| group.nodes == [n(node)]).count()
    };
    let config = joining(&cluster, n(2), n(1));
    let node = cluster.try_start_with(config).await.unwrap();
    cluster.nodes.insert(n(2), node);
    until(&handle, "the new node's part", |it| on(it, 2) == 2).await;
    change(&handle, |it| it.drain(n(2), &NodeZones::new(), None)).await;
    until(&handle, "an empty node", |it| on(it, 1) == 4).await;
    let config = joining(&cluster, n(3), n(1));
    let node = cluster.try_start_with(config).await.unwrap();
    cluster.nodes.insert(n(3), node);
    let last = until(&handle, "the third node's part", |it| on(it, 3) == 2).await;
    assert_eq!(on(&last, 2), 0);
    for number in 0..100 {
        let found = get(&cluster.handle(n(2)), &format!("key-{number}")).await;
        assert_eq!(found.as_deref(), Some("1"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_leaves_its_group_while_another_replica_is_down() {
    let mut cluster = TestCluster::started(4).await;
    cluster.leader().await;
    let handle = cluster.handle(n(3));
    change(&handle, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    cluster.kill(n(1));
    let monitor = handle.monitor();
    let leader = || monitor.leader_of(group(2)).filter(|it| *it != n(1));
    cluster.until("a live leader", |_| leader().is_some()).await;
    cluster.leader().await;
    let other = if leader() == Some(n(2)) { n(3) } else { n(2) };
    place(&handle, group(2), &[n(1), other, n(4)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_group_that_leaves_drops_its_records() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    for number in 0..KEYS {
        set(&handle, &key(number), "v").await;
    }
    change(&handle, |it| it.leave(group(2))).await;
    let is_stored_once = |nodes: &[NodeStatus]| nodes[0].data.keys == KEYS as u64;
    cluster.until("the copies are gone", is_stored_once).await;
}
