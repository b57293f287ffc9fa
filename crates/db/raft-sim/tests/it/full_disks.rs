//! Full disks, which have room only for the group's own entries.

use core::time::Duration;

use bytes::Bytes;
use raft::RoleKind;
use raft_sim::{ELECTION_TIMEOUT, Scenario};
use sim::{DiskOptions, NetworkOptions};
use stdx::NodeId;

const SEEDS: u64 = 40;

/// Makes a node's disk full, or gives it unlimited space.
fn set_room(story: &mut Scenario, id: NodeId, has_room: bool) {
    let disk = story.cluster.world.disk(id).expect("every node has one");
    let capacity_bytes =
        if has_room { u64::MAX } else { disk.used_bytes() + raft_sim::DISK_RESERVE / 2 };
    disk.set_options(DiskOptions { capacity_bytes, ..DiskOptions::QUICK });
}

/// Runs until a write is accepted, and returns how long that took.
fn until_written(story: &mut Scenario) -> Duration {
    const STEP: Duration = Duration::from_millis(10);
    let mut waited = Duration::ZERO;
    while story.propose_anywhere(&Bytes::from_static(b"written")).is_none() {
        story.run(STEP);
        waited += STEP;
        assert!(waited < 20 * ELECTION_TIMEOUT, "no write is taken");
    }
    waited
}

#[test]
fn a_leader_whose_disk_runs_full_hands_over_at_once() {
    for seed in 0..SEEDS {
        let mut story = Scenario::new(seed, 3, NetworkOptions::RELIABLE);
        let leader = story.one_leader();
        story.one(&Bytes::from_static(b"before"), 3);
        set_room(&mut story, leader, false);
        let waited = until_written(&mut story);
        assert!(waited < Duration::from_millis(300), "{seed}: {waited:?}");
        assert_ne!(story.one_leader(), leader, "{seed}");
    }
}

#[test]
fn a_node_with_a_full_disk_does_not_win_against_one_with_room() {
    for seed in 0..SEEDS {
        let mut story = Scenario::new(seed, 3, NetworkOptions::RELIABLE);
        let leader = story.one_leader();
        story.one(&Bytes::from_static(b"before"), 3);
        let (full, fit) = (story.after(leader, 1), story.after(leader, 2));
        set_room(&mut story, full, false);
        story.run(ELECTION_TIMEOUT);
        story.crash(leader);
        for _ in 0..100 {
            story.run(Duration::from_millis(50));
            let role = story.cluster.world.process(full).unwrap().raft().role();
            assert_ne!(role, RoleKind::Leader, "{seed}");
        }
        assert_eq!(story.one_leader(), fit, "{seed}");
    }
}

#[test]
fn a_node_with_a_full_disk_leads_only_while_no_other_node_can() {
    for seed in 0..SEEDS {
        let mut story = Scenario::new(seed, 3, NetworkOptions::RELIABLE);
        let leader = story.one_leader();
        let (full, behind) = (story.after(leader, 1), story.after(leader, 2));
        story.disconnect(behind);
        story.one(&Bytes::from_static(b"only two have it"), 2);
        set_room(&mut story, full, false);
        story.run(ELECTION_TIMEOUT);
        story.crash(leader);
        story.connect(behind);
        // The only electable node wins, catches the other one up, and transfers leadership to it.
        let waited = until_written(&mut story);
        assert!(waited < 5 * ELECTION_TIMEOUT, "{seed}: {waited:?}");
        assert_eq!(story.one_leader(), behind, "{seed}");
    }
}

#[test]
fn when_all_disks_are_full_a_node_still_leads_and_serves_reads() {
    for seed in 0..SEEDS {
        let mut story = Scenario::new(seed, 3, NetworkOptions::RELIABLE);
        let leader = story.one_leader();
        for distance in [1, 2, 0] {
            let id = story.after(leader, distance);
            set_room(&mut story, id, false);
            story.run(Duration::from_millis(300));
        }
        story.run(2 * ELECTION_TIMEOUT);
        assert_eq!(story.one_leader(), leader, "{seed}: no node is better");
        story.crash(leader);
        let next = story.one_leader();
        assert_ne!(next, leader);
        let back = story.after(next, 1);
        let back = if back == leader { story.after(next, 2) } else { back };
        set_room(&mut story, back, true);
        until_written(&mut story);
        assert_eq!(story.one_leader(), back, "{seed}");
    }
}
