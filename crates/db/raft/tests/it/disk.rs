//! Nodes whose drivers report an unhealthy disk.

use std::time::Duration;

use raft::RoleKind;

use crate::cluster::{Cluster, config, id};

const SECOND: Duration = Duration::from_secs(1);

/// Three nodes, of which the first leads and those in `unfit` report an unhealthy disk.
fn three(seed: u64, unfit: &[u64]) -> Cluster {
    let mut cluster = Cluster::new(3, config(), seed);
    cluster.elect(id(1));
    cluster.propose(id(1), "a").unwrap();
    for &node in unfit {
        cluster.input(id(node), |raft, _| raft.set_disk_fit(false));
    }
    cluster.advance(SECOND);
    cluster
}

#[test]
fn an_unfit_node_leaves_the_election_to_a_fit_one_that_has_as_much() {
    for seed in 0..50 {
        let mut cluster = three(seed, &[2]);
        cluster.crash(id(1));
        cluster.advance(10 * SECOND);
        assert_eq!(cluster.leader(), Some(id(3)), "{seed}");
        assert_eq!(cluster.leaders.len(), 2, "{seed}: no other node led between");
    }
}

#[test]
fn an_unfit_node_that_has_more_than_the_others_leads_soon_and_names_its_successor() {
    for seed in 0..50 {
        let mut cluster = three(seed, &[2]);
        cluster.cut_all(&[id(3)], &[id(1), id(2)]);
        cluster.propose(id(1), "b").unwrap();
        cluster.settle();
        cluster.crash(id(1));
        cluster.heal();
        cluster.advance(5 * SECOND);
        assert_eq!(cluster.leader(), Some(id(2)), "{seed}");
        assert_eq!(cluster.raft(id(2)).better_disk(), Some(id(3)), "{seed}");
    }
}

#[test]
fn where_all_are_unfit_one_leads_and_knows_no_better_voter() {
    for seed in 0..50 {
        let mut cluster = three(seed, &[1, 2, 3]);
        assert_eq!(cluster.raft(id(1)).better_disk(), None);
        cluster.crash(id(1));
        cluster.advance(8 * SECOND);
        let leader = cluster.leader().unwrap_or_else(|| panic!("{seed}"));
        assert_eq!(cluster.raft(leader).better_disk(), None);
    }
}

#[test]
fn unfit_nodes_with_empty_logs_find_a_leader() {
    let mut cluster = Cluster::new(3, config(), 1);
    for node in 1..=3 {
        cluster.input(id(node), |raft, _| raft.set_disk_fit(false));
    }
    cluster.advance(8 * SECOND);
    assert!(cluster.leader().is_some());
}

#[test]
fn a_node_alone_leads_whatever_its_disk_is_like() {
    let mut cluster = Cluster::new(1, config(), 1);
    cluster.input(id(1), |raft, _| raft.set_disk_fit(false));
    cluster.advance(SECOND);
    assert_eq!(cluster.raft(id(1)).role(), RoleKind::Leader);
}
