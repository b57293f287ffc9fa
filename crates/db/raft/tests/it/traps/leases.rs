//! The traps of leases and leadership transfer, 11 to 15.

use std::time::Duration;

use raft::{
    AppendEntries, Config, HardState, Lease, MembershipChange, Message, RequestVote,
    RequestVoteReply, RoleKind, TimeoutNow, TransferTicket,
};
use stdx::{Instant, LogIndex, NodeId};

use super::{MS, after_promises, append, i, node, sent, t, three};
use crate::cluster::{Cluster, config, id};

#[test]
pub(crate) fn trap_11_a_restarted_node_refuses_votes_for_as_long_as_it_could_have_promised() {
    let mut raft = node(&[1], HardState { term: t(1), vote: Some(id(2)) });
    let vote = RequestVote {
        term: t(2),
        last_index: i(1),
        last_term: t(1),
        transfer: None,
        lease: raft::LeaseClaim::default(),
    };
    let ticket = TransferTicket { term: t(1), number: 1, void: false };
    let forced = RequestVote { transfer: Some(ticket), ..vote };
    for request in [vote, forced] {
        raft.on_message(Instant::EPOCH.after(999 * MS), id(3), request.into());
        assert_eq!(sent(&mut raft), []);
        assert_eq!(raft.term(), t(1), "it doesn't even look");
    }
    raft.on_message(Instant::EPOCH.after(1_000 * MS), id(3), vote.into());
    let yes = RequestVoteReply { term: t(2), granted: true, old_lease: Duration::ZERO };
    assert_eq!(sent(&mut raft), [Message::from(yes)]);
}

#[test]
pub(crate) fn trap_12_the_lease_counts_from_when_the_round_was_sent() {
    let mut cluster = three();
    cluster.elect(id(1));
    // A round is sent; its replies arrive 400 ms later.
    for peer in [2, 3] {
        cluster.held.insert((id(peer), id(1)));
    }
    cluster.campaign(id(1));
    cluster.settle();
    let sent = cluster.clock(id(1));
    cluster.skip(400 * MS);
    cluster.held.clear();
    cluster.settle();
    let lease = Lease::default().duration;
    assert_eq!(cluster.raft(id(1)).lease_until(), Some(sent.after(lease)));
    let end = sent.after(lease);
    assert!(cluster.raft(id(1)).readable_now(Instant::from_nanos(end.as_nanos() - 1)));
    assert!(!cluster.raft(id(1)).readable_now(end));
}

#[test]
pub(crate) fn trap_13_a_transfer_voids_the_lease_before_it_sends_a_message() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.advance(300 * MS);
    let now = cluster.clock(id(1));
    let raft = cluster.nodes.get_mut(&id(1)).unwrap().raft.as_mut().unwrap();
    assert!(raft.readable_now(now));
    raft.transfer_leadership(now, Some(id(2))).unwrap();
    assert_eq!(raft.lease_until(), None);
    let envelope = raft.poll_transmit().unwrap();
    assert!(matches!(envelope.message, Message::TimeoutNow(_)));
    // Late replies to rounds sent before or during the transfer don't renew the lease.
    cluster.advance(500 * MS);
    assert_eq!(cluster.raft(id(1)).lease_until(), None);
}

#[test]
pub(crate) fn trap_13_a_revoked_ticket_elects_no_leader() {
    let mut raft = node(&[1], HardState { term: t(1), vote: Some(id(2)) });
    let now = after_promises();
    let heartbeat = AppendEntries { revoked: 1, ..append(1, (1, 1), vec![], 0) };
    raft.on_message(now, id(2), heartbeat.into());
    sent(&mut raft);
    let request = |number| RequestVote {
        term: t(2),
        last_index: i(1),
        last_term: t(1),
        transfer: Some(TransferTicket { term: t(1), number, void: false }),
        lease: raft::LeaseClaim::default(),
    };
    raft.on_message(now, id(3), request(1).into());
    assert_eq!(sent(&mut raft), []);
    assert_eq!(raft.term(), t(1));
    raft.on_message(now, id(3), request(2).into());
    let yes = RequestVoteReply { term: t(2), granted: true, old_lease: Duration::ZERO };
    assert_eq!(sent(&mut raft), [Message::from(yes)]);
}

#[test]
pub(crate) fn trap_13_a_request_to_campaign_from_the_past_is_ignored() {
    let mut raft = node(&[1], HardState { term: t(5), vote: None });
    let now = after_promises();
    raft.on_message(now, id(2), append(5, (1, 1), vec![], 0).into());
    raft.on_message(
        now,
        id(2),
        TimeoutNow { term: t(4), number: 1, void_at: LogIndex::ZERO }.into(),
    );
    raft.on_message(
        now,
        id(3),
        TimeoutNow { term: t(5), number: 1, void_at: LogIndex::ZERO }.into(),
    );
    assert_eq!((raft.role(), raft.term()), (RoleKind::Follower, t(5)));
}

#[test]
pub(crate) fn trap_13_a_removed_leader_hands_over_and_steps_down() {
    let mut cluster = three();
    cluster.elect(id(1));
    let change = MembershipChange::Remove(id(1));
    cluster.input(id(1), |raft, now| raft.propose_membership(now, &change)).unwrap();
    cluster.settle();
    // No node waited for a timeout.
    assert!(cluster.leader().is_some_and(|leader| leader != id(1)));
    assert_eq!(cluster.raft(id(1)).role(), RoleKind::Follower);
}

#[test]
pub(crate) fn trap_14_of_three_leaders_in_quick_succession_one_has_a_lease() {
    let mut cluster = Cluster::new(5, config(), 1);
    cluster.elect(id(1));
    cluster.advance(200 * MS);
    // n1 transfers leadership to n2, n2 to n3, and neither hears from its successor.
    for (from, to) in [(1, 2), (2, 3)] {
        cluster.input(id(from), |raft, now| raft.transfer_leadership(now, Some(id(to)))).unwrap();
        let others: Vec<_> = (1..=5).filter(|&node| node != from).map(id).collect();
        while cluster.raft(id(to)).role() == RoleKind::Follower {
            cluster.deliver_one().unwrap();
        }
        cluster.cut_all(&[id(from)], &others);
        cluster.settle();
        assert_eq!(cluster.raft(id(to)).role(), RoleKind::Leader);
        cluster.advance(50 * MS);
        let holders: Vec<NodeId> = (1..=5)
            .map(id)
            .filter(|&node| cluster.raft(node).readable_now(cluster.clock(node)))
            .collect();
        assert_eq!(holders, [id(to)]);
    }
}

#[test]
pub(crate) fn trap_15_the_lease_is_as_short_as_the_followers_promise() {
    let mut cluster = three();
    let short = Config {
        election_timeout_min: 300 * MS,
        election_timeout_max: 600 * MS,
        lease: None,
        ..config()
    };
    for peer in [2, 3] {
        cluster.crash(id(peer));
        cluster.nodes.get_mut(&id(peer)).unwrap().config = short.clone();
        cluster.start(id(peer));
    }
    cluster.elect(id(1));
    let left = cluster.raft(id(1)).lease_until().unwrap().since(cluster.clock(id(1)));
    assert!(left < 300 * MS, "n1 would take {:?}, they promise 300 ms", Lease::default());
    assert!(left > 290 * MS);
}
