//! Messages that no correct member sends change nothing.

use raft::{AppendEntriesReply, AppendOutcome, Event, HardState, Message, Misbehaviour, Round};

use crate::cluster::{Cluster, config, id};
use crate::traps::{after_promises, append, entry, i, node, sent, t};

#[test]
fn entries_with_a_gap_or_impossible_terms_are_not_taken() {
    for wrong in [entry(3, 2), entry(2, 1), entry(2, 4)] {
        let mut raft = node(&[2], HardState::default());
        raft.on_message(after_promises(), id(2), append(3, (1, 2), vec![wrong], 0).into());
        assert_eq!((raft.last_index(), sent(&mut raft)), (i(1), vec![]));
    }
}

#[test]
fn a_second_leader_of_a_term_gets_no_answer() {
    let mut raft = node(&[], HardState::default());
    for (from, answers) in [(2, 1), (3, 0)] {
        raft.on_message(after_promises(), id(from), append(1, (0, 0), Vec::new(), 0).into());
        assert_eq!(sent(&mut raft).len(), answers);
    }
}

/// Whether entry 2 is committed, and its follower reported as misbehaving, if the first reply is
/// altered in transit.
fn after(change: impl Fn(&mut AppendEntriesReply)) -> (bool, bool) {
    let mut cluster = Cluster::new(2, config(), 1);
    cluster.elect(id(1));
    cluster.propose(id(1), "a").unwrap();
    cluster.deliver_one();
    let Message::AppendEntriesReply(reply) = &mut cluster.wire[0].message else {
        panic!("{:?}", cluster.wire);
    };
    change(reply);
    cluster.deliver_one();
    let event = Event::Misbehaved { peer: id(2), what: Misbehaviour::AcknowledgedTooMuch };
    (cluster.raft(id(1)).committed() == i(2), cluster.take_events().contains(&(id(1), event)))
}

#[test]
fn answers_to_what_was_never_sent_commit_nothing() {
    assert_eq!(after(|_| {}), (true, false));
    assert_eq!(after(|it| it.term = t(0)), (false, false));
    assert_eq!(after(|it| it.round = Round(99)), (false, false));
    for [matched, received] in [[2, 3], [2, 1], [3, 3]].map(|it| it.map(i)) {
        let outcome = AppendOutcome::Accepted { matched, received };
        assert_eq!(after(|it| it.outcome = outcome), (false, true));
    }
}

/// Whether a follower that has acknowledged entry 2 is reported for rejecting it, in a reply to the
/// round of that acknowledgement or to the next one.
fn is_reported_for_rejecting(is_next_round: bool) -> bool {
    let mut cluster = Cluster::new(2, config(), 1);
    cluster.elect(id(1));
    cluster.propose(id(1), "a").unwrap();
    cluster.deliver_one();
    let mut late = cluster.wire[0].clone();
    cluster.deliver_one();
    assert_eq!(cluster.raft(id(1)).committed(), i(2));
    cluster.advance(config().heartbeat_interval * 2);
    let Message::AppendEntriesReply(reply) = &mut late.message else {
        panic!("{late:?}");
    };
    reply.outcome = AppendOutcome::Rejected { prev_index: i(2), hint_index: i(1), hint_term: t(1) };
    reply.round = Round(reply.round.0 + u64::from(is_next_round));
    cluster.deliver(late);
    let event = Event::Misbehaved { peer: id(2), what: Misbehaviour::AcknowledgedTooMuch };
    cluster.take_events().contains(&(id(1), event))
}

#[test]
fn a_follower_that_lost_acknowledged_entries_is_reported_and_a_late_rejection_is_not() {
    assert!(is_reported_for_rejecting(true));
    assert!(!is_reported_for_rejecting(false));
}
