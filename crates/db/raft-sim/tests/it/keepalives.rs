//! Keepalives during long turns: they prevent useless elections, and hide no failure for long.

use core::time::Duration;

use group_core::ThreadState;
use raft_sim::{Options, Scenario, run};
use sim::NetworkOptions;
use stdx::NodeId;

const SECOND: Duration = Duration::from_secs(1);

/// Three idle nodes, and their leader. They have quiesced if the seed is even.
fn idle(seed: u64) -> (Scenario, NodeId) {
    let mut options = Scenario::options(3, NetworkOptions::RELIABLE);
    options.quiesces = seed.is_multiple_of(2);
    options.raft.disk_stall_timeout = 8 * SECOND;
    let mut story = Scenario::with_options(seed, &options);
    let leader = story.one_leader();
    story.run(5 * SECOND);
    (story, leader)
}

fn occupy(story: &mut Scenario, id: NodeId, length: Duration, state: ThreadState) {
    let begun = story.cluster.act(id, |node, context| node.begin_long_turn(context, length, state));
    begun.expect("the node runs, and is idle");
}

#[test]
fn no_set_of_busy_nodes_causes_an_election() {
    for (seed, set) in (0..6).flat_map(|seed| (1..8).map(move |set| (seed, set))) {
        let (mut story, leader) = idle(seed);
        let term = story.agreed_term();
        for distance in (0..3).filter(|distance| set & (1 << distance) != 0) {
            let id = story.after(leader, distance);
            occupy(&mut story, id, 10 * SECOND, ThreadState::Running);
        }
        story.run(13 * SECOND);
        story.one(&"x".into(), 3);
        assert_eq!(story.agreed_term(), term, "seed {seed}, nodes {set:03b}");
    }
}

#[test]
fn a_stuck_leader_is_replaced_after_the_limit_for_its_state() {
    let limits =
        [(ThreadState::Blocked, 0), (ThreadState::WaitsForRead, 8), (ThreadState::Running, 60)];
    for (state, seconds) in limits {
        for seed in 0..4 {
            let (mut story, leader) = idle(seed);
            occupy(&mut story, leader, 100 * SECOND, state);
            story.run(seconds * SECOND);
            assert_eq!(story.cluster.leader(), Some(leader), "seed {seed}, {state:?}");
            story.run(3 * SECOND);
            assert_ne!(story.cluster.leader().unwrap(), leader, "seed {seed}, {state:?}");
        }
    }
}

#[test]
fn the_keepalives_of_followers_extend_no_lease() {
    let (mut story, leader) = idle(1);
    let lease = |it: &Scenario| it.cluster.world.process(leader).unwrap().raft().lease_until();
    for id in [1, 2].map(|distance| story.after(leader, distance)) {
        occupy(&mut story, id, 10 * SECOND, ThreadState::Running);
    }
    story.run(SECOND / 20);
    let before = lease(&story);
    story.run(5 * SECOND);
    assert_eq!(story.cluster.leader(), Some(leader));
    assert!(before.is_some() && lease(&story) <= before);
}

#[test]
fn frequent_long_turns_among_other_faults_violate_nothing() {
    let mut writes = 0;
    for draw in [Options::draw, Options::draw_leases, Options::draw_everywhere] {
        for seed in 0..4 {
            let mut options = Options { quiesces: true, ..draw(seed) };
            options.weights = options.weights.with("pause", 16);
            writes += run(seed, &options).unwrap_or_else(|it| panic!("{it}")).served.writes;
        }
    }
    assert!(writes > 200, "{writes}");
}
