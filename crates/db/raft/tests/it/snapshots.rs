//! Snapshot transfers under disk failures, and with duplicated or late chunks.

use raft::{
    ChunkRead, Config, HardState, Message, Raft, SnapshotAction, SnapshotFailure, SnapshotId,
    SnapshotOutcome,
};
use stdx::Instant;

use crate::cluster::{Cluster, config, id};
use crate::traps::{after_promises, append, entry, i, node, piece, sent, t};

#[test]
fn a_snapshot_that_could_not_be_stored_restarts() {
    let hard_state = HardState { term: t(2), vote: None };
    let mut raft = node(&[1, 1, 1], hard_state);
    let now = after_promises();
    let is_stored = |raft: &mut Raft| {
        raft.on_message(now, id(2), piece(2, (9, 2), 7, 0, b"state"));
        let action = raft.poll_snapshot();
        matches!(action, Some(SnapshotAction::StoreChunk { offset: 0, .. }))
    };
    assert!(is_stored(&mut raft));
    for (failed, begins_anew) in [(8, false), (7, true)] {
        let snapshot = SnapshotId(failed);
        raft.on_snapshot_failed(now, SnapshotFailure::Receive { snapshot });
        assert_eq!(is_stored(&mut raft), begins_anew, "{failed}");
    }
}

#[test]
fn entries_behind_a_snapshot_are_applied_though_older_ones_were_being_read_back() {
    let mut raft = node(&[1, 1, 1], HardState::default());
    let now = after_promises();
    raft.on_message(now, id(2), append(2, (3, 1), Vec::new(), 3).into());
    assert!(raft.poll_committed().is_none() && raft.poll_fetch().is_some());
    raft.on_message(now, id(2), piece(2, (9, 2), 7, 0, b"state"));
    raft.on_snapshot_chunk_stored(now, SnapshotId(7), 5);
    raft.on_snapshot_installed(now, SnapshotId(7));
    raft.on_message(now, id(2), append(2, (9, 2), vec![entry(10, 2)], 10).into());
    sent(&mut raft);
    assert_eq!(raft.poll_committed().unwrap().entries[..], [entry(10, 2)]);
}

fn actions(raft: &mut Raft) -> Vec<SnapshotAction> {
    std::iter::from_fn(|| raft.poll_snapshot()).collect()
}

/// A follower that is storing the only chunk of snapshot 7, which ends at entry 4.
fn receiver() -> Raft {
    let mut raft = node(&[1, 1, 1], HardState::default());
    raft.on_message(after_promises(), id(2), piece(2, (4, 2), 7, 0, b"state"));
    assert_eq!(actions(&mut raft).len(), 1);
    raft
}

const DISCARD: SnapshotAction = SnapshotAction::Discard { snapshot: SnapshotId(7) };

#[test]
fn a_snapshot_with_another_name_or_end_replaces_the_one_that_was_begun() {
    for (end, snapshot) in [(4, 8), (5, 7)] {
        let mut raft = receiver();
        raft.on_message(after_promises(), id(2), piece(2, (end, 2), snapshot, 0, b"other"));
        assert_eq!(raft.poll_snapshot(), Some(DISCARD));
    }
}

#[test]
fn a_snapshot_that_the_log_has_overtaken_is_discarded_unless_it_is_being_installed() {
    for (is_installing, expected) in [(false, vec![DISCARD]), (true, vec![])] {
        let (mut raft, now) = (receiver(), after_promises());
        if is_installing {
            raft.on_snapshot_chunk_stored(now, SnapshotId(7), 5);
            actions(&mut raft);
        }
        raft.on_message(now, id(2), append(2, (3, 1), vec![entry(4, 2)], 4).into());
        raft.on_message(now, id(2), piece(2, (4, 2), 7, 0, b"state"));
        assert_eq!(actions(&mut raft), expected);
    }
}

#[test]
fn only_the_snapshot_that_is_being_installed_can_have_been() {
    let mut raft = receiver();
    raft.on_snapshot_installed(after_promises(), SnapshotId(7));
    assert_eq!(raft.applied(), i(0));
}

#[test]
fn an_old_leader_that_sends_a_piece_learns_the_term_and_a_second_one_nothing() {
    for (term, answers) in [(1, vec![t(2)]), (2, vec![])] {
        let mut raft = receiver();
        raft.on_message(after_promises(), id(3), piece(term, (4, 1), 8, 0, b"old"));
        assert_eq!(sent(&mut raft).iter().map(Message::term).collect::<Vec<_>>(), answers);
    }
}

/// A leader that has sent node 3 a snapshot's first byte and is reading the second. Also returns
/// the acknowledgement that it got, and that read.
fn sender() -> (Raft, Instant, Message, ChunkRead) {
    let mut cluster = Cluster::new(3, Config { snapshot_chunk_bytes: 1, ..config() }, 1);
    cluster.crash(id(3));
    cluster.elect(id(1));
    cluster.propose(id(1), "abc").unwrap();
    cluster.settle();
    let index = cluster.compact(id(1)).unwrap().index;
    assert_eq!(cluster.compact(id(1)), None);
    cluster.start(id(3));
    cluster.skip(config().heartbeat_interval);
    cluster.input(id(1), Raft::on_timeout);
    while !matches!(cluster.wire[0].message, Message::InstallSnapshotReply(_)) {
        cluster.deliver_one();
    }
    let (mut raft, now) = (cluster.raft(id(1)).clone(), cluster.clock(id(1)));
    let answer = cluster.wire[0].message.clone();
    raft.on_message(now, id(3), answer.clone());
    let Some(SnapshotAction::ReadChunk { to, snapshot: Some(snapshot), offset, .. }) =
        raft.poll_snapshot()
    else {
        panic!("nothing is read")
    };
    (raft, now, answer, ChunkRead { to, snapshot, index, offset, data: "b".into(), done: false })
}

#[test]
fn a_leader_reads_a_piece_once_and_sends_no_other() {
    let (mut raft, now, answer, chunk) = sender();
    raft.on_message(now, id(3), answer);
    assert_eq!(actions(&mut raft), []);
    for (offset, snapshot, count) in
        [(1, chunk.snapshot, 1), (2, chunk.snapshot, 0), (1, SnapshotId(0), 0)]
    {
        let mut raft = raft.clone();
        raft.on_snapshot_chunk_read(now, ChunkRead { offset, snapshot, ..chunk.clone() });
        assert_eq!(sent(&mut raft).len(), count);
    }
}

#[test]
fn a_snapshot_that_no_transfer_uses_is_released() {
    let (mut leader, now, _, chunk) = sender();
    leader.on_snapshot_chunk_read(now, chunk.clone());
    assert_eq!(actions(&mut leader), []);
    let (to, snapshot) = (chunk.to, SnapshotId(0));
    // A leader that has chosen another snapshot, and a node that no longer leads.
    for mut raft in [leader, node(&[1], HardState::default())] {
        let late = ChunkRead { snapshot, ..chunk.clone() };
        raft.on_snapshot_chunk_read(now, late);
        assert_eq!(actions(&mut raft), [SnapshotAction::Release { to, snapshot }]);
    }
}

#[test]
fn an_acknowledgement_without_progress_leaves_retransmission_to_the_timer() {
    // A duplicate, and the reply of a follower that has restarted.
    for held in [1, 0] {
        let (mut raft, now, mut answer, chunk) = sender();
        raft.on_snapshot_chunk_read(now, chunk);
        let Message::InstallSnapshotReply(reply) = &mut answer else { panic!("{answer:?}") };
        reply.outcome = SnapshotOutcome::Received { offset: held };
        raft.on_message(now, id(3), answer);
        assert_eq!(actions(&mut raft), []);
        raft.on_timeout(now.after(config().election_timeout_min));
        assert!(matches!(
            actions(&mut raft)[..],
            [SnapshotAction::ReadChunk { offset, .. }] if offset == held
        ));
    }
}

#[test]
fn a_leader_that_cannot_read_begins_another_snapshot_after_a_pause() {
    let (mut raft, now, ..) = sender();
    raft.on_snapshot_failed(now, SnapshotFailure::Read { to: id(3) });
    raft.on_timeout(now.after(config().heartbeat_interval));
    assert_eq!(actions(&mut raft), []);
    raft.on_timeout(now.after(config().election_timeout_min));
    assert!(matches!(
        actions(&mut raft)[..],
        [SnapshotAction::ReadChunk { snapshot: None, offset: 0, .. }]
    ));
}
