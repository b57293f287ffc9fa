//! The state that a replay of an archive gives.

use std::collections::{BTreeMap, BTreeSet};

use backup::About;
use backup::archive::{FileReader, FileWriter, Position, Positions, Replay};
use bytes::BytesMut;
use engine::SnapshotReader;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::collections::{Call, Op};
use kv_core::layout::{split_value, take_record};
use kv_core::overlay::{OptimisticCommand, Overlay, Source};
use kv_core::shards::{Decision, PartStep, StagedStep, staged_id};
use kv_core::{Command, MapTable, Part, Put, Reply, SlotSet, Stamp, StateMachine, Transaction};
use stdx::{GroupId, LogIndex};

fn entry(now_ms: u64, command: &Command<'_>) -> BytesMut {
    let (mut entry, stamp) = (BytesMut::new(), Stamp { now_ms, calendar_ahead_ms: None });
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
    command.encode(&mut entry);
    entry
}

/// The one-letter keys after a restore of a log.
fn restored(log: &[Command<'_>]) -> String {
    let keys = records_after(log).into_keys();
    keys.filter(|key| key.len() == 1).map(|key| char::from(key[0])).collect()
}

/// The stored records after a restore of a log.
fn records_after(log: &[Command<'_>]) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let (group, index) = (GroupId::new(1), LogIndex::new(log.len() as u64));
    let positions = Positions::from([(group, Position { index, now_ms: 0 })]);
    let about = About { cluster: "1".to_owned(), node: 1, made_ms: 0, release: "1".to_owned() };
    let mut bytes = Vec::new();
    let mut file = FileWriter::new(&mut bytes, &about, &positions).unwrap();
    for (now_ms, command) in (1..).zip(log) {
        file.entry(group, LogIndex::new(now_ms), &entry(now_ms, command)).unwrap();
    }
    file.finish().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let replay = Replay::new(dir.path(), &positions).unwrap();
    replay.apply(FileReader::open(&mut &bytes[..]).unwrap()).unwrap();
    let mut snapshot = SnapshotReader::open(replay.snapshot(100).unwrap()).unwrap();
    let mut all = BTreeMap::new();
    while snapshot.advance().unwrap() {
        let mut records = snapshot.records();
        while let Some((key, stored)) = take_record(&mut records) {
            assert!(!String::from_utf8_lossy(key).contains("staged"), "a chunk is left");
            all.insert(key.to_vec(), stored.to_vec());
        }
    }
    all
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

/// The replica that has written the log.
#[derive(Default)]
struct Replica(StateMachine, MapTable);

impl Source for Replica {
    fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
        let mut replies = Vec::new();
        self.0.apply_entry(&mut self.1, &entry(1, command), Some(&mut replies)).unwrap();
        replies.pop()
    }
}

#[test]
fn a_replay_applies_the_deltas_of_scripts() {
    let words: Vec<_> = (0..1_000).map(|it| format!("{it:020}")).collect();
    let call = |name, words: &[&'static str]| {
        Command::Call(Call::new(Op::named(name), words.iter().map(|it| it.as_bytes()), 0))
    };
    let arguments = [&b"z"[..]].into_iter().chain(words.iter().map(String::as_bytes));
    let (fill, mut replica) =
        (Command::Call(Call::new(Op::named("zadd"), arguments, 0)), Replica::default());
    replica.read(&fill);
    let mut commits = Vec::new();
    for member in ["00000000000000000001", "00000000000000000501", "new"] {
        let mut overlay = Overlay::new(1, 0);
        overlay.begin_unit();
        overlay.execute(&mut replica, &call("zincrby", &["z", "300", member])).unwrap();
        let commit = overlay.commits(&mut BTreeSet::new()).remove(0).batch;
        replica.read(&commit.each().next().unwrap().0);
        commits.push(commit);
    }
    let commits = Vec::from_iter(commits.iter().map(|it| it.each().next().unwrap().0));
    let is_edit = |it: &_| matches!(it, &Command::Optimistic(OptimisticCommand::Edit { .. }));
    for commit in &commits {
        assert!(matches!(commit, Command::Transaction(it) if it.then.iter().any(is_edit)));
    }
    let records = records_after(&[vec![fill], commits].concat());
    assert_eq!(records.len(), replica.1.0.len());
    for (key, (meta, value)) in &replica.1.0 {
        assert!(split_value(&records[&key[..]]) == Some((*meta, &value[..])));
    }
}
