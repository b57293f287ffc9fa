//! Zones: leader placement, cross-zone commits and snapshot delegation.

use core::time::Duration;

use bytes::Bytes;
use raft::{MembershipChange, RoleKind, ZoneChange, Zones};
use raft_sim::operations::propose_change;
use raft_sim::{Coverage, Options, RunOptions, Scenario, Served, node_id, run_seed};
use sim::NetworkOptions;
use stdx::NodeId;

#[test]
fn sixteen_seeds_pass() {
    let mut total = Served::default();
    let mut coverage = Coverage::default();
    let options = RunOptions { zones: true, ..RunOptions::default() };
    for seed in 0x20e5_0000..0x20e5_0010 {
        match run_seed(seed, options) {
            Ok(summary) => {
                total.add(summary.served);
                coverage.add(summary.coverage);
            }
            Err(failure) => panic!("{failure}"),
        }
    }
    assert!(total.writes > 500, "{total}");
    assert!(coverage.pulled > 10, "{coverage}");
    assert!(coverage.transfers > 3, "{coverage}");
}

/// Servers in these zones, which prefer the first of them if `commit` is 0.
fn options(node_zones: &[&str], commit: u8) -> Options {
    let servers = node_zones.len() as u64;
    let zone = |name: &str| name.parse().expect("a plain name");
    let preferred = if commit == 0 { vec![zone(node_zones[0])] } else { Vec::new() };
    let node_zones = (0..).zip(node_zones);
    Options {
        zones: Zones {
            homes: node_zones.map(|(at, name)| (node_id(at), zone(name))).collect(),
            preferred,
            commit,
        },
        ..Scenario::options(servers, NetworkOptions::RELIABLE)
    }
}

/// Makes a server the leader.
fn lead(scenario: &mut Scenario, wanted: NodeId) {
    for _ in 0..10 {
        let leader = scenario.one_leader();
        if leader == wanted {
            return;
        }
        let asked =
            scenario.cluster.act(leader, |node, context| node.transfer(context, Some(wanted)));
        assert_eq!(asked, Some(true));
    }
    panic!("{wanted} never led");
}

#[test]
fn a_write_waits_until_enough_zones_have_it() {
    let mut scenario = Scenario::with_options(1, &options(&["a", "a", "a", "b", "b"], 2));
    lead(&mut scenario, node_id(0));
    scenario.one(&Bytes::from_static(b"everywhere"), 5);
    for far in [3, 4] {
        scenario.disconnect(node_id(far));
    }
    // Three of five are a majority, all in one zone.
    let bytes = Bytes::from_static(b"in one zone");
    let (index, _) = scenario.propose(node_id(0), &bytes).unwrap();
    scenario.run(Duration::from_secs(5));
    assert_eq!(scenario.committed(index).0, 0);
    let leader = scenario.cluster.world.process(node_id(0)).unwrap();
    assert_eq!(leader.raft().role(), RoleKind::Leader, "it goes on leading");
    scenario.connect(node_id(3));
    scenario.run(Duration::from_secs(2));
    assert_eq!(scenario.committed(index), (4, Some(bytes)));
}

#[test]
fn an_operator_gets_a_group_going_that_lost_a_zone_and_its_leader() {
    let mut scenario = Scenario::with_options(2, &options(&["a", "a", "a", "b", "b"], 2));
    lead(&mut scenario, node_id(3));
    scenario.one(&Bytes::from_static(b"before"), 5);
    for far in [3, 4] {
        scenario.disconnect(node_id(far));
    }
    // The next leader can't commit even its own first entry.
    let leader = scenario.one_leader();
    scenario.run(Duration::from_secs(3));
    let lower = MembershipChange::Zones(ZoneChange::Commit(1));
    assert!(propose_change(&mut scenario.cluster, leader, &lower));
    scenario.one(&Bytes::from_static(b"after"), 3);
}

#[test]
fn leadership_returns_when_its_zone_heals_and_not_before() {
    let mut scenario = Scenario::with_options(3, &options(&["a", "b", "b"], 0));
    let home = node_id(0);
    lead(&mut scenario, home);
    scenario.disconnect(home);
    let away = scenario.one_leader();
    assert_ne!(away, home);
    scenario.run(Duration::from_secs(5));
    assert_eq!(scenario.one_leader(), away);
    scenario.connect(home);
    scenario.run(Duration::from_millis(800));
    assert_ne!(scenario.one_leader(), home, "it has to prove itself");
    scenario.run(Duration::from_secs(5));
    assert_eq!(scenario.one_leader(), home);
}

#[test]
fn a_snapshot_comes_from_the_same_zone_or_else_from_the_leader() {
    for near_is_there in [true, false] {
        let mut options = options(&["a", "a", "a", "b", "b"], 0);
        options.snapshot_every = Some(5);
        let mut scenario = Scenario::with_options(4, &options);
        let (leader, near, lost) = (node_id(0), node_id(3), node_id(4));
        lead(&mut scenario, leader);
        scenario.disconnect(lost);
        for _ in 0..20 {
            let bytes = scenario.draw(500);
            scenario.one(&bytes, 4);
        }
        let carried = |scenario: &Scenario, from: NodeId| {
            scenario.cluster.world.network().link(from, lost).bytes
        };
        let before = [leader, near].map(|from| carried(&scenario, from));
        if !near_is_there {
            // `near` still answers the leader, but can't reach `lost`.
            scenario.cluster.world.network_mut().cut(near, lost);
        }
        for other in [0, 1, 2].map(node_id).into_iter().chain(near_is_there.then_some(near)) {
            scenario.cluster.world.network_mut().mend(other, lost);
        }
        scenario.run(Duration::from_secs(8));
        let index = scenario.cluster.checkers.last_applied();
        assert_eq!(scenario.committed(index).0, 5, "the lost one has caught up");
        let installed = scenario.cluster.coverage.snapshots;
        assert!(installed > 0, "by a snapshot");
        assert_eq!(scenario.cluster.coverage.pulled > 0, near_is_there);
        let after = [leader, near].map(|from| carried(&scenario, from));
        if near_is_there {
            assert!(after[1] > before[1], "{before:?} {after:?}");
        }
    }
}

#[test]
fn a_pull_survives_the_compaction_of_its_sources_log() {
    let mut options = options(&["a", "a", "a", "b", "b"], 0);
    options.snapshot_every = Some(3);
    options.group.log_keep = 0;
    options.raft.snapshot_chunk_bytes = 1;
    let mut scenario = Scenario::with_options(4, &options);
    let (leader, near, lost) = (node_id(0), node_id(3), node_id(4));
    lead(&mut scenario, leader);
    let write = |scenario: &mut Scenario, count| {
        for _ in 0..count {
            scenario.propose(leader, &"x".into()).expect("it leads");
            scenario.run(Duration::from_millis(20));
        }
    };
    scenario.disconnect(lost);
    write(&mut scenario, 20);
    let network = scenario.cluster.world.network_mut();
    network.set_distance(near, lost, Duration::from_millis(5));
    scenario.connect(lost);
    write(&mut scenario, 500);
    assert!(scenario.cluster.coverage.pulled > 0);
}
