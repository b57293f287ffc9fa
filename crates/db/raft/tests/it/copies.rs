//! Nodes that start from an earlier copy of their disk.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use stdx::{NodeId, Prng};

use crate::cluster::{Cluster, Disk, config, id};

/// Enough for several elections.
const LONG: Duration = Duration::from_secs(20);

const SEEDS: u64 = 150;

fn disk(cluster: &Cluster, node: NodeId) -> Disk {
    cluster.nodes[&node].disk.clone()
}

/// `knows` is false for the planted bug: the node does not notice the copy.
fn start_from(cluster: &mut Cluster, node: NodeId, copy: Disk, knows: bool) {
    cluster.crash(node);
    cluster.nodes.get_mut(&node).unwrap().disk = copy;
    cluster.start(node);
    if knows {
        cluster.input(node, |raft, _| raft.start_from_copy());
    }
}

#[test]
fn a_copy_elects_no_node_that_lacks_a_write_which_it_has_acknowledged() {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    let copy = disk(&cluster, id(2));
    cluster.crash(id(3));
    cluster.propose(id(1), "acknowledged").unwrap();
    cluster.settle();
    assert_eq!(cluster.nodes[&id(1)].state, ["acknowledged"]);
    cluster.crash(id(1));
    start_from(&mut cluster, id(2), copy, true);
    cluster.start(id(3));
    cluster.advance(LONG);
    assert_eq!(cluster.leader(), None, "{}", cluster.describe());

    cluster.start(id(1));
    cluster.advance(LONG);
    assert!(cluster.nodes.values().all(|it| it.state == ["acknowledged"]));
    cluster.crash(cluster.leader().unwrap());
    cluster.advance(LONG);
    assert!(cluster.leader().is_some(), "the copy votes again: {}", cluster.describe());
}

#[test]
fn nodes_that_have_all_started_from_copies_elect_the_most_advanced_one() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(3, config(), seed);
        cluster.elect(id(1));
        let early = [2, 3].map(|it| disk(&cluster, id(it)));
        cluster.propose(id(1), "late").unwrap();
        cluster.settle();
        let late = disk(&cluster, id(1));
        for (node, copy) in (1..).zip([late].into_iter().chain(early)) {
            start_from(&mut cluster, id(node), copy, true);
        }
        cluster.advance(LONG);
        for (node, it) in &cluster.nodes {
            assert!(it.state == ["late"] && !cluster.raft(*node).is_forgetful(), "seed {seed}");
        }
    }
}

/// Writes, crashes and partitions, while one node at a time returns to a copy. The cluster checks
/// that no two nodes apply different entries, and that no term has two leaders.
fn run(seed: u64, knows: bool) {
    let mut prng = Prng::from_seed(seed);
    let count = 3 + 2 * prng.below(2);
    let (mut cluster, all) =
        (Cluster::new(count, config(), seed), Vec::from_iter((1..=count).map(id)));
    let (victim, mut copy, mut is_forgetful) = (id(1 + prng.below(count)), None, false);
    for step in 0..60 {
        let node = id(1 + prng.below(count));
        match (prng.below(8), cluster.leader()) {
            (0..3, Some(leader)) => drop(cluster.propose(leader, &step.to_string())),
            (3, _) if node != victim => cluster.crash(node),
            (4, _) if cluster.nodes[&node].raft.is_none() => cluster.start(node),
            (5, _) if prng.chance(1, 2) => cluster.cut_all(&[node], &all),
            (5, _) => cluster.heal(),
            (6, _) if !is_forgetful => copy = copy.or_else(|| Some(disk(&cluster, victim))),
            (7, _) if let Some(copy) = copy.take() => {
                // A leader that outlives the victim's restart would notice the missing entries.
                for node in all.iter().copied().filter(|it| *it != victim) {
                    cluster.crash(node);
                    if prng.chance(2, 3) {
                        cluster.start(node);
                    }
                }
                start_from(&mut cluster, victim, copy, knows);
            }
            _ => {}
        }
        cluster.advance(prng.duration(Duration::ZERO..Duration::from_secs(3)));
        is_forgetful = cluster.raft(victim).is_forgetful();
    }
    cluster.heal();
    for node in &all {
        if cluster.nodes[node].raft.is_none() {
            cluster.start(*node);
        }
    }
    cluster.advance(LONG);
    let leader = cluster.leader().unwrap_or_else(|| panic!("seed {seed}: {}", cluster.describe()));
    let state = &cluster.nodes[&leader].state;
    assert!(cluster.nodes.values().all(|it| it.state == *state), "seed {seed}");
    assert!(!cluster.raft(victim).is_forgetful(), "seed {seed}");
}

#[test]
fn no_committed_entry_is_lost_in_random_runs() {
    (0..SEEDS).for_each(|seed| run(seed, true));
}

#[test]
fn the_same_runs_lose_one_if_the_node_does_not_notice_the_copy() {
    let fails = |seed| catch_unwind(AssertUnwindSafe(|| run(seed, false))).is_err();
    assert!((0..SEEDS).any(fails));
}
