//! Idempotent requests, and the versions of recreated keys.

use bytes::{Bytes, BytesMut};
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::limits::{ANSWER_KEPT_BYTES_MAX, ANSWERS_BYTES_MAX};
use kv_core::once::answer_key;
use kv_core::{
    Batch, Command, Condition, DatabaseCommand, Deadline, ExpireCondition, Once, Put, Reply,
    ReplyError, RequestName, Returning, Stamp, StateMachine, Table as _, Transaction, hash_slot,
};

use crate::calls::{Replica, call};
use crate::table::{MapTable, full_of_answers};

#[derive(Default)]
struct World {
    machine: StateMachine,
    table: MapTable,
    now_ms: u64,
}

impl World {
    fn apply(&mut self, command: &Command<'_>) -> Reply {
        self.apply_by(Rules::NEWEST, command)
    }

    fn apply_by(&mut self, rules: Rules, command: &Command<'_>) -> Reply {
        let mut batch = Batch::new();
        batch.push(command);
        let mut payload = BytesMut::new();
        let stamp = Stamp { now_ms: self.now_ms, calendar_ahead_ms: None };
        PayloadHeader { rules, stamp }.encode(&mut payload);
        payload.extend_from_slice(batch.bytes());
        let mut replies = Vec::new();
        self.machine.apply_entry(&mut self.table, &payload, Some(&mut replies)).unwrap();
        replies.pop().unwrap()
    }

    fn once(&mut self, name: &str, sequence: u64, command: Command<'_>) -> Reply {
        self.once_after(name, sequence, None, command)
    }

    fn once_after(
        &mut self,
        name: &str,
        sequence: u64,
        previous: Option<u16>,
        command: Command<'_>,
    ) -> Reply {
        let name = RequestName { bytes: name.as_bytes(), sequence, previous, keep_ms: 1_000 };
        self.apply(&Command::Once(Box::new(Once { name, command })))
    }

    fn put(&mut self, key: &str) -> u64 {
        let put = Put { returning: Returning::Version, ..Put::new(key.as_bytes(), b"v") };
        match self.apply(&Command::Put(put)) {
            Reply::Version(version) => version,
            other => panic!("{other:?}"),
        }
    }

    fn delete(&mut self, key: &str) {
        let keys = vec![key.as_bytes()];
        assert_eq!(self.apply(&Command::Delete { keys }), Reply::Integer(1));
    }
}

const INCREMENT: Command<'static> = Command::Increment { key: b"n", by: 1 };

/// Appends one byte to a key's value.
const fn append(key: &[u8]) -> Command<'_> {
    Command::Append { key, value: b"x", returning: kv_core::AppendReturning::NewLength }
}

#[test]
fn a_repeated_request_gets_its_first_answer() {
    let mut world = World::default();
    assert_eq!(world.once("token", 0, INCREMENT), Reply::Integer(1));
    assert_eq!(world.once("token", 0, INCREMENT), Reply::Integer(1));
    assert_eq!(world.once("other", 0, INCREMENT), Reply::Integer(2));
    // Rejections are saved too.
    let set = Command::Put(Put { condition: Condition::IfAbsent, ..Put::new(b"n", b"5") });
    assert_eq!(world.once("set", 0, set.clone()), Reply::Nil);
    world.delete("n");
    assert_eq!(world.once("set", 0, set), Reply::Nil);
    // Saved replies are not visible as keys.
    assert_eq!(world.apply(&Command::Count), Reply::Integer(0));
    assert_eq!(world.table.answers().0, 3);
    // They expire by the replicated clock.
    world.now_ms = 1_000;
    assert_eq!(world.once("token", 0, INCREMENT), Reply::Integer(1));
    assert_eq!(world.table.answers().0, 1);
}

#[test]
fn a_session_keeps_one_answer_and_refuses_what_is_behind_it() {
    let mut world = World::default();
    assert_eq!(world.once("s", 1, append(b"a")), Reply::Integer(1));
    assert_eq!(world.once("s", 1, append(b"a")), Reply::Integer(1));
    let previous = Some(hash_slot(b"a"));
    assert_eq!(world.once_after("s", 2, previous, append(b"b")), Reply::Integer(1));
    assert_eq!(world.table.answers().0, 1, "the one before is gone");
    assert_eq!(world.once_after("s", 3, Some(hash_slot(b"b")), append(b"b")), Reply::Integer(2));
    assert_eq!(world.once("s", 2, append(b"b")), Reply::Error(ReplyError::Outdated { latest: 3 }));
    let (count, bytes) = world.table.answers();
    assert!(count == 1 && bytes < 60, "an idle session takes {bytes} bytes");
    // A read saves no reply.
    assert_eq!(
        world.once("reader", 1, Command::Get { key: b"b" }),
        Reply::Value(Some(Bytes::from_static(b"xx")))
    );
    assert_eq!(world.table.answers().0, 1);
}

#[test]
fn a_request_drops_only_answers_to_earlier_ones() {
    let mut world = World::default();
    let previous = Some(hash_slot(b"a"));
    assert_eq!(world.once("s", 5, append(b"a")), Reply::Integer(1));
    // A late request, and a different request with the same sequence number.
    for (sequence, length) in [(3, 1), (5, 2)] {
        let reply = world.once_after("s", sequence, previous, append(b"b"));
        assert_eq!(reply, Reply::Integer(length));
        assert_eq!(world.table.answers().0, 2);
    }
    assert_eq!(world.once("s", 5, append(b"a")), Reply::Integer(1));
}

#[test]
fn earlier_rules_refuse_a_request_while_too_much_is_kept() {
    let mut world = World { table: full_of_answers(10_000), ..World::default() };
    let refused = Reply::Error(ReplyError::TooManyAnswers);
    let name = RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 1 };
    let once = Command::Once(Box::new(Once { name, command: INCREMENT }));
    assert_eq!(world.apply_by(Rules::Versions, &once), refused);
    world.now_ms = 10_000;
    assert_eq!(world.apply_by(Rules::Versions, &once), Reply::Integer(1));
}

#[test]
fn a_long_reply_of_a_pop_is_saved_until_its_session_releases_it() {
    let push = format!("rpush q {} last", "v".repeat(2 * ANSWER_KEPT_BYTES_MAX));
    let in_session = |sequence, command| {
        let name = RequestName { bytes: b"pops", sequence, previous: None, keep_ms: 1_000 };
        Command::Once(Box::new(Once { name, command }))
    };
    let (key, condition) = (&b"q"[..], Condition::IfVersion(u64::MAX));
    let pop = in_session(1, call("lpop q"));
    let release = in_session(2, Command::DeleteIf { key, condition });
    for (rules, is_kept) in [(Rules::BoundedExpiry, false), (Rules::BoundedGrowth, true)] {
        let mut world = World::default();
        world.apply(&call(&push));
        let popped = world.apply_by(rules, &pop);
        assert_eq!(world.apply_by(rules, &pop) == popped, is_kept);
        // A full group admits the release, and no other request of the session.
        world.table.0.append(&mut full_of_answers(10_000).0);
        let refused = Reply::Error(ReplyError::TooManyAnswers);
        assert_eq!(world.apply_by(rules, &in_session(2, call("lpop q"))), refused);
        assert_eq!(world.apply_by(rules, &release) != refused, is_kept);
        assert!(world.table.answers().1 < ANSWERS_BYTES_MAX + 1_000);
        let outdated = Reply::Error(ReplyError::Outdated { latest: 2 });
        assert_eq!(world.apply_by(rules, &pop) == outdated, is_kept);
        assert!(world.table.0.contains_key(key));
    }
}

#[test]
fn the_key_of_an_answer_holds_no_string() {
    let mut world = World::default();
    world.once("token", 0, INCREMENT);
    let key = &answer_key(hash_slot(b"n"), b"token");
    let exchange = Put { returning: Returning::Old, ..Put::new(key, b"v") };
    for command in [Command::Get { key }, Command::Put(exchange)] {
        let refused = Reply::Error(ReplyError::WrongType);
        assert_eq!(world.apply(&command), refused, "{command:?}");
    }
}

/// A backup could not restore a saved reply with another key, a version or no deadline.
#[test]
fn a_saved_reply_cannot_be_moved_or_given_another_deadline() {
    let mut world = World::default();
    let first = world.once("token", 0, INCREMENT);
    let key = &answer_key(hash_slot(b"n"), b"token");
    let expire = Command::Expire {
        key,
        deadline: Deadline::After(5_000),
        condition: ExpireCondition::Always,
    };
    assert_eq!(world.apply(&expire), Reply::Integer(0));
    assert_eq!(world.apply(&Command::Persist { key }), Reply::Integer(0));
    let rename = Command::Rename { source: key, target: b"other", only_if_absent: false };
    assert_eq!(world.apply(&rename), Reply::Error(ReplyError::NoSuchKey));
    assert_eq!(world.once("token", 0, INCREMENT), first);
}

#[test]
fn a_transaction_and_a_long_answer_are_remembered() {
    let mut world = World::default();
    let transaction = || {
        Command::Transaction(Box::new(Transaction {
            then: vec![INCREMENT, INCREMENT],
            ..Transaction::default()
        }))
    };
    let first = world.once("t", 0, transaction());
    assert_eq!(world.once("t", 0, transaction()), first);
    assert_eq!(world.apply(&INCREMENT), Reply::Integer(3));

    let long = vec![b'v'; ANSWER_KEPT_BYTES_MAX + 1];
    world.apply(&Command::Put(Put::new(b"long", &long)));
    let take = || Command::GetDelete { key: b"long" };
    let taken = world.once("take", 0, take());
    assert_eq!(taken.payload_bytes(), long.len());
    assert_eq!(world.once("take", 0, take()), Reply::Error(ReplyError::AnswerNotKept));
}

#[test]
fn a_recreated_key_never_reuses_a_version() {
    let mut world = World::default();
    assert_eq!([world.put("a"), world.put("a"), world.put("b")], [1, 2, 1]);
    world.delete("a");
    assert_eq!(world.put("a"), 3);
    // The same after an expiry and after a clear.
    let expire = Command::Expire {
        key: b"a",
        deadline: Deadline::After(10),
        condition: ExpireCondition::Always,
    };
    assert_eq!(world.apply(&expire), Reply::Integer(1));
    world.now_ms = 10;
    assert_eq!(world.put("a"), 5);
    world.apply(&Command::Clear);
    assert_eq!([world.put("a"), world.put("b"), world.put("c")], [6, 6, 6]);
    // The version floors are part of the state.
    world.delete("b");
    let mut state = BytesMut::new();
    world.machine.encode(&mut state);
    let restored = StateMachine::decode(&state).unwrap();
    assert_eq!(restored, world.machine);
    for end in 0..state.len() {
        assert!(StateMachine::decode(&state[..end]).is_err());
    }
    world.machine = restored;
    assert_eq!(world.put("b"), 7);
}

#[test]
fn entries_of_the_first_release_are_applied_as_they_were() {
    let mut world = World::default();
    let put = Command::Put(Put { returning: Returning::Version, ..Put::new(b"k", b"v") });
    let delete = Command::Delete { keys: vec![b"k"] };
    for _ in 0..2 {
        assert_eq!(world.apply_by(Rules::First, &put), Reply::Version(1));
        assert_eq!(world.apply_by(Rules::First, &put), Reply::Version(2));
        world.apply_by(Rules::First, &delete);
    }
    world.apply_by(Rules::First, &put);
    // From this release's first entry on, a recreated key continues its versions.
    assert_eq!(world.apply(&delete), Reply::Integer(1));
    assert_eq!(world.apply(&put), Reply::Version(2));

    // The same after a clear.
    let mut world = World::default();
    for version in 1..=3 {
        assert_eq!(world.apply_by(Rules::First, &put), Reply::Version(version));
    }
    world.apply(&Command::Clear);
    assert_eq!(world.apply(&put), Reply::Version(4));
}

#[test]
fn from_level_12_on_a_flush_of_the_only_database_keeps_the_saved_replies() {
    // Few replies are written back after a clear. With many, the keys are removed one by one.
    for (rules, requests, is_kept) in [
        (Rules::RecentRemovals, 1, false),
        (Rules::Level12, 1, true),
        (Rules::Level12, 17_000, true),
    ] {
        let mut replica = Replica::default();
        let tokens: Vec<_> = (0..requests).map(|it: u32| it.to_le_bytes()).collect();
        let request = |bytes| {
            let name = RequestName { bytes, sequence: 0, previous: None, keep_ms: 600_000 };
            let command = Command::Increment { key: b"counter", by: 1 };
            Command::Once(Box::new(Once { name, command }))
        };
        let mut entry = BytesMut::new();
        PayloadHeader { rules, stamp: Stamp { now_ms: 0, calendar_ahead_ms: None } }
            .encode(&mut entry);
        tokens.iter().for_each(|token| request(token).encode(&mut entry));
        replica.0.apply_entry(&mut replica.1, &entry, None).unwrap();
        let mut apply = |command: &Command<'_>| replica.apply_by(rules, 0, command, true);
        assert_eq!(apply(&Command::Database(DatabaseCommand::Flush(0))), Some(Reply::Ok));
        assert_eq!(apply(&request(&tokens[0])), Some(Reply::Integer(1)));
        assert_eq!(apply(&Command::Count), Some(Reply::Integer((!is_kept).into())), "{rules:?}");
    }
}
