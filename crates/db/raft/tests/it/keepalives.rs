//! A busy driver or a loaded link does not cost a leader its office.

use core::iter::from_fn;

use raft::{Event, HardState, Message, Raft, RoleKind};

use crate::cluster::{Cluster, config, id};
use crate::traps::{after_promises, append, entry, i, node};

#[test]
fn a_keepalive_commits_none_of_the_entries_that_it_leaves_out() {
    // The second entry of this log is not the leader's.
    let mut raft = node(&[1, 1], HardState::default());
    let message = Message::from(append(2, (1, 1), vec![entry(2, 2)], 2));
    raft.on_message(after_promises(), id(2), message.keepalive().unwrap());
    assert_eq!((raft.leader(), raft.committed()), (Some(id(2)), i(1)));
}

#[test]
fn keepalives_prevent_both_an_election_and_the_loss_of_the_quorum() {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    cluster.settle();
    cluster.skip(config().heartbeat_interval);
    cluster.input(id(1), Raft::on_timeout);
    let mut sent = Vec::new();
    while let Some(next) = cluster.wire.front() {
        sent.push((next.from, next.to, next.message.keepalive().unwrap()));
        cluster.deliver_one();
    }
    for (from, to, keepalive) in sent {
        let (mut raft, mut now) = (cluster.raft(to).clone(), cluster.clock(to));
        let (role, end) = (raft.role(), now.after(config().election_timeout_max * 3));
        while now < end {
            now = now.after(config().heartbeat_interval);
            raft.on_message(now, from, keepalive.clone());
            raft.on_timeout(now);
            assert_eq!(raft.role(), role);
        }
        assert_eq!(role == RoleKind::Leader, to == id(1));
    }
}

#[test]
fn a_pause_of_the_leader_postpones_its_quorum_check_by_its_length() {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    cluster.settle();
    let (mut leader, timeout) = (cluster.raft(id(1)).clone(), config().election_timeout_max);
    let now = cluster.clock(id(1)).after(timeout * 5);
    leader.on_pause(now);
    leader.on_timeout(now);
    assert_eq!(leader.role(), RoleKind::Leader);
    leader.on_timeout(now.after(timeout));
    assert_eq!(leader.role(), RoleKind::Follower);
}

#[test]
fn a_pause_of_the_leader_is_no_stall_of_its_disk() {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    cluster.nodes.get_mut(&id(1)).unwrap().disk_held = true;
    cluster.propose(id(1), "unwritten").unwrap();
    cluster.settle();
    let (mut leader, stall) = (cluster.raft(id(1)).clone(), config().disk_stall_timeout);
    let mut stalls_at = |now, is_pause| {
        if is_pause {
            leader.on_pause(now);
        }
        leader.on_timeout(now);
        from_fn(|| leader.poll_event()).any(|it| matches!(it, Event::DiskStalled { .. }))
    };
    let now = cluster.clock(id(1)).after(stall * 3);
    assert!(!stalls_at(now, true));
    assert!(stalls_at(now.after(stall), false));
}

#[test]
fn entries_that_heartbeats_overtake_are_sent_again_only_after_their_transit_time() {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    let (term, transit) = (cluster.raft(id(1)).term(), config().election_timeout_max * 3);
    let proposed = cluster.propose(id(1), "long").unwrap();
    let sent_at = cluster.clock(id(1));
    // The entry stays on the links.
    cluster.wire.clear();
    while cluster.raft(id(1)).committed() < proposed.index {
        assert!(cluster.clock(id(1)).since(sent_at) < transit * 2, "it is never sent again");
        cluster.skip(config().heartbeat_interval);
        cluster.input(id(1), Raft::on_timeout);
        assert!(cluster.wire.iter().all(|it| it.message.may_overtake()));
        for peer in [id(2), id(3)] {
            cluster.input(id(1), |raft, _| raft.on_overtake(peer, transit));
        }
        cluster.settle();
    }
    assert!(cluster.clock(id(1)).since(sent_at) > transit);
    assert_eq!((cluster.leader(), cluster.raft(id(1)).term()), (Some(id(1)), term));
}
