//! Zones: leader placement and cross-zone commits.

use std::time::Duration;

use kv_core::hash_slot;
use kv_node::config::{Config, Zone};
use kv_node::node::{NodeStatus, Role};
use stdx::ByteSize;

use crate::cluster::{TestCluster, n, read, within, write};
use crate::members::{joining, started};
use crate::shards::{change, group, set, settled};

fn zone(name: &str) -> Zone {
    name.parse().unwrap()
}

/// The third node is in zone b, the others are in a.
fn at_home(config: &mut Config) {
    let home = if config.node_id == n(3) { "b" } else { "a" };
    config.zone = Some(zone(home));
    config.preference_patience = Duration::from_millis(500);
}

async fn at_home_cluster() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.tune = at_home;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    cluster
        .until("every zone known everywhere", |statuses| {
            let known = |it: &NodeStatus| it.members.iter().all(|member| member.zone.is_some());
            statuses.len() == 3 && statuses.iter().all(known)
        })
        .await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_to_the_preferred_zone_and_writes_wait_for_a_lost_one() {
    let mut cluster = at_home_cluster().await;
    let leader = cluster.handle(cluster.leader().await);
    let change = leader.admin().change_zones(Some(vec![zone("b")]), Some(2));
    within("a change of zones", change).await.unwrap();
    cluster
        .until("a leader in zone b", |statuses| statuses.iter().all(|it| it.leader == Some(n(3))))
        .await;
    write(&cluster.handle(n(1)), "key", "value").await;
    cluster.kill(n(3));
    let mut leader = None;
    cluster
        .until("a leader that says what writes wait for", |statuses| {
            let stuck = statuses.iter().find(|it| it.trouble().is_some());
            leader = stuck.map(|it| it.node_id);
            leader.is_some()
        })
        .await;
    let leader = cluster.handle(leader.unwrap());
    assert!(leader.monitor().lacks_zones());
    // The leader cannot commit anything, but the zone requirement can still be lowered.
    within("a lower demand", leader.admin().change_zones(None, Some(1))).await.unwrap();
    write(&leader, "key", "again").await;
    assert_eq!(leader.monitor().status().trouble(), None);
    assert!(!leader.monitor().lacks_zones());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_in_a_far_zone_stays_one_and_serves_reads() {
    let mut cluster = TestCluster::started(1).await;
    within("readiness", cluster.handle(n(1)).monitor().wait_ready()).await;
    let config = Config { learner: true, zone: Some(zone("far")), ..joining(&cluster, n(2), n(1)) };
    cluster.nodes.insert(n(2), started(config).await);
    for number in 0..10 {
        let value = number.to_string();
        write(&cluster.handle(n(1)), "key", &value).await;
        assert_eq!(read(&cluster.handle(n(2)), "key").await, Some(value));
    }
    cluster
        .until("its zone known", |statuses| {
            let far = |it: &NodeStatus| {
                let member = it.members.iter().find(|member| member.node_id == n(2));
                member.is_some_and(|member| member.zone == Some(zone("far")) && !member.voter)
            };
            statuses.iter().all(far)
        })
        .await;
    assert_eq!(cluster.handle(n(2)).monitor().status().role, Role::Learner);
}

/// The first node's zone is preferred, and its disk is full from the start.
fn best_is_full(config: &mut Config) {
    let zones = ["a", "b", "c"];
    let place = usize::try_from(config.node_id.get()).unwrap() - 1;
    config.zone = Some(zone(zones[place]));
    config.preference_patience = Duration::from_millis(500);
    if place == 0 {
        config.disk_reserve = ByteSize::bytes(u64::MAX);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_full_disk_is_not_preferred() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = best_is_full;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    cluster
        .until("zones, a full disk, and a leader elsewhere", |statuses| {
            let known = |it: &NodeStatus| it.members.iter().all(|member| member.zone.is_some());
            let full = |it: &NodeStatus| it.node_id != n(1) || it.disk.full;
            let elsewhere = |it: &NodeStatus| it.leader.is_some_and(|leader| leader != n(1));
            let fine = |it| known(it) && full(it) && elsewhere(it);
            statuses.len() == 3 && statuses.iter().all(fine)
        })
        .await;
    let leader = cluster.leader().await;
    if leader != n(3) {
        let handle = cluster.handle(leader);
        within("a transfer", handle.admin().transfer(Some(n(3)))).await.unwrap();
    }
    let order = Some(vec![zone("a"), zone("b")]);
    let handle = cluster.handle(n(3));
    let change = handle.admin().change_zones(order, None);
    within("a change of zones", change).await.unwrap();
    cluster
        .until("a leader in the best zone that is fit", |statuses| {
            let leads = |id| statuses.iter().any(|it| it.leader == Some(n(id)));
            assert!(!leads(1), "its disk is full");
            statuses.iter().all(|it| it.leader == Some(n(2)))
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_whose_leader_was_in_a_lost_zone_adopt_a_lower_demand() {
    let mut cluster = at_home_cluster().await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    let leader = cluster.handle(cluster.leader().await);
    let raising = leader.admin().change_zones(Some(vec![zone("b")]), Some(2));
    within("a change of zones", raising).await.unwrap();
    // A group adopts the preference after the demand.
    let leaders = || [0, 1, 2].map(|id| handle.monitor().leader_of(group(id)));
    let all_in_b = |_: &_| leaders() == [Some(n(3)); 3];
    cluster.until("leaders in zone b", all_in_b).await;
    cluster.kill(n(3));
    let all_in_a = |_: &_| leaders().iter().all(|it| it.is_some_and(|it| it != n(3)));
    cluster.until("leaders in zone a", all_in_a).await;

    let leader = cluster.handle(leaders()[1].unwrap());
    within("a lower demand", leader.admin().change_zones(None, Some(1))).await.unwrap();
    let slots = settled(&handle).await.held_by(group(2));
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = keys.find(|key| slots.contains(hash_slot(key.as_bytes())));
    set(&handle, &key.unwrap(), "value").await;
}
