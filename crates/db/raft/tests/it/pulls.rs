//! Snapshot delegation between followers: what each side accepts and rejects.

use bytes::Bytes;
use raft::{
    ChunkRead, HardState, LogBase, Message, PullSnapshot, Raft, Session, SnapshotAction,
    SnapshotFailure, SnapshotId, SnapshotOffer, SnapshotPiece,
};

use crate::cluster::id;
use crate::traps::{after_promises, append, entry, i, node, piece, sent, t};

const SNAPSHOT: SnapshotId = SnapshotId(7);

/// Follows node 2 in term 2, and has applied three entries.
fn follower() -> Raft {
    let mut raft = node(&[], HardState::default());
    let entries = (1..=3).map(|index| entry(index, 2)).collect();
    hear(&mut raft, 2, append(2, (0, 0), entries, 3));
    raft.poll_committed().unwrap();
    raft.on_applied(i(3));
    raft
}

/// Delivers a message, and returns the messages sent in response.
fn hear(raft: &mut Raft, from: u64, message: impl Into<Message>) -> Vec<Message> {
    raft.on_message(after_promises(), id(from), message.into());
    sent(raft)
}

fn offer(term: u64, floor: u64) -> SnapshotOffer {
    SnapshotOffer { term: t(term), session: Session(1), source: id(3), floor: i(floor) }
}

/// A pull request; a nonzero offset resumes a snapshot.
fn pull(offset: u64, floor: u64) -> Message {
    PullSnapshot { term: t(2), snapshot: (offset > 0).then_some(SNAPSHOT), offset, floor: i(floor) }
        .into()
}

fn first_chunk(index: u64) -> SnapshotPiece {
    let base = LogBase { index: i(index), term: t(2), ..LogBase::bootstrap([1, 2, 3].map(id)) };
    SnapshotPiece {
        term: t(2),
        base,
        snapshot: SNAPSHOT,
        offset: 0,
        crc: crc32c::crc32c(b"state"),
        done: false,
        data: "state".into(),
    }
}

/// The offset of the next chunk to read.
fn reads(raft: &mut Raft) -> Option<u64> {
    match raft.poll_snapshot()? {
        SnapshotAction::ReadChunk { offset, .. } => Some(offset),
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_the_present_leader_may_name_a_source() {
    assert_eq!(hear(&mut follower(), 2, offer(2, 9)), [pull(0, 9)]);
    assert_eq!(hear(&mut follower(), 2, offer(1, 9)), []);
    assert_eq!(hear(&mut follower(), 3, offer(2, 9)), []);
}

#[test]
fn a_pull_goes_on_behind_what_is_stored_unless_that_has_become_too_old() {
    let mut raft = follower();
    hear(&mut raft, 2, offer(2, 9));
    hear(&mut raft, 3, first_chunk(8));
    assert_eq!(raft.poll_snapshot(), None, "the leader's log doesn't follow on it");
    hear(&mut raft, 3, first_chunk(9));
    assert!(raft.poll_snapshot().is_some());
    assert_eq!(hear(&mut raft, 2, offer(2, 9)), [], "it is being stored");
    raft.on_snapshot_chunk_stored(after_promises(), SNAPSHOT, 5);
    assert!(sent(&mut raft).contains(&pull(5, 9)));
    assert_eq!(hear(&mut raft, 2, offer(2, 10)), [pull(0, 10)]);
}

#[test]
fn a_source_reads_one_chunk_at_a_time_for_members_that_can_use_its_state() {
    let mut raft = follower();
    for (from, floor, read) in [(4, 3, None), (3, 4, None), (3, 3, Some(0)), (3, 3, None)] {
        hear(&mut raft, from, pull(0, floor));
        assert_eq!(reads(&mut raft), read, "{from} {floor}");
    }
}

#[test]
fn a_source_whose_state_is_being_replaced_reads_nothing() {
    let mut raft = follower();
    hear(&mut raft, 2, piece(2, (9, 2), 7, 0, b"state"));
    raft.on_snapshot_chunk_stored(after_promises(), SNAPSHOT, 5);
    while raft.poll_snapshot().is_some() {}
    hear(&mut raft, 3, pull(0, 3));
    assert_eq!(reads(&mut raft), None);
}

#[test]
fn a_source_sends_only_the_requested_chunk() {
    for (index, offset, is_sent) in [(3, 0, true), (2, 0, false), (3, 5, false)] {
        let mut raft = follower();
        hear(&mut raft, 3, pull(0, 3));
        let chunk = ChunkRead {
            to: id(3),
            snapshot: SNAPSHOT,
            index: i(index),
            offset,
            data: Bytes::from("state"),
            done: false,
        };
        raft.on_snapshot_chunk_read(after_promises(), chunk);
        assert_eq!(sent(&mut raft).pop(), is_sent.then(|| first_chunk(3).into()));
    }
}

#[test]
fn a_source_that_cannot_read_tries_a_new_snapshot_once() {
    let mut raft = follower();
    hear(&mut raft, 3, pull(5, 3));
    assert_eq!(reads(&mut raft), Some(5));
    for read in [Some(0), None] {
        raft.on_snapshot_failed(after_promises(), SnapshotFailure::Read { to: id(3) });
        assert_eq!(reads(&mut raft), read);
    }
}

#[test]
fn a_delayed_request_gets_the_snapshot_that_is_being_pulled_unless_that_is_too_old() {
    let other = Some(SnapshotId(6));
    for (asked, offset, floor, expected) in [
        (None, 0, 3, (Some(SNAPSHOT), 0)),
        (other, 5, 3, (Some(SNAPSHOT), 0)),
        (Some(SNAPSHOT), 5, 3, (Some(SNAPSHOT), 5)),
        (None, 0, 4, (None, 0)),
    ] {
        let mut raft = follower();
        hear(&mut raft, 3, pull(0, 3));
        assert_eq!(reads(&mut raft), Some(0));
        let chunk = ChunkRead {
            to: id(3),
            snapshot: SNAPSHOT,
            index: i(3),
            offset: 0,
            data: Bytes::from("state"),
            done: false,
        };
        raft.on_snapshot_chunk_read(after_promises(), chunk);
        hear(&mut raft, 2, append(2, (3, 2), vec![entry(4, 2)], 4));
        raft.poll_committed().unwrap();
        raft.on_applied(i(4));

        let request = PullSnapshot { term: t(2), snapshot: asked, offset, floor: i(floor) };
        hear(&mut raft, 3, request);
        let Some(SnapshotAction::ReadChunk { snapshot, offset, .. }) = raft.poll_snapshot() else {
            panic!("nothing is read for {asked:?}");
        };
        assert_eq!((snapshot, offset), expected, "{asked:?} {floor}");
    }
}
