//! How empty nodes find their cluster: after a recovery, during a restore, and beside others of the
//! same name. `kv-node` tests the rules themselves in every order.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kv_node::config::Config;
use kv_node::node::{Node, NodeStatus, StartError};
use kv_node::survivor::Survivor;
use raft::{Lease, LeasePolicy};
use stdx::NodeId;

use crate::cluster::{TestCluster, contents, n, read, within, write};
use crate::members::{joining, started};

fn patient(config: &mut Config) {
    config.bootstrap_timeout = Config::default().bootstrap_timeout;
}

async fn with_a_key(tune: fn(&mut Config)) -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.tune = tune;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    write(&cluster.handle(cluster.leader().await), "key", "old").await;
    let has_met_all = |id| cluster.handle(n(id)).monitor().data_directory_ids().len() == 3;
    cluster.until("all nodes have met", |_| (1..=3).all(has_met_all)).await;
    cluster.assert_agreement().await;
    cluster
}

/// Moves a stopped node's directory away: its threads may still be closing files.
fn wipe(cluster: &TestCluster, id: NodeId) {
    fs::rename(cluster.data_dir(id), cluster.data_dir(id).with_extension("old")).unwrap();
}

/// Stops all nodes, and leaves only node 3, recovered.
async fn lose_quorum(cluster: &mut TestCluster) {
    for id in [1, 2, 3].map(n) {
        cluster.shut_down(id).await;
        wipe(cluster, id);
    }
    let survivor = Survivor::open(&cluster.data_dir(n(3)).with_extension("old")).unwrap();
    survivor.revive(&cluster.data_dir(n(3))).unwrap();
}

async fn until_trouble(cluster: &TestCluster, id: NodeId, text: &str) {
    let says = |it: &NodeStatus| it.trouble().is_some_and(|it| it.contains(text));
    cluster.until(text, |all| all.iter().any(|it| it.node_id == id && says(it))).await;
}

/// Waits until all three nodes vote in one cluster. Returns its id.
async fn until_whole(cluster: &TestCluster) -> Box<str> {
    let is_whole = |all: &[NodeStatus]| {
        all.iter().all(|it| {
            let voters = it.members.iter().filter(|member| member.voter).count();
            let is_well = it.last_index.get() > 0 && it.trouble().is_none();
            is_well && voters == 3 && it.cluster_id == all[0].cluster_id
        })
    };
    cluster.until("three voters", is_whole).await;
    cluster.assert_agreement().await;
    cluster.handle(n(1)).monitor().status().cluster_id
}

async fn recover_in_order(order: [u64; 3]) {
    let mut cluster = with_a_key(patient).await;
    let old = until_whole(&cluster).await;
    lose_quorum(&mut cluster).await;
    for id in order.map(n) {
        cluster.start(id).await;
        if cluster.nodes.contains_key(&n(3)) {
            let has_key = |_: &_| contents(&cluster.handle(id)).len() == 1;
            cluster.until("the recovered key", has_key).await;
        } else if cluster.nodes.len() == 2 {
            until_trouble(&cluster, id, "waits for node 3").await;
        }
    }
    assert_ne!(until_whole(&cluster).await, old);
    cluster.kill(n(3));
    let leader = cluster.handle(cluster.leader().await);
    assert_eq!(read(&leader, "key").await.as_deref(), Some("old"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_join_a_recovered_one_that_returns_first() {
    recover_in_order([3, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_join_a_recovered_one_that_returns_second() {
    recover_in_order([2, 3, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_join_a_recovered_one_that_returns_last() {
    recover_in_order([1, 2, 3]).await;
}

/// Nodes 1 and 2 found a cluster after their timeout, while the recovered node 3 is down.
async fn founded_by_mistake() -> TestCluster {
    let mut cluster = with_a_key(|_| {}).await;
    lose_quorum(&mut cluster).await;
    cluster.start(n(1)).await;
    cluster.start(n(2)).await;
    cluster.leader().await;
    cluster.assert_agreement().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_was_founded_after_a_timeout_reports_the_recovered_one() {
    let mut cluster = founded_by_mistake().await;
    write(&cluster.handle(n(1)), "key", "new").await;
    cluster.start(n(3)).await;
    for id in [1, 2].map(n) {
        until_trouble(&cluster, id, "node 3 has the data of an earlier cluster").await;
    }
    assert_eq!(read(&cluster.handle(n(1)), "key").await.as_deref(), Some("new"));
    assert_eq!(read(&cluster.handle(n(3)), "key").await.as_deref(), Some("old"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_are_wiped_one_after_the_other_form_a_new_cluster() {
    let mut cluster = with_a_key(patient).await;
    let old = until_whole(&cluster).await;
    for id in [2, 1, 3].map(n) {
        cluster.kill(id);
        wipe(&cluster, id);
        cluster.start(id).await;
        if id != n(3) {
            until_trouble(&cluster, id, "has recorded an earlier data directory").await;
            let is_noticed = |_: &_| cluster.handle(n(3)).monitor().has_lost_data(id);
            cluster.until("the survivor's refusal", is_noticed).await;
        }
    }
    until_whole(&cluster).await;
    cluster.until("a new id", |all| all.iter().all(|it| it.cluster_id != old)).await;
    assert_eq!(read(&cluster.handle(n(2)), "key").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_says_so_whether_it_was_down_or_ran() {
    let mut cluster = with_a_key(patient).await;
    let leader = cluster.leader().await;
    let [down, running] = [0, 1].map(|step| n((leader.get() + step) % 3 + 1));
    cluster.kill(down);
    for id in [down, running] {
        let handle = cluster.handle(cluster.leader().await);
        within("removing", handle.admin().remove_member(id)).await.unwrap();
    }
    cluster.start(down).await;
    for id in [down, running] {
        until_trouble(&cluster, id, "was removed from the cluster").await;
        let refusal = cluster.handle(id).monitor().check_ready().unwrap_err();
        assert!(refusal.contains("removed"), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_emptied_first_node_of_a_grown_cluster_stops_instead_of_serving_an_empty_one() {
    let mut cluster = TestCluster::started(1).await;
    write(&cluster.handle(cluster.leader().await), "key", "old").await;
    for id in [2, 3].map(n) {
        let node = started(joining(&cluster, id, n(1))).await;
        cluster.nodes.insert(id, node);
    }
    until_whole(&cluster).await;
    cluster.shut_down(n(1)).await;
    wipe(&cluster, n(1));
    let node = cluster.try_start(n(1)).await.unwrap();
    let mut failed = node.failed();
    let reason = within("the stop", failed.wait_for(Option::is_some)).await.unwrap().clone();
    assert!(reason.unwrap().contains("kontiki member replace 1"));
    drop(node);
    let is_refused = async || match Node::start(cluster.config(n(1)).validate().unwrap()).await {
        Err(StartError::DirectoryInUse { .. }) => false,
        other => other.unwrap_err().to_string().contains("was empty and has founded"),
    };
    testkit::clock::eventually(testkit::DEADLINE, "a refused start", is_refused).await;
    assert_eq!(read(&cluster.handle(cluster.leader().await), "key").await.as_deref(), Some("old"));
}

fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_a_copy_of_its_directory_votes_only_once_it_has_caught_up() {
    let mut cluster = with_a_key(patient).await;
    let copy = cluster.data_dir(n(2)).with_extension("copy");
    cluster.shut_down(n(2)).await;
    copy_directory(&cluster.data_dir(n(2)), &copy);
    cluster.start(n(2)).await;
    cluster.shut_down(n(3)).await;
    write(&cluster.handle(cluster.leader().await), "key", "acknowledged").await;
    for id in [1, 2].map(n) {
        cluster.shut_down(id).await;
    }
    wipe(&cluster, n(2));
    fs::rename(copy, cluster.data_dir(n(2))).unwrap();
    for id in [2, 3].map(n) {
        cluster.start(id).await;
    }
    until_trouble(&cluster, n(2), "has started from a copy").await;
    // Node 3 would have won its first campaign.
    let has_campaigned_often = |all: &[NodeStatus]| {
        assert!(all.iter().all(|it| it.leader.is_none()), "{all:#?}");
        all.iter().all(|it| it.uptime > 4 * cluster.config(n(3)).raft.election_timeout_max)
    };
    cluster.until("several campaigns", has_campaigned_often).await;
    cluster.start(n(1)).await;
    until_whole(&cluster).await;
    assert_eq!(read(&cluster.handle(n(2)), "key").await.as_deref(), Some("acknowledged"));
    // The copy is now the original.
    for id in [1, 2].map(n) {
        cluster.shut_down(id).await;
    }
    cluster.start(n(2)).await;
    write(&cluster.handle(cluster.leader().await), "key", "later").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_cluster_keeps_its_lease_policy_and_its_zone_rules() {
    let in_zones: fn(&mut Config) = |config| {
        patient(config);
        config.zone = Some(format!("zone-{}", config.node_id.get()).parse().unwrap());
    };
    let mut cluster = with_a_key(in_zones).await;
    // No change of the members may be in progress.
    let has_zones = |it: &NodeStatus| {
        it.members.iter().all(|it| it.zone.is_some()) && it.committed == it.last_index
    };
    cluster.until("all zones", |all| all.iter().all(has_zones)).await;
    let (leader, preferred) =
        (cluster.handle(cluster.leader().await), vec!["zone-1".parse().unwrap()]);
    let policy = LeasePolicy::WaitOut(Lease { duration: Duration::from_secs(1), drift_ppm: 500 });
    leader.admin().set_lease(policy).await.unwrap();
    leader.admin().change_zones(None, Some(2)).await.unwrap();
    leader.admin().change_zones(Some(preferred.clone()), None).await.unwrap();
    drop(leader);
    let has_rules = |commit| {
        let preferred = &preferred;
        move |all: &[NodeStatus]| {
            all.iter().all(|it| {
                (it.lease_policy, &it.preferred_zones, it.commit_zones.max(1))
                    == (policy, preferred, commit)
            })
        }
    };
    cluster.until("the rules", has_rules(2)).await;
    lose_quorum(&mut cluster).await;
    cluster.start(n(3)).await;
    write(&cluster.handle(cluster.leader().await), "key", "alone").await;
    cluster.until("the rules that one node can keep", has_rules(1)).await;
    for id in [1, 2].map(n) {
        cluster.start(id).await;
    }
    until_whole(&cluster).await;
    cluster.until("all rules", has_rules(2)).await;
}
