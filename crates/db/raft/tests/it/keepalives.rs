//! Copies of messages that a busy driver sends instead of heartbeats.

use raft::{HardState, Message, Raft, RoleKind};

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
