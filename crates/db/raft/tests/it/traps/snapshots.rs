//! The traps of snapshots, number 19.

use raft::{HardState, Message, Raft, SnapshotAction, SnapshotId};

use super::{after_promises, append, i, node, piece, t};
use crate::cluster::id;

#[test]
pub(crate) fn trap_19_a_snapshot_never_replaces_newer_state() {
    let mut raft = node(&[1, 1, 1], HardState { term: t(1), vote: None });
    let now = after_promises();
    raft.on_message(now, id(2), append(1, (3, 1), vec![], 3).into());
    assert_eq!(raft.committed(), i(3));
    raft.on_message(now, id(2), piece(1, (2, 1), 7, 0, b"old"));
    assert_eq!(raft.poll_snapshot(), None, "nothing to store");
    assert_eq!(raft.last_index(), i(3));
    // A snapshot whose last entry is in the log needs no install either: it only advances the
    // commit index.
    let mut raft = node(&[1, 1, 1], HardState { term: t(1), vote: None });
    raft.on_message(now, id(2), piece(1, (2, 1), 7, 0, b"known"));
    assert_eq!(raft.poll_snapshot(), None);
    assert_eq!((raft.committed(), raft.last_index()), (i(2), i(3)));
}

#[test]
pub(crate) fn trap_19_an_installed_snapshot_replaces_log_and_members_at_once() {
    let mut raft = node(&[1, 1, 1], HardState { term: t(2), vote: None });
    let now = after_promises();
    raft.on_message(now, id(2), piece(2, (9, 2), 7, 0, b"state"));
    let store = raft.poll_snapshot().unwrap();
    assert!(matches!(store, SnapshotAction::StoreChunk { offset: 0, .. }));
    // A second one can't start while the first is being installed.
    raft.on_snapshot_chunk_stored(now, SnapshotId(7), 5);
    assert!(matches!(raft.poll_snapshot(), Some(SnapshotAction::Install { .. })));
    raft.on_message(now, id(2), piece(2, (12, 2), 8, 0, b"later"));
    assert_eq!(raft.poll_snapshot(), None);
    raft.on_snapshot_installed(now, SnapshotId(7));
    raft.check_invariants();
    assert_eq!((raft.base().index, raft.last_index(), raft.applied()), (i(9), i(9), i(9)));
    let acknowledged = |raft: &mut Raft| {
        let mut sent = Vec::new();
        while let Some(envelope) = raft.poll_transmit() {
            sent.push(envelope.message);
        }
        sent.iter().any(|message| matches!(message, Message::InstallSnapshotReply(_)))
    };
    assert!(!acknowledged(&mut raft), "its base isn't on disk yet");
    let persist = raft.poll_persist().unwrap();
    assert_eq!(persist.base().map(|base| base.index), Some(i(9)));
    raft.on_persisted(now, persist.into_durable());
    assert!(acknowledged(&mut raft));
}

#[test]
pub(crate) fn trap_19_a_damaged_chunk_is_dropped() {
    let mut raft = node(&[1], HardState { term: t(1), vote: None });
    let Message::InstallSnapshot(mut damaged) = piece(1, (9, 1), 7, 0, b"state") else {
        panic!("a piece")
    };
    damaged.crc ^= 1;
    raft.on_message(after_promises(), id(2), damaged.into());
    assert_eq!(raft.poll_snapshot(), None);
}
