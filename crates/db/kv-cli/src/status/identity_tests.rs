//! Answers of other clusters' nodes, and of nodes that refuse the client.

use super::foreign::{ByAddress, reference};
use super::tests::status;
use super::*;

fn ours(id: u64, role: Role) -> (String, StatusResponse) {
    let (_, (address, status)) = status(id, role, 3);
    let leader_address = "h:1".to_owned();
    (address, StatusResponse { last_index: 9, leader: 1, leader_address, ..status })
}

/// The leader of a busier cluster, whose other members are elsewhere.
fn foreign(id: u64) -> (String, StatusResponse) {
    let (address, mut status) = ours(id, Role::Leader);
    for member in status.members.iter_mut().filter(|it| it.node_id != id) {
        member.address.insert_str(0, "other-");
    }
    let (cluster_id, leader_address) = ("bb".to_owned(), address.clone());
    let status = StatusResponse { cluster_id, leader: id, leader_address, ..status };
    (address, StatusResponse { term: 8, committed: 99, ..status })
}

fn summary(answers: &[(String, StatusResponse)], named: &[&str]) -> Result<Cluster> {
    let named: Vec<_> = named.iter().map(|it| (*it).to_owned()).collect();
    let all: ByAddress = answers.iter().cloned().collect();
    let mut first = all.clone();
    first.retain(|address, _| named.contains(address));
    let reference = reference(&first, &named.iter().cloned().collect()).unwrap();
    let Answers { statuses, failures } = Answers::sort(all, BTreeMap::new(), reference, &named)?;
    Ok(summarise(&statuses, &failures))
}

#[test]
fn a_foreign_node_at_the_address_of_a_member_is_a_failure_of_that_member() {
    let answers = [ours(1, Role::Leader), ours(2, Role::Follower), foreign(3)];
    for named in [&["h:2"][..], &["h:1", "h:3"], &["h:1", "h:2", "h:3"]] {
        let cluster = summary(&answers, named).unwrap();
        assert_eq!((cluster.leader, cluster.nodes.len(), cluster.is_healthy()), (1, 2, false));
        let line = "node 3 does not answer: node 3 of another cluster, bb, answers at its address";
        assert!(cluster.problems().contains(line), "{}", cluster.problems());
    }
}

#[test]
fn endpoints_of_two_clusters_are_an_error() {
    let error = summary(&[ours(1, Role::Leader), foreign(7)], &["h:1", "h:7"]).unwrap_err();
    assert!(error.to_string().contains("different clusters"), "{error}");
}

#[test]
fn a_member_that_has_not_learnt_the_id_yet_is_not_foreign() {
    let mut answers = [ours(1, Role::Leader), ours(2, Role::Follower), ours(3, Role::Follower)];
    answers[2].1.cluster_id = "cc".to_owned();
    assert!(summary(&answers, &["h:1"]).unwrap().is_healthy());
}

#[test]
fn a_leader_that_refuses_this_client_still_leads() {
    let (address, follower) = ours(2, Role::Follower);
    let statuses = BTreeMap::from([(2, (address, follower))]);
    for (code, leader) in [(Code::Unauthenticated, 1), (Code::Unavailable, 0)] {
        let failed = Failed { code, message: "no".into(), reason: "".into() };
        let cluster = summarise(&statuses, &BTreeMap::from([("h:1".to_owned(), failed)]));
        assert_eq!(cluster.leader, leader);
        assert_eq!(cluster.problems().contains("must be a user"), leader == 1);
    }
}
