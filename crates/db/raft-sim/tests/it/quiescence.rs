//! Quiesced groups send nothing, and still detect every failure.

use core::time::Duration;

use raft::{Lease, LeaseClock, LeasePolicy, Raft};
use raft_sim::{Coverage, Options, Scenario, run_quiescing};
use sim::NetworkOptions;
use stdx::NodeId;

const SECOND: Duration = Duration::from_secs(1);

fn raft(story: &Scenario, id: NodeId) -> &Raft {
    story.cluster.world.process(id).expect("it runs").raft()
}

fn all_quiesced(story: &Scenario) -> bool {
    let mut running = story.running().into_iter();
    running.all(|id| raft(story, id).is_quiesced())
}

/// Three nodes that have been idle for a while, and their leader.
fn quiesced(seed: u64, lease_policy: LeasePolicy) -> (Scenario, NodeId) {
    let options =
        Options { quiesces: true, lease_policy, ..Scenario::options(3, NetworkOptions::RELIABLE) };
    let mut story = Scenario::with_options(seed, &options);
    let leader = story.one_leader();
    story.run(5 * SECOND);
    assert!(all_quiesced(&story), "{seed}, {lease_policy:?}");
    (story, leader)
}

#[test]
fn under_every_policy_a_group_quiesces_and_goes_on_with_the_same_leader() {
    let lease = Lease::default();
    for policy in [
        LeasePolicy::Off,
        LeasePolicy::Promised,
        LeasePolicy::WaitOut(lease),
        LeasePolicy::Log(lease, LeaseClock::Drift),
    ] {
        let (mut story, leader) = quiesced(1, policy);
        let (term, last) = (story.agreed_term(), raft(&story, leader).last_index());
        story.run(60 * SECOND);
        assert_eq!(raft(&story, leader).last_index(), last);
        assert_eq!(raft(&story, leader).lease_until(), None);
        story.one(&"x".into(), 3);
        story.run(SECOND);
        assert_eq!(story.agreed_term(), term);
        let has_lease = raft(&story, leader).lease_until().is_some();
        assert_eq!(has_lease, policy != LeasePolicy::Off, "{policy:?}");
    }
}

#[test]
fn a_dead_leader_is_replaced_unasked_and_as_soon_as_ever() {
    for seed in 0..20 {
        let (mut story, leader) = quiesced(seed, LeasePolicy::Promised);
        story.crash(leader);
        // Time for two elections, in case of a split vote.
        story.run(Duration::from_millis(1_700));
        assert!(story.cluster.leader().is_some(), "{seed}");
        story.run(3 * SECOND);
        assert!(all_quiesced(&story), "{seed}: a dead node keeps no other awake");
    }
}

#[test]
fn a_leader_that_restarts_before_a_follower_misses_it_is_replaced() {
    let (mut story, leader) = quiesced(1, LeasePolicy::Promised);
    let term = story.agreed_term();
    story.restart(leader);
    story.one_leader();
    assert!(story.agreed_term() > term);
}

#[test]
fn a_partitioned_leader_steps_down() {
    let (mut story, leader) = quiesced(1, LeasePolicy::Promised);
    story.disconnect(leader);
    story.run(2 * SECOND);
    assert_eq!(raft(&story, leader).leader(), None);
}

#[test]
fn a_returning_follower_catches_up_without_disrupting_the_group() {
    let (mut story, leader) = quiesced(1, LeasePolicy::Promised);
    let (term, away) = (story.agreed_term(), story.after(leader, 1));
    story.crash(away);
    let index = story.one(&"x".into(), 2);
    story.run(3 * SECOND);
    assert!(all_quiesced(&story));
    story.start(away);
    // Less than its election timeout.
    story.run(Duration::from_millis(350));
    assert_eq!(story.committed(index).0, 3);
    assert_eq!(story.agreed_term(), term);
}

#[test]
fn drawn_faults_find_groups_that_quiesce() {
    let mut coverage = Coverage::default();
    for seed in 0..30 {
        let summary = run_quiescing(seed, None);
        coverage.add(summary.unwrap_or_else(|it| panic!("{it}")).coverage);
    }
    assert!(coverage.quiescences > 100, "{coverage}");
    assert!(coverage.deaths > 30, "{coverage}");
}
