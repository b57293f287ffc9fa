//! Membership changes.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_node::config::{Cluster, Config};
use kv_node::node::{AdminError, Node, Role};
use stdx::NodeId;

use crate::cluster::{TestCluster, contents, free_address, n, read, within, write};

/// The configuration of a node that joins the cluster through `member`.
pub(crate) fn joining(cluster: &TestCluster, id: NodeId, member: NodeId) -> Config {
    let members = vec![cluster.address(member).to_owned()];
    Config { listen: free_address(), cluster: Cluster::Join { members }, ..cluster.config(id) }
}

pub(crate) async fn started(config: Config) -> Node {
    within("joining", Node::start(config.validate().unwrap())).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_grows_into_three_by_joining() {
    let mut cluster = TestCluster::started(1).await;
    within("readiness", cluster.handle(n(1)).monitor().wait_ready()).await;
    for number in 0..20 {
        write(&cluster.handle(n(1)), &format!("key-{number}"), "value").await;
    }
    for id in 2..=3 {
        let node = started(joining(&cluster, n(id), n(1))).await;
        cluster.nodes.insert(n(id), node);
        cluster
            .until("a vote for the new node", |statuses| {
                let voter = |it: &kv_node::node::NodeStatus| {
                    it.members.iter().any(|member| member.node_id == n(id) && member.voter)
                };
                statuses.len() == usize::try_from(id).unwrap() && statuses.iter().all(voter)
            })
            .await;
    }
    cluster.assert_agreement().await;
    // The first node is no longer needed.
    cluster.kill(n(1));
    let leader = cluster.leader().await;
    assert_eq!(read(&cluster.handle(leader), "key-19").await.as_deref(), Some("value"));
    write(&cluster.handle(leader), "after", "value").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_cannot_join_with_the_id_of_the_member_that_it_asks() {
    let cluster = TestCluster::started(1).await;
    within("readiness", cluster.handle(n(1)).monitor().wait_ready()).await;
    let config = Config { node_id: n(1), ..joining(&cluster, n(2), n(1)) };
    let started = within("the refusal", Node::start(config.validate().unwrap())).await;
    let refused = started.map(drop).unwrap_err().to_string();
    assert!(refused.contains("another --node-id"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_promoted_and_removed_by_hand() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let handle = cluster.handle(leader);
    write(&handle, "key", "value").await;
    let address = free_address();
    within("adding", handle.admin().add_member(n(4), &address)).await.unwrap();
    let again = within("adding", handle.admin().add_member(n(4), &address)).await.unwrap_err();
    assert!(matches!(&again, AdminError::Refused { .. }), "{again}");
    let follower = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
    let config = Config { listen: address, ..joining(&cluster, n(4), follower) };
    let node = started(config).await;
    cluster.nodes.insert(n(4), node);
    let is_voter = |it: &kv_node::node::NodeStatus| {
        it.members.iter().any(|member| member.node_id == n(4) && member.voter)
    };
    cluster.until("a vote for node 4", |statuses| statuses.iter().all(is_voter)).await;
    cluster.assert_agreement().await;
    assert_eq!(contents(&cluster.handle(n(4))).len(), 1);
    let leader = cluster.leader().await;
    within("removing", cluster.handle(leader).admin().remove_member(n(4))).await.unwrap();
    cluster.nodes.remove(&n(4));
    cluster
        .until("three members", |statuses| statuses.iter().all(|it| it.members.len() == 3))
        .await;
    let leader = cluster.leader().await;
    write(&cluster.handle(leader), "after", "value").await;
    cluster.assert_agreement().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistyped_id_neither_stops_the_cluster_nor_changes_an_address() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let [live, dead] = [0, 1].map(|step| n((leader.get() + step) % 3 + 1));
    let handle = cluster.handle(leader);
    let added = within("adding", handle.admin().add_member(live, "127.0.0.1:1")).await;
    assert!(matches!(added, Err(AdminError::Refused { .. })), "{added:?}");
    let members = handle.monitor().status().members;
    let member = members.iter().find(|it| it.node_id == live).unwrap();
    assert_eq!(member.address.as_deref(), Some(cluster.address(live)));

    cluster.kill(dead);
    let is_noticed = |_: &[_]| !handle.monitor().live_nodes().contains(&dead);
    cluster.until("the loss to be noticed", is_noticed).await;
    let removed = within("a refusal", handle.admin().remove_member(live)).await;
    let refusal = removed.unwrap_err().to_string();
    assert!(refusal.contains("no live majority"), "{refusal}");
    write(&handle, "key", "value").await;
    let removed = within("removing", handle.admin().remove_member(dead)).await;
    assert_eq!(removed, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_changes_members_and_others_say_who_it_is() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
    let error = cluster.handle(follower).admin().promote(n(3)).await.unwrap_err();
    let text = error.to_string();
    let address = cluster.address(leader);
    assert_eq!(text, format!("this node is not the leader; {leader} at {address} is"));
    let error = within("an error", cluster.handle(leader).admin().promote(n(3))).await.unwrap_err();
    assert_eq!(error.to_string(), "n3 is not a learner");
    let error =
        within("an error", cluster.handle(leader).admin().transfer(Some(n(9)))).await.unwrap_err();
    assert_eq!(error.to_string(), "n9 is not another voter");
    let handle = cluster.handle(leader);
    let unchanged = within("an answer", handle.admin().transfer(Some(leader))).await;
    assert_eq!(unchanged.unwrap(), leader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_can_remove_itself() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    within("removing", cluster.handle(leader).admin().remove_member(leader)).await.unwrap();
    cluster
        .until("stepping down", |statuses| {
            statuses.iter().all(|it| it.node_id != leader || it.role != Role::Leader)
        })
        .await;
    cluster.kill(leader);
    let next = cluster.leader().await;
    write(&cluster.handle(next), "key", "value").await;
    assert_eq!(cluster.handle(next).monitor().status().members.len(), 2);
}

/// A node that keeps its id after a disk replacement has lost its votes and its writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_lost_its_data_counts_again_only_after_it_was_removed() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    let mut others = others.into_iter().filter(|id| *id != leader);
    let (lagging, wiped) = (others.next().unwrap(), others.next().unwrap());
    cluster.shut_down(lagging).await;
    for number in 0..20 {
        write(&cluster.handle(leader), &format!("key-{number}"), "value").await;
    }
    cluster.shut_down(wiped).await;
    cluster.shut_down(leader).await;
    std::fs::remove_dir_all(cluster.data_dir(wiped)).unwrap();

    // These two would form a majority, and neither has the writes.
    cluster.start(lagging).await;
    cluster.start(wiped).await;
    let elected = cluster.handle(lagging);
    let elected =
        tokio::time::timeout(Duration::from_secs(2), elected.monitor().wait_ready()).await;
    assert!(elected.is_err(), "it leads with a node that forgot");

    cluster.start(leader).await;
    let last = read(&cluster.handle(lagging), "key-19").await;
    assert_eq!(last.as_deref(), Some("value"));
    assert_eq!(contents(&cluster.handle(lagging)).len(), 20);
    assert_eq!(contents(&cluster.handle(wiped)).len(), 0);

    // The node cannot rejoin while its id is still a voter, but can after its removal.
    cluster.shut_down(wiped).await;
    std::fs::remove_dir_all(cluster.data_dir(wiped)).unwrap();
    let config =
        Config { listen: cluster.address(wiped).to_owned(), ..joining(&cluster, wiped, lagging) };
    let refused = cluster.try_start_with(config.clone()).await.unwrap_err();
    assert!(refused.to_string().contains("member remove"), "{refused}");
    let now = cluster.leader().await;
    within("removing", cluster.handle(now).admin().remove_member(wiped)).await.unwrap();
    let node = cluster.try_start_with(config).await.unwrap();
    cluster.nodes.insert(wiped, node);
    cluster
        .until("its vote", |statuses| {
            let is_voter = |it: &kv_node::node::NodeStatus| {
                let mut members = it.members.iter();
                members.any(|member| member.node_id == wiped && member.voter)
            };
            statuses.len() == 3 && statuses.iter().all(is_voter)
        })
        .await;
    cluster.assert_agreement().await;
    assert_eq!(contents(&cluster.handle(wiped)).len(), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_starts_again_after_all_its_nodes_have_moved() {
    let mut cluster = TestCluster::started(3).await;
    write(&cluster.handle(cluster.leader().await), "key", "value").await;
    let moved: BTreeMap<_, _> = (1..=3).map(|id| (n(id), free_address())).collect();
    for id in moved.keys() {
        cluster.shut_down(*id).await;
    }
    for (id, address) in &moved {
        let mut config = cluster.config(*id);
        config.listen.clone_from(address);
        let Cluster::Static { peers, .. } = &mut config.cluster else {
            panic!("{:?}", config.cluster);
        };
        peers.clone_from(&moved);
        cluster.nodes.insert(*id, started(config).await);
    }
    let leader = cluster.handle(cluster.leader().await);
    assert_eq!(read(&leader, "key").await.as_deref(), Some("value"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_found_after_only_its_own_entry_in_peers_was_edited() {
    let mut cluster = TestCluster::started(3).await;
    write(&cluster.handle(cluster.leader().await), "key", "value").await;
    cluster.assert_agreement().await;
    // There and back again.
    for address in [free_address(), cluster.address(n(3)).to_owned()] {
        cluster.shut_down(n(3)).await;
        let mut config = Config { listen: address.clone(), ..cluster.config(n(3)) };
        let Cluster::Static { peers, .. } = &mut config.cluster else {
            panic!("{:?}", config.cluster);
        };
        peers.insert(n(3), address.clone());
        let node = cluster.try_start_with(config).await.unwrap();
        cluster.nodes.insert(n(3), node);
        let knows = |status: &kv_node::node::NodeStatus| {
            status.members.iter().any(|it| it.address.as_deref() == Some(&address))
        };
        cluster.until("the new address", |all| all.iter().all(knows)).await;
        write(&cluster.handle(cluster.leader().await), "key", &address).await;
        assert_eq!(read(&cluster.handle(n(3)), "key").await, Some(address));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_has_died_is_not_promoted() {
    let mut cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    within("readiness", handle.monitor().wait_ready()).await;
    let config = Config { learner: true, ..joining(&cluster, n(2), n(1)) };
    cluster.nodes.insert(n(2), started(config).await);
    cluster.assert_agreement().await;
    cluster.kill(n(2));
    let is_missed = |_: &_| !handle.monitor().live_nodes().contains(&n(2));
    cluster.until("the loss of the learner", is_missed).await;
    let refused = within("an answer", handle.admin().promote(n(2))).await;
    assert!(refused.unwrap_err().to_string().contains("n2 is down"));
    write(&handle, "key", "value").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_joined_finds_its_cluster_after_all_addresses_have_changed() {
    let mut cluster = TestCluster::started(1).await;
    write(&cluster.handle(cluster.leader().await), "key", "before").await;
    // The first address accepts connections and never answers, like a node that is itself joining.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let members = vec![silent.local_addr().unwrap().to_string(), cluster.address(n(1)).to_owned()];
    let config = Config {
        cluster: Cluster::Join { members },
        learner: true,
        ..joining(&cluster, n(2), n(1))
    };
    cluster.nodes.insert(n(2), started(config).await);
    assert_eq!(read(&cluster.handle(n(2)), "key").await.as_deref(), Some("before"));
    cluster.shut_down(n(2)).await;
    cluster.shut_down(n(1)).await;

    let address = free_address();
    let first = Config { listen: address.clone(), ..cluster.config(n(1)) };
    let members = vec![address];
    let second = Config {
        cluster: Cluster::Join { members },
        learner: true,
        ..joining(&cluster, n(2), n(1))
    };
    for config in [first, second] {
        let (id, node) = (config.node_id, cluster.try_start_with(config).await.unwrap());
        cluster.nodes.insert(id, node);
    }
    write(&cluster.handle(n(2)), "key", "after").await;
}
