//! One test for each known Raft implementation pitfall (*trap*) that concerns the core; `TRAPS.md`
//! has the list.

pub(crate) mod leases;
pub(crate) mod snapshots;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Entry, Event, HardState, InstallSnapshot,
    LogBase, MembershipChange, MembershipError, Message, Payload, Raft, ReadToken, RequestPreVote,
    RequestPreVoteReply, RequestVote, RequestVoteReply, Restored, RoleKind, Round, Session,
    SnapshotId,
};
use stdx::{Instant, LogIndex, Term};

use crate::cluster::{Cluster, Flight, config, id};

const MS: Duration = Duration::from_millis(1);

pub(crate) fn t(term: u64) -> Term {
    Term::new(term)
}

pub(crate) fn i(index: u64) -> LogIndex {
    LogIndex::new(index)
}

pub(crate) fn entry(index: u64, term: u64) -> Entry {
    Entry { index: i(index), term: t(term), payload: Payload::Noop }
}

fn three() -> Cluster {
    Cluster::new(3, config(), 1)
}

/// A node of a group of three whose log has these terms.
pub(crate) fn node(terms: &[u64], hard_state: HardState) -> Raft {
    let restored = restored(terms, hard_state);
    let config = config().validate().unwrap();
    Raft::new(config, id(1), restored, Instant::EPOCH, 1)
}

fn restored(terms: &[u64], hard_state: HardState) -> Restored {
    let mut runs: Vec<(LogIndex, Term)> = Vec::new();
    for (at, &term) in terms.iter().enumerate() {
        if runs.last().is_none_or(|last| last.1 != t(term)) {
            runs.push((i(at as u64 + 1), t(term)));
        }
    }
    Restored {
        hard_state,
        base: LogBase::bootstrap([id(1), id(2), id(3)]),
        last_index: i(terms.len() as u64),
        terms: runs,
        ..Restored::default()
    }
}

pub(crate) fn append(
    term: u64,
    prev: (u64, u64),
    entries: Vec<Entry>,
    commit: u64,
) -> AppendEntries {
    AppendEntries {
        term: t(term),
        session: Session(1),
        prev_index: i(prev.0),
        prev_term: t(prev.1),
        commit: i(commit),
        round: Round(1),
        revoked: 0,
        lease: raft::LeaseGrant::default(),
        entries: entries.into(),
    }
}

/// All of a node's outgoing messages, once its disk writes complete.
pub(crate) fn sent(raft: &mut Raft) -> Vec<Message> {
    let mut sent = Vec::new();
    loop {
        raft.check_invariants();
        if let Some(persist) = raft.poll_persist() {
            raft.on_persisted(Instant::EPOCH, persist.into_durable());
        } else if let Some(envelope) = raft.poll_transmit() {
            sent.push(envelope.message);
        } else {
            return sent;
        }
    }
}

pub(crate) fn after_promises() -> Instant {
    Instant::EPOCH.after(1_000 * MS)
}

#[test]
pub(crate) fn trap_01_an_old_terms_entry_is_not_committed_by_counting() {
    // n1 leads t3 with a t2 entry that two of three nodes have; its own entry isn't replicated yet.
    let mut raft = node(&[1, 2], HardState { term: t(2), vote: None });
    let now = raft.poll_timeout().unwrap();
    raft.on_timeout(now);
    sent(&mut raft);
    let yes = RequestPreVoteReply { term: t(3), granted: true };
    raft.on_message(now, id(2), yes.into());
    sent(&mut raft);
    raft.on_message(
        now,
        id(2),
        RequestVoteReply { term: t(3), granted: true, old_lease: Duration::ZERO }.into(),
    );
    assert_eq!(raft.role(), RoleKind::Leader);
    sent(&mut raft);
    let reply = |matched| AppendEntriesReply {
        term: t(3),
        session: Session(3),
        round: Round(1),
        promise: 1_000 * MS,
        unfit: false,
        outcome: AppendOutcome::Accepted { matched: i(matched), received: i(matched) },
    };
    raft.on_message(now, id(2), reply(2).into());
    assert_eq!(raft.committed(), i(0), "i2 is on a majority, and of t2");
    raft.on_message(now, id(2), reply(3).into());
    assert_eq!(raft.committed(), i(3), "i3 is of t3, and takes the others along");
}

#[test]
pub(crate) fn trap_01_a_heartbeat_commits_only_what_was_compared() {
    let mut raft = node(&[1, 1, 1], HardState { term: t(1), vote: None });
    let now = after_promises();
    // The leader of t2 has committed an i3 of t2; this node's i3 is a different entry.
    raft.on_message(now, id(2), append(2, (1, 1), vec![], 3).into());
    assert_eq!(raft.committed(), i(1));
}

#[test]
pub(crate) fn trap_02_reads_wait_for_the_terms_first_entry() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.propose(id(1), "a").unwrap();
    cluster.settle();
    cluster.crash(id(1));
    cluster.skip(1_000 * MS);
    cluster.campaign(id(2));
    while cluster.raft(id(2)).role() != RoleKind::Leader {
        cluster.deliver_one().unwrap();
    }
    cluster.take_events();
    assert_eq!(cluster.raft(id(2)).read_floor(), None);
    cluster.input(id(2), |raft, now| raft.read_index(now, ReadToken(1))).unwrap();
    let served = |cluster: &mut Cluster| {
        let events = cluster.take_events();
        events.iter().any(|(_, event)| matches!(event, Event::ReadReady { .. }))
    };
    assert!(!served(&mut cluster), "it doesn't know what is committed");
    cluster.settle();
    assert!(served(&mut cluster));
    assert_eq!(cluster.raft(id(2)).read_floor(), Some(i(3)));
}

#[test]
pub(crate) fn trap_03_members_change_only_after_an_own_commit_and_one_at_a_time() {
    let mut cluster = Cluster::new(4, config(), 1);
    cluster.campaign(id(1));
    while cluster.raft(id(1)).role() != RoleKind::Leader {
        cluster.deliver_one().unwrap();
    }
    let remove = |cluster: &mut Cluster, node| {
        let change = MembershipChange::Remove(id(node));
        cluster.input(id(1), |raft, now| raft.propose_membership(now, &change))
    };
    assert_eq!(remove(&mut cluster, 4), Err(MembershipError::TermNotCommitted));
    cluster.settle();
    remove(&mut cluster, 4).unwrap();
    assert_eq!(remove(&mut cluster, 3), Err(MembershipError::InProgress));
    cluster.settle();
    assert!(!cluster.members(id(1)).is_joint(), "the joint state is left by itself");
    remove(&mut cluster, 3).unwrap();
    cluster.settle();
    assert_eq!(cluster.members(id(2)).voters, BTreeSet::from([id(1), id(2)]));
}

#[test]
pub(crate) fn trap_04_members_are_in_effect_when_appended() {
    // n1 appended a joint change to "n1 alone" that no other node has: n1 needs both majorities.
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.cut_all(&[id(1)], &[id(2), id(3)]);
    let change =
        MembershipChange::Replace { voters: BTreeSet::from([id(1)]), learners: BTreeSet::new() };
    cluster.input(id(1), |raft, now| raft.propose_membership(now, &change)).unwrap();
    assert!(cluster.members(id(1)).is_joint());
    cluster.advance(10_000 * MS);
    assert_ne!(cluster.raft(id(1)).role(), RoleKind::Leader, "one of three is no majority");
    // The others never saw it; they roll it back.
    cluster.heal();
    cluster.advance(10_000 * MS);
    let all = BTreeSet::from([id(1), id(2), id(3)]);
    assert_eq!(cluster.members(id(1)).voters, all);
    assert!(!cluster.members(id(1)).is_joint());
}

#[test]
pub(crate) fn trap_05_a_promoted_learner_that_does_not_know_votes() {
    let base = LogBase::default();
    let restored = Restored { base, ..Restored::default() };
    let config = config().validate().unwrap();
    let mut raft = Raft::new(config, id(9), restored, Instant::EPOCH, 1);
    assert!(!raft.membership().contains(id(9)));
    let vote = RequestVote {
        term: t(4),
        last_index: i(7),
        last_term: t(3),
        transfer: None,
        lease: raft::LeaseClaim::default(),
    };
    raft.on_message(after_promises(), id(1), vote.into());
    let reply = RequestVoteReply { term: t(4), granted: true, old_lease: Duration::ZERO };
    assert_eq!(sent(&mut raft), [Message::from(reply)]);
}

#[test]
pub(crate) fn trap_06_rejoin_session() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.held.insert((id(3), id(1)));
    cluster.propose(id(1), "a").unwrap();
    cluster.settle();
    let late: Vec<Flight> =
        cluster.wire.iter().filter(|flight| flight.from == id(3)).cloned().collect();
    assert!(!late.is_empty(), "n3 acknowledged something");
    for change in [MembershipChange::Remove(id(3)), MembershipChange::AddLearner(id(3))] {
        cluster.input(id(1), |raft, now| raft.propose_membership(now, &change)).unwrap();
        cluster.cut_all(&[id(1)], &[id(3)]);
        cluster.settle();
    }
    let matched = |cluster: &Cluster| {
        let progress = cluster.raft(id(1)).progress();
        progress.iter().find(|peer| peer.id == id(3)).unwrap().matched
    };
    assert_eq!(matched(&cluster), i(0));
    for flight in late {
        cluster.deliver(flight);
    }
    assert_eq!(matched(&cluster), i(0), "acknowledgements of its first stay don't count");
}

#[test]
pub(crate) fn trap_07_a_completion_of_a_truncated_write_counts_for_nothing() {
    let mut raft = node(&[1], HardState { term: t(1), vote: None });
    let now = after_promises();
    // i2:t1, then overwritten by i2:t2, then i2:t1 again from a leader of t3.
    raft.on_message(now, id(2), append(1, (1, 1), vec![entry(2, 1)], 0).into());
    let first = raft.poll_persist().unwrap();
    raft.on_message(now, id(3), append(2, (1, 1), vec![entry(2, 2)], 0).into());
    let second = raft.poll_persist().unwrap();
    let third = vec![entry(2, 1), entry(3, 3)];
    raft.on_message(now, id(2), append(3, (1, 1), third, 0).into());
    let third = raft.poll_persist().unwrap();
    raft.on_persisted(now, first.into_durable());
    assert_eq!(raft.durable(), i(1), "the log says i2:t1, the disk is writing i2:t2");
    raft.on_persisted(now, second.into_durable());
    assert_eq!(raft.durable(), i(1));
    raft.on_persisted(now, third.into_durable());
    assert_eq!(raft.durable(), i(3));
    raft.check_invariants();
}

#[test]
pub(crate) fn trap_07_promises_wait_for_their_own_write() {
    let mut raft = node(&[1], HardState { term: t(1), vote: None });
    let now = after_promises();
    let mut writes = Vec::new();
    for index in 2..5 {
        raft.on_message(now, id(2), append(1, (index - 1, 1), vec![entry(index, 1)], 0).into());
        writes.push(raft.poll_persist().unwrap());
    }
    assert_eq!(raft.poll_transmit(), None);
    for (at, write) in writes.into_iter().enumerate() {
        raft.on_persisted(now, write.into_durable());
        let envelope = raft.poll_transmit().unwrap();
        let Message::AppendEntriesReply(reply) = envelope.message else {
            panic!("an acknowledgement")
        };
        let matched = i(at as u64 + 2);
        let AppendOutcome::Accepted { matched: durable, .. } = reply.outcome else {
            panic!("an acceptance")
        };
        assert_eq!(durable, matched);
        assert_eq!(raft.poll_transmit(), None);
    }
}

#[test]
pub(crate) fn trap_09_pre_votes_teach_terms_and_elect_no_leader() {
    // (a) A rejection carries the current term.
    let mut raft = node(&[1, 3], HardState { term: t(5), vote: None });
    let now = after_promises();
    let ask = RequestPreVote { term: t(3), last_index: i(9), last_term: t(9) };
    raft.on_message(now, id(2), ask.into());
    let no = RequestPreVoteReply { term: t(5), granted: false };
    assert_eq!(sent(&mut raft), [Message::from(no)]);
    // ... which the pre-candidate adopts.
    let mut asker = node(&[1], HardState { term: t(2), vote: None });
    let now = asker.poll_timeout().unwrap();
    asker.on_timeout(now);
    assert_eq!(asker.role(), RoleKind::PreCandidate);
    asker.on_message(now, id(2), no.into());
    assert_eq!((asker.role(), asker.term()), (RoleKind::Follower, t(5)));
    // (c) A pre-candidate has no leader and keeps its term and vote.
    let mut asker = node(&[1], HardState { term: t(2), vote: Some(id(3)) });
    asker.on_timeout(asker.poll_timeout().unwrap());
    assert_eq!((asker.leader(), asker.term(), asker.vote()), (None, t(2), Some(id(3))));
    // (d) A pre-vote from a finished round doesn't count as a vote.
    let yes = RequestPreVoteReply { term: t(3), granted: true };
    asker.on_message(now, id(2), yes.into());
    assert_eq!((asker.role(), asker.term()), (RoleKind::Candidate, t(3)));
    sent(&mut asker);
    asker.on_message(now, id(3), yes.into());
    assert_eq!(asker.role(), RoleKind::Candidate);
}

#[test]
pub(crate) fn trap_09_an_old_leader_learns_the_newer_term() {
    let mut raft = node(&[1], HardState { term: t(5), vote: None });
    raft.on_message(after_promises(), id(2), append(4, (1, 1), vec![], 0).into());
    let sent = sent(&mut raft);
    assert!(matches!(&sent[..], [Message::AppendEntriesReply(reply)] if reply.term == t(5)));
}

#[test]
pub(crate) fn trap_10_a_leader_without_a_quorum_steps_down_and_is_silent() {
    let mut cluster = Cluster::new(5, config(), 1);
    cluster.elect(id(1));
    // A bridge: n2 hears n1, and n1 hears only n2.
    cluster.cut_all(&[id(1)], &[id(3), id(4), id(5)]);
    cluster.advance(2_200 * MS);
    assert_ne!(cluster.raft(id(1)).role(), RoleKind::Leader);
    cluster.advance(5_000 * MS);
    let leader = cluster.leader().expect("the others, n2 among them, have a quorum");
    assert_ne!(leader, id(1));
    let follows = [id(2), id(3), id(4), id(5)].map(|node| cluster.raft(node).leader());
    assert_eq!(follows, [Some(leader); 4]);
}

#[test]
pub(crate) fn trap_17_a_leader_whose_disk_hangs_does_not_lead_on() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.nodes.get_mut(&id(1)).unwrap().disk_held = true;
    cluster.propose(id(1), "a").unwrap();
    cluster.advance(4_500 * MS);
    let leader = cluster.leader().unwrap();
    assert_ne!(leader, id(1));
    assert_eq!(cluster.nodes[&leader].state, ["a"]);
    assert!(cluster.nodes[&id(1)].state.is_empty(), "nothing is applied before it is durable");
    // Nor does it campaign while its disk hangs.
    cluster.crash(leader);
    cluster.campaign(id(1));
    assert_eq!(cluster.raft(id(1)).role(), RoleKind::Follower);
}

#[test]
fn trap_17_a_disk_that_dies_while_nothing_is_proposed_is_noticed() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.nodes.get_mut(&id(1)).unwrap().disk_held = true;
    cluster.advance(9_900 * MS);
    assert_eq!(cluster.leader(), Some(id(1)), "nothing was written yet");
    cluster.advance(4_500 * MS);
    assert_ne!(cluster.leader(), Some(id(1)));
}

#[test]
fn trap_17_a_follower_whose_disk_hangs_says_that_it_should_not_lead() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.nodes.get_mut(&id(2)).unwrap().disk_held = true;
    cluster.propose(id(1), "a").unwrap();
    cluster.advance(4_500 * MS);
    let progress = cluster.raft(id(1)).progress();
    let unfit: Vec<_> = progress.iter().filter(|it| it.unfit).collect();
    assert!(matches!(unfit[..], [it] if it.id == id(2)), "{progress:?}");
}

#[test]
pub(crate) fn trap_18_term_and_vote_are_written_together_before_the_vote_is_given() {
    let mut raft = node(&[1], HardState { term: t(1), vote: None });
    let now = after_promises();
    let vote = RequestVote {
        term: t(7),
        last_index: i(1),
        last_term: t(1),
        transfer: None,
        lease: raft::LeaseClaim::default(),
    };
    raft.on_message(now, id(3), vote.into());
    assert_eq!(raft.poll_transmit(), None, "not before the disk has it");
    let persist = raft.poll_persist().unwrap();
    assert_eq!(persist.hard_state(), Some(HardState { term: t(7), vote: Some(id(3)) }));
    raft.on_persisted(now, persist.into_durable());
    assert!(raft.poll_transmit().is_some());
    // After a restart, it votes for no other candidate in that term.
    let mut raft = node(&[1], HardState { term: t(7), vote: Some(id(3)) });
    raft.on_message(now, id(2), vote.into());
    let no = RequestVoteReply { term: t(7), granted: false, old_lease: Duration::ZERO };
    assert_eq!(sent(&mut raft), [Message::from(no)]);
}

#[test]
pub(crate) fn trap_18_a_candidates_own_vote_counts_when_it_is_on_disk() {
    let base = LogBase::bootstrap([id(1)]);
    let config = config().validate().unwrap();
    let restored = Restored { base, ..Restored::default() };
    let mut raft = Raft::new(config, id(1), restored, Instant::EPOCH, 1);
    raft.on_timeout(raft.poll_timeout().unwrap());
    assert_eq!(raft.role(), RoleKind::Candidate);
    let persist = raft.poll_persist().unwrap();
    assert_eq!(raft.role(), RoleKind::Candidate);
    raft.on_persisted(Instant::EPOCH, persist.into_durable());
    assert_eq!(raft.role(), RoleKind::Leader);
}

pub(crate) fn piece(
    term: u64,
    base: (u64, u64),
    snapshot: u64,
    offset: u64,
    data: &'static [u8],
) -> Message {
    let base = LogBase {
        index: i(base.0),
        term: t(base.1),
        membership: Arc::clone(&LogBase::bootstrap([id(1), id(2), id(3)]).membership),
    };
    InstallSnapshot {
        term: t(term),
        session: Session(1),
        round: Round(1),
        revoked: 0,
        lease: raft::LeaseGrant::default(),
        base,
        snapshot: SnapshotId(snapshot),
        offset,
        crc: crc32c::crc32c(data),
        done: true,
        data: Bytes::from_static(data),
    }
    .into()
}

#[test]
pub(crate) fn trap_22_a_removed_node_does_not_disrupt_the_group() {
    let mut cluster = three();
    cluster.elect(id(1));
    let change = MembershipChange::Remove(id(3));
    cluster.input(id(1), |raft, now| raft.propose_membership(now, &change)).unwrap();
    cluster.settle();
    let term = cluster.raft(id(1)).term();
    cluster.advance(30_000 * MS);
    assert_eq!((cluster.leader(), cluster.raft(id(1)).term()), (Some(id(1)), term));
}

#[test]
pub(crate) fn trap_24_a_restarted_leader_is_a_follower() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.crash(id(1));
    cluster.start(id(1));
    assert_eq!(cluster.raft(id(1)).role(), RoleKind::Follower);
    assert_eq!(cluster.raft(id(1)).lease_until(), None);
}

#[test]
pub(crate) fn trap_25_a_leader_that_was_paused_trusts_neither_its_lease_nor_itself() {
    let mut cluster = three();
    cluster.elect(id(1));
    cluster.advance(500 * MS);
    // Paused for ten seconds, while its clock kept running.
    cluster.skip(10_000 * MS);
    assert!(!cluster.raft(id(1)).readable_now(cluster.clock(id(1))));
    cluster.input(id(1), Raft::on_timeout);
    assert_eq!(cluster.raft(id(1)).role(), RoleKind::Follower);
}
