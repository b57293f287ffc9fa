//! A node that left a group rejoins with an empty log.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::{HardState, LogBase, Message, Raft, RequestPreVote, RequestVote, Restored, RoleKind};
use stdx::{Instant, LogIndex, NodeId, Term};

use crate::cluster::{config, id};

const MS: Duration = Duration::from_millis(1);

/// A node with an empty log, whose previous log ended at entry 10 of term 3.
fn returned(node: u64) -> Raft {
    let restored = Restored {
        hard_state: HardState { term: Term::new(3), vote: None },
        base: LogBase::bootstrap([]),
        ..Restored::default()
    };
    let mut raft =
        Raft::new(config().validate().unwrap(), id(node), restored, Instant::EPOCH, node);
    raft.remember_end(Term::new(3), LogIndex::new(10));
    // It remembers that end even if it leaves again before catching up.
    let end = (Term::new(3), LogIndex::new(10));
    assert_eq!(raft.end_to_remember(), end);
    raft
}

/// Whether it grants a pre-vote and a vote to node 5, whose log ends at this term and index.
fn votes(raft: &mut Raft, last_term: u64, last_index: u64) -> (bool, bool) {
    let now = Instant::EPOCH.after(1_000 * MS);
    let (last_term, last_index) = (Term::new(last_term), LogIndex::new(last_index));
    let question = RequestPreVote { term: Term::new(4), last_index, last_term };
    let request = RequestVote {
        term: Term::new(4),
        last_index,
        last_term,
        transfer: None,
        lease: raft::LeaseClaim::default(),
    };
    raft.on_message(now, id(5), question.into());
    raft.on_message(now, id(5), request.into());
    let mut answers = (None, None);
    loop {
        if let Some(persist) = raft.poll_persist() {
            raft.on_persisted(now, persist.into_durable());
        } else if let Some(envelope) = raft.poll_transmit() {
            match envelope.message {
                Message::RequestPreVoteReply(reply) => answers.0 = Some(reply.granted),
                Message::RequestVoteReply(reply) => answers.1 = Some(reply.granted),
                other => panic!("{other:?}"),
            }
        } else {
            return (answers.0.unwrap(), answers.1.unwrap());
        }
    }
}

#[test]
fn it_votes_for_no_candidate_that_lacks_what_it_once_had() {
    for (last_term, last_index, is_fit) in
        [(3, 9, false), (2, 20, false), (3, 10, true), (4, 1, true)]
    {
        let found = votes(&mut returned(1), last_term, last_index);
        assert_eq!(found, (is_fit, is_fit), "{last_index} of term {last_term}");
    }
}

/// Two of five nodes left in turn and rejoined with empty logs; node 5 missed that.
///
/// Their votes would give it a majority of its stale configuration.
#[test]
fn those_who_came_back_do_not_elect_who_missed_that_they_left() {
    let members: BTreeSet<NodeId> = (1..=5).map(id).collect();
    let restored = Restored {
        hard_state: HardState { term: Term::new(3), vote: None },
        base: LogBase::bootstrap(members),
        last_index: LogIndex::new(8),
        terms: vec![(LogIndex::new(1), Term::new(3))],
        ..Restored::default()
    };
    let mut stale = Raft::new(config().validate().unwrap(), id(5), restored, Instant::EPOCH, 5);
    let mut returned = [returned(1), returned(2)];
    let mut now = Instant::EPOCH;
    for _ in 0..200 {
        now = now.after(50 * MS);
        stale.on_timeout(now);
        for raft in &mut returned {
            raft.on_timeout(now);
        }
        loop {
            if let Some(persist) = stale.poll_persist() {
                stale.on_persisted(now, persist.into_durable());
                continue;
            }
            let Some(envelope) = stale.poll_transmit() else {
                break;
            };
            let Some(raft) = returned.iter_mut().find(|it| it.id() == envelope.to) else {
                continue;
            };
            raft.on_message(now, id(5), envelope.message);
            while let Some(persist) = raft.poll_persist() {
                raft.on_persisted(now, persist.into_durable());
            }
            let from = raft.id();
            while let Some(answer) = raft.poll_transmit() {
                stale.on_message(now, from, answer.message);
            }
        }
        assert_ne!(stale.role(), RoleKind::Leader);
    }
}
