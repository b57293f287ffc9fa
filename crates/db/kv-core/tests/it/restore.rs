//! A restore is atomic, even if steps are repeated or missing, and keeps versions and remaining
//! times to live.

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::codec::check_records;
use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::machine::Sweep;
use kv_core::once::answer_key;
use kv_core::restore::{IDLE_MS, NUMBER_MAX, copy_records};
use kv_core::time::Stamp;
use kv_core::{
    Command, DatabaseCommand, Deadline, DecodeError, Expiry, Kind, LockCommand, Meta, Once, Put,
    Reply, ReplyError, RequestName, Restore, RestoreStep, StateMachine, SystemChange,
};

use crate::table::{MapTable, apply, record};

/// A replica, and its clock.
#[derive(Clone, Debug, Default)]
struct Replica {
    machine: StateMachine,
    table: MapTable,
    now_ms: u64,
}

impl Replica {
    fn at(now_ms: u64) -> Self {
        Self { now_ms, ..Self::default() }
    }

    fn run(&mut self, command: &Command<'_>) -> Reply {
        apply(&mut self.machine, &mut self.table, self.now_ms, command)
    }

    fn put(&mut self, key: &str, value: &str) -> Reply {
        self.run(&Command::Put(Put::new(key.as_bytes(), value.as_bytes())))
    }

    fn step(&mut self, id: u64, step: RestoreStep<'_>) -> Reply {
        self.run(&Command::Restore(Restore { id, step }))
    }

    /// The contents of a snapshot: the state, and each record encoded separately.
    fn backup(&self) -> (BytesMut, Vec<Vec<u8>>) {
        let mut state = BytesMut::new();
        self.machine.encode(&mut state);
        let records = self.table.0.iter();
        let records = records.map(|(key, (meta, value))| record(key, *meta, value));
        (state, records.collect())
    }

    /// Restores a whole backup.
    fn restore(&mut self, (state, records): &(BytesMut, Vec<Vec<u8>>)) {
        let count = records.len() as u64;
        let records = &records.concat();
        for step in [
            RestoreStep::Begin { state },
            RestoreStep::Records { records },
            RestoreStep::End { count },
        ] {
            assert_eq!(self.step(1, step), Reply::Ok);
        }
    }

    fn meta(&self, key: &str) -> Option<Meta> {
        self.table.0.get(key.as_bytes()).map(|(meta, _)| *meta)
    }
}

fn original() -> Replica {
    let mut original = Replica::at(5_000);
    for value in ["1", "2", "3"] {
        original.put("counted", value);
    }
    original.run(&Command::Put(Put {
        expiry: Expiry::Set(Deadline::After(700)),
        ..Put::new(b"ends", b"soon")
    }));
    for _ in 0..4 {
        original.put("removed", "x");
    }
    original.run(&Command::Delete { keys: vec![b"removed"] });
    original
}

#[test]
fn a_hash_and_a_string_end_at_their_original_times() {
    let mut original = original();
    original.run(&crate::calls::call("hsetex h PX 700 FIELDS 1 f v"));
    let (state, records) = original.backup();
    for (age_ms, ends_after_ms) in [(200, 500), (90_000, 50)] {
        let copy_of = |record: &Vec<u8>| {
            let mut copy = Vec::new();
            copy_records(record, age_ms, &mut copy);
            copy
        };
        let mut copy = Replica::at(original.now_ms + age_ms);
        copy.restore(&(state.clone(), records.iter().map(copy_of).collect()));
        copy.now_ms += ends_after_ms;
        copy.run(&Command::Tick);
        assert_eq!(copy.meta("h"), None);
        let is_due = original.meta("ends").unwrap().expires_ms <= copy.now_ms;
        assert_eq!(copy.meta("ends").is_none(), is_due, "after {age_ms} ms");
    }
}

#[test]
fn the_latest_deadline_that_a_write_accepts_is_restored_as_a_distant_one() {
    let mut original = original();
    for key in ["a", "d", "z"] {
        original.run(&Command::Put(Put {
            expiry: Expiry::Set(Deadline::At(i64::MAX)),
            ..Put::new(key.as_bytes(), b"kept")
        }));
    }
    let backup = original.backup();
    assert_eq!(check_records(&backup.1.concat()), Ok(()));
    let mut copy = Replica::at(original.now_ms);
    copy.restore(&backup);
    for (meta, _) in original.table.0.values_mut() {
        meta.expires_ms = meta.expires_ms.min(NUMBER_MAX);
    }
    assert_eq!(copy.meta("d").unwrap().expires_ms, NUMBER_MAX);
    for (key, record) in &original.table.0 {
        assert_eq!(copy.table.0.get(key), Some(record));
    }
}

#[test]
fn a_logged_record_with_a_deadline_that_could_overflow_is_refused() {
    let meta = Meta { kind: Kind::String, version: 1, expires_ms: NUMBER_MAX };
    let records = &record(b"k", meta, b"");
    let mut bytes = BytesMut::new();
    let step = RestoreStep::Records { records };
    Command::Restore(Restore { id: 1, step }).encode(&mut bytes);
    // The highest digit of the deadline.
    *bytes.last_mut().unwrap() += 1;
    let error = Command::decode(&mut &bytes[..]).unwrap_err();
    assert!(error.to_string().contains("deadline"), "{error}");
}

#[test]
fn all_of_a_backup_is_there_once_its_last_step_is_done() {
    let original = original();
    let (state, records) = original.backup();
    let mut copy = Replica::at(90_000);
    let begin = RestoreStep::Begin { state: &state };
    assert_eq!(copy.step(1, begin.clone()), Reply::Ok);
    for records in &records {
        assert_eq!(copy.step(1, RestoreStep::Records { records }), Reply::Ok);
        assert!(copy.machine.is_restoring());
        assert_eq!(copy.put("other", "x"), Reply::Error(ReplyError::Restoring));
        assert_eq!(copy.run(&Command::Tick), Reply::Ok, "time goes on");
    }
    // Repeated steps change nothing.
    let records = &records[0];
    assert_eq!(copy.step(1, RestoreStep::Records { records }), Reply::Ok);
    assert_eq!(copy.step(1, begin), Reply::Ok);
    let end = |count| RestoreStep::End { count };
    assert_eq!(copy.step(1, end(3)), Reply::Integer(2), "one is missing");
    assert_eq!(copy.step(1, end(2)), Reply::Ok);
    assert_eq!(copy.step(1, end(2)), Reply::Ok, "the answer was lost");
    assert_eq!(copy.step(2, end(2)), Reply::Nil);
    assert!(!copy.machine.is_restoring());
    assert_eq!(copy.meta("counted"), original.meta("counted"));
    assert_eq!(copy.meta("ends").unwrap().expires_ms, 90_700);
    // The backup keeps the version floor of the removed key.
    copy.put("removed", "again");
    assert_eq!(copy.meta("removed").unwrap().version, 5);
}

#[test]
fn versions_are_raised_above_all_that_the_cluster_had() {
    let (state, records) = original().backup();
    let mut copy = Replica::at(1_000);
    for _ in 0..10 {
        copy.put("counted", "later");
    }
    let begin = RestoreStep::Begin { state: &state };
    assert_eq!(copy.step(1, begin.clone()), Reply::Integer(1), "not empty");
    copy.run(&Command::Clear);
    assert_eq!(copy.step(2, begin), Reply::Ok);
    let records = &records.concat();
    copy.step(2, RestoreStep::Records { records });
    assert_eq!(copy.step(2, RestoreStep::End { count: 2 }), Reply::Ok);
    assert_eq!(copy.meta("counted").unwrap().version, 13);
    copy.put("removed", "again");
    assert!(copy.meta("removed").unwrap().version > 14);
}

#[test]
fn versions_of_what_was_cleared_are_raised_too() {
    let write = |cluster: &mut Replica, count| {
        for _ in 0..count {
            cluster.put("key", "x");
        }
        cluster.run(&Command::Clear);
    };
    let (mut original, mut copy) = (Replica::at(1_000), Replica::at(1_000));
    write(&mut original, 3);
    write(&mut copy, 10);
    copy.restore(&original.backup());
    for version in [14, 15] {
        copy.put("key", "again");
        assert_eq!(copy.meta("key").unwrap().version, version);
        copy.run(&Command::Clear);
    }
}

#[test]
fn requests_locks_and_records_of_the_system_go_on_where_the_backup_was_made() {
    let increment = Command::Once(Box::new(Once {
        name: RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 600_000 },
        command: Command::Increment { key: b"n", by: 1 },
    }));
    let acquire = Command::Lock(LockCommand::Acquire {
        name: b"lock",
        owner: b"me",
        ttl_ms: 10_000,
        wait_ms: 0,
    });
    let write = |value: &'static [u8]| {
        let writes = vec![(&b"name"[..], Some(value))];
        let expected = Vec::new();
        Command::System(Box::new(SystemChange { expected, writes }))
    };
    let mut original = Replica::at(500_000);
    assert_eq!(original.run(&increment), Reply::Integer(1));
    assert_eq!(original.run(&acquire), Reply::Version(500_000));
    for revision in [1, 2] {
        assert_eq!(original.run(&write(b"theirs")), Reply::Version(revision));
    }

    let mut copy = Replica::at(1_000);
    copy.restore(&original.backup());
    assert_eq!(copy.run(&increment), Reply::Integer(1), "its first answer");
    let token = Reply::Version(500_001);
    assert_eq!(copy.run(&acquire), token, "above all that were given");
    let system = copy.machine.system();
    assert_eq!((system.revision(), system.list(b"").count()), (2, 1));
    assert_eq!(system.get(b"name").unwrap().value, "theirs");

    let mut with_its_own = Replica::at(1_000);
    with_its_own.run(&write(b"ours"));
    with_its_own.restore(&original.backup());
    let system = with_its_own.machine.system();
    assert_eq!(system.get(b"name").unwrap().value, "ours");
}

#[test]
fn what_is_not_finished_leaves_an_empty_cluster() {
    let (state, records) = original().backup();
    let records = &records.concat();
    let begin = RestoreStep::Begin { state: &state };
    let mut copy = Replica::at(1_000);
    copy.step(1, begin.clone());
    copy.step(1, RestoreStep::Records { records });
    // A second restore replaces the first at once.
    copy.step(2, begin.clone());
    assert!(copy.table.0.is_empty());
    assert_eq!(copy.step(1, RestoreStep::Records { records }), Reply::Nil);
    assert_eq!(copy.step(2, RestoreStep::Records { records }), Reply::Ok);
    assert_eq!(copy.step(2, RestoreStep::Abandon), Reply::Ok);
    assert!(copy.table.0.is_empty());
    assert_eq!(copy.put("key", "value"), Reply::Ok);
    copy.run(&Command::Clear);

    copy.step(3, begin);
    copy.now_ms += IDLE_MS - 1;
    assert_eq!(copy.step(3, RestoreStep::Records { records }), Reply::Ok);
    copy.now_ms += IDLE_MS;
    assert_eq!(copy.put("key", "value"), Reply::Ok, "it was abandoned");
    assert_eq!(copy.table.0.len(), 1);
    assert_eq!(copy.step(3, RestoreStep::End { count: 2 }), Reply::Nil);
}

#[test]
fn the_state_in_the_middle_survives_a_restart() {
    let (state, records) = original().backup();
    let mut copy = Replica::at(1_000);
    copy.step(1, RestoreStep::Begin { state: &state });
    let records = &records.concat();
    copy.step(1, RestoreStep::Records { records });
    let mut bytes = BytesMut::new();
    copy.machine.encode(&mut bytes);
    assert_eq!(StateMachine::decode(&bytes).as_ref(), Ok(&copy.machine));
    for end in 0..bytes.len() {
        assert!(StateMachine::decode(&bytes[..end]).is_err(), "{end}");
    }
    // A cluster in that state can't be backed up.
    let begin = Restore { id: 7, step: RestoreStep::Begin { state: &bytes } };
    let mut encoded = BytesMut::new();
    Command::Restore(begin).encode(&mut encoded);
    assert!(Command::decode(&mut &encoded[..]).is_err());
}

#[test]
fn records_that_could_harm_later_are_refused_when_they_come() {
    let encode = |records: &[u8]| {
        let mut bytes = BytesMut::new();
        let step = RestoreStep::Records { records };
        Command::Restore(Restore { id: 1, step }).encode(&mut bytes);
        Command::decode(&mut &bytes[..]).map(drop)
    };
    let string = |version, expires_ms| {
        let kind = Kind::String;
        let meta = Meta { kind, version, expires_ms };
        record(b"k", meta, b"")
    };
    encode(&string(1, 0)).unwrap();
    encode(&string(u64::MAX, 0)).unwrap_err();
    encode(&string(0, 0)).unwrap_err();
    let mut newer = string(1, 0);
    // After two lengths and the key come the header version, then the kind.
    newer[4 + 4 + 1 + 1] = 99;
    let error = encode(&newer).unwrap_err().to_string();
    assert!(error.contains("newer release") && error.contains("99"), "{error}");
}

#[test]
fn an_answer_is_taken_only_in_the_form_in_which_it_is_kept() {
    let check = |key: &[u8], version, value: &[u8]| {
        let meta = Meta { kind: Kind::Answer, version, expires_ms: 1 };
        check_records(&record(key, meta, value)).is_ok()
    };
    let key = &answer_key(7, b"name")[..];
    // The request's sequence number, and the reply `Ok`.
    let value = b"\x05\x01";
    assert!(check(key, 0, value));
    let without_number = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    let (no_tag, no_prefix) = (b"\0{ab-name", b"name}name");
    for (key, version, value) in [
        (&no_tag[..], 0, &value[..]),
        (no_prefix, 0, value),
        (key, 1, value),
        (key, 0, without_number),
        (key, 0, b"\x05"),
        (key, 0, b"\x05\xff"),
    ] {
        assert!(!check(key, version, value), "{key:?} {version} {value:?}");
    }
}

#[test]
fn records_reach_their_limits_and_no_further() {
    let bytes = vec![0; VALUE_BYTES_MAX + 1];
    let check = |key_len, value_len| {
        let meta = Meta { kind: Kind::String, version: NUMBER_MAX, expires_ms: NUMBER_MAX };
        check_records(&record(&bytes[..key_len], meta, &bytes[..value_len]))
    };
    assert_eq!(check(KEY_BYTES_MAX, VALUE_BYTES_MAX), Ok(()));
    for (key_len, value_len) in [(KEY_BYTES_MAX + 1, 0), (0, VALUE_BYTES_MAX + 1)] {
        let refused = check(key_len, value_len);
        assert!(matches!(refused, Err(DecodeError::TooLong { .. })));
    }
}

#[test]
fn the_state_of_the_first_release_is_taken_unless_its_time_is_damaged() {
    for (now_ms, is_right) in [(NUMBER_MAX, true), (NUMBER_MAX + 1, false)] {
        let mut state = BytesMut::new();
        StateMachine::new(now_ms).encode(&mut state);
        let begin = Command::Restore(Restore { id: 1, step: RestoreStep::Begin { state: &state } });
        let mut encoded = BytesMut::new();
        begin.encode(&mut encoded);
        assert_eq!(Command::decode(&mut &encoded[..]).is_ok(), is_right);
        if is_right {
            let mut copy = Replica::at(1_000);
            assert_eq!(copy.run(&begin), Reply::Ok);
            let mut state = BytesMut::new();
            copy.machine.encode(&mut state);
            assert_eq!(StateMachine::decode(&state), Ok(copy.machine));
        }
    }
}

#[test]
fn a_restore_replaces_the_records_that_a_lazy_flush_has_left() {
    let (mut source, mut target, mut flush) = (Replica::at(1), Replica::at(1), BytesMut::new());
    source.put("0", "new");
    (0..1_100).for_each(|key| drop(target.put(&key.to_string(), "old")));
    let stamp = Stamp { now_ms: 1, calendar_ahead_ms: None };
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut flush);
    Command::Database(DatabaseCommand::Flush(0)).encode(&mut flush);
    let sweep = Sweep::of(&flush).scaled_down();
    target.machine.apply_entry_with(&mut target.table, &flush, sweep, None).unwrap();
    assert_eq!(target.table.0.len(), 1_100);
    target.restore(&source.backup());
    assert_eq!(target.machine.remap(), None);
    assert_eq!(target.run(&Command::Count), Reply::Integer(1));
    assert_eq!(target.run(&Command::Get { key: b"0" }), Reply::Value(Some("new".into())));
}
