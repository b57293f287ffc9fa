//! A restore point at every step of a staged transaction.

use std::collections::BTreeSet;

use backup::About;
use backup::archive::{FileReader, FileWriter, Position, Positions, Replay};
use bytes::BytesMut;
use engine::SnapshotReader;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::layout::take_record;
use kv_core::shards::{Decision, PartStep, StagedStep, staged_id};
use kv_core::{Command, Part, Put, SlotSet, Stamp, Transaction};
use stdx::{GroupId, LogIndex};

/// The one-letter keys after a restore of a log.
fn restored(log: &[Command<'_>]) -> String {
    let (group, index) = (GroupId::new(1), LogIndex::new(log.len() as u64));
    let positions = Positions::from([(group, Position { index, now_ms: 0 })]);
    let about = About { cluster: "1".to_owned(), node: 1, made_ms: 0, release: "1".to_owned() };
    let mut bytes = Vec::new();
    let mut file = FileWriter::new(&mut bytes, &about, &positions).unwrap();
    for (now_ms, command) in (1..).zip(log) {
        let (mut entry, stamp) = (BytesMut::new(), Stamp { now_ms, calendar_ahead_ms: None });
        PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
        command.encode(&mut entry);
        file.entry(group, LogIndex::new(now_ms), &entry).unwrap();
    }
    file.finish().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let replay = Replay::new(dir.path(), &positions).unwrap();
    replay.apply(FileReader::open(&mut &bytes[..]).unwrap()).unwrap();
    let mut snapshot = SnapshotReader::open(replay.snapshot(100).unwrap()).unwrap();
    let mut keys = BTreeSet::new();
    while snapshot.advance().unwrap() {
        let mut records = snapshot.records();
        while let Some((key, _)) = take_record(&mut records) {
            assert!(!String::from_utf8_lossy(key).contains("staged"), "a chunk is left");
            keys.extend((key.len() == 1).then(|| char::from(key[0])));
        }
    }
    keys.into_iter().collect()
}

#[test]
fn a_replay_has_a_staged_transaction_from_its_decision_on_and_every_write_beside_it() {
    let (id, slots, decision) = (staged_id([7; 16]), SlotSet::all(), Decision::Then);
    let put = |key: &'static [u8]| Command::Put(Put::new(key, b"1"));
    let part = |step| Command::Part(Box::new(Part { id: &id, step }));
    let staged = |step| part(PartStep::Staged(step));
    let chunk = |key| Box::new(Transaction { then: vec![put(key)], ..Transaction::default() });
    let mut log = Vec::new();
    for (command, keys) in [
        (staged(StagedStep::Open { decider: 0, slots, locks_slots: false, request: b"" }), ""),
        (staged(StagedStep::Add { number: 0, chunk: chunk(b"a".as_slice()) }), ""),
        (put(b"x"), "x"),
        (staged(StagedStep::Add { number: 1, chunk: chunk(b"b".as_slice()) }), "x"),
        (part(PartStep::Decide { slot: 0, decision }), "abx"),
        (staged(StagedStep::Run { number: 0 }), "abx"),
        (put(b"y"), "abxy"),
        (part(PartStep::Finish { slot: 0, decision, keep_ms: 1 }), "abxy"),
    ] {
        log.push(command);
        assert_eq!(restored(&log), keys, "after {} entries", log.len());
    }
}
