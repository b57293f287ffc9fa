//! Transactions within one group.

use bytes::{Bytes, BytesMut};
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::limits::{ANSWER_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{
    Batch, Command, Compare, DatabaseCommand, DecodeError, ListQuery, Once, Operand, Put, Relation,
    Reply, ReplyError, RequestName, Stamp, StateMachine, Transaction, TransactionReply,
};

use crate::table::MapTable;

/// Applies commands as one entry at second 1.
fn apply(table: &mut MapTable, commands: &[Command<'_>]) -> Vec<Reply> {
    apply_by(Rules::NEWEST, table, commands)
}

fn apply_by(rules: Rules, table: &mut MapTable, commands: &[Command<'_>]) -> Vec<Reply> {
    let mut batch = Batch::new();
    commands.iter().for_each(|command| batch.push(command));
    let mut payload = BytesMut::new();
    let stamp = Stamp { now_ms: 1_000, calendar_ahead_ms: None };
    PayloadHeader { rules, stamp }.encode(&mut payload);
    payload.extend_from_slice(batch.bytes());
    let mut replies = Vec::new();
    let mut machine = StateMachine::default();
    machine.apply_entry(table, &payload, Some(&mut replies)).unwrap();
    replies
}

fn transact(table: &mut MapTable, transaction: Transaction<'_>) -> TransactionReply {
    let replies = apply(table, &[Command::Transaction(Box::new(transaction))]);
    match replies.into_iter().next() {
        Some(Reply::Transaction(done)) => *done,
        other => panic!("{other:?}"),
    }
}

fn put<'a>(key: &'a [u8], value: &'a [u8]) -> Command<'a> {
    Command::Put(Put::new(key, value))
}

fn value(text: &'static str) -> Reply {
    Reply::Value(Some(Bytes::from_static(text.as_bytes())))
}

#[test]
fn one_list_runs_and_each_command_sees_those_before_it() {
    let mut table = MapTable::default();
    let transaction = || Transaction {
        compares: vec![Compare::version(b"a", 0)],
        then: vec![
            put(b"a", b"1"),
            Command::Increment { key: b"a", by: 2 },
            Command::Get { key: b"a" },
        ],
        otherwise: vec![Command::Delete { keys: vec![b"a"] }, Command::Count],
    };
    let first = transact(&mut table, transaction());
    assert!(first.succeeded);
    assert_eq!(first.replies, [Reply::Ok, Reply::Integer(3), value("3")]);
    let second = transact(&mut table, transaction());
    assert!(!second.succeeded);
    assert_eq!(second.replies, [Reply::Integer(1), Reply::Integer(0)]);
}

#[test]
fn compares_follow_their_relation_and_a_missing_key_has_version_0_and_no_value() {
    let mut table = MapTable::default();
    apply(&mut table, &[put(b"k", b"bb"), put(b"k", b"bb")]);
    let mut holds = |key: &[u8], relation, with| {
        let compare = Compare { key, relation, with };
        let compares = vec![compare];
        transact(&mut table, Transaction { compares, ..Transaction::default() }).succeeded
    };
    let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
    let cases: [(&[u8], Operand<'_>, [bool; 4]); 8] = [
        (b"k", Operand::Version(2), [true, false, false, false]),
        (b"k", Operand::Version(3), [false, true, true, false]),
        (b"k", Operand::Version(1), [false, true, false, true]),
        (b"k", Operand::Value(b"bb"), [true, false, false, false]),
        (b"k", Operand::Value(b"bba"), [false, true, true, false]),
        (b"k", Operand::Value(b"b"), [false, true, false, true]),
        (b"none", Operand::Version(0), [true, false, false, false]),
        (b"none", Operand::Value(b""), [false, false, false, false]),
    ];
    for (key, with, expected) in cases {
        let found = relations.map(|relation| holds(key, relation, with));
        assert_eq!(found, expected, "{key:?} {with:?}");
    }
}

#[test]
fn a_failed_command_leaves_its_neighbours_alone() {
    let mut table = MapTable::default();
    let done = transact(
        &mut table,
        Transaction {
            then: vec![
                put(b"a", b"text"),
                Command::Increment { key: b"a", by: 1 },
                put(b"b", b"2"),
            ],
            ..Transaction::default()
        },
    );
    let refused = Reply::Error(ReplyError::NotAnInteger);
    assert_eq!(done.replies, [Reply::Ok, refused, Reply::Ok]);
    assert_eq!(table.0.len(), 2);
}

#[test]
fn answers_stay_within_the_limit_of_earlier_rules() {
    let mut table = MapTable::default();
    let long = vec![b'v'; VALUE_BYTES_MAX];
    apply(&mut table, &[put(b"long", &long), put(b"short", b"1")]);
    let fitting = ANSWER_BYTES_MAX / VALUE_BYTES_MAX;
    let mut then = vec![Command::Get { key: b"long" }; fitting + 1];
    then.extend([Command::Get { key: b"short" }, put(b"after", b"1")]);
    let transaction =
        Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }));
    let Reply::Transaction(done) = apply_by(Rules::Versions, &mut table, &[transaction]).remove(0)
    else {
        panic!("it is no transaction's reply");
    };
    let too_large = Reply::Error(ReplyError::AnswerTooLarge);
    let (values, rest) = done.replies.split_at(fitting);
    assert!(values.iter().all(|reply| reply.payload_bytes() == long.len()));
    assert_eq!(rest, [too_large.clone(), too_large, Reply::Ok]);
}

#[test]
fn looks_and_listings_tell_what_is_there() {
    let mut table = MapTable::default();
    let keys: [&[u8]; 4] = [b"a:2", b"a:1", b"b:1", b"a:3"];
    apply(&mut table, &keys.map(|key| put(key, key)));
    let replies = apply(
        &mut table,
        &[
            Command::Look { key: b"a:1", with_value: false },
            Command::Look { key: b"none", with_value: true },
            Command::List(ListQuery::new(b"a:", Some(b"a:1"), 1)),
            Command::Count,
        ],
    );
    let [Reply::Seen(there), Reply::Seen(absent), Reply::Listing(page), Reply::Integer(4)] =
        &replies[..]
    else {
        panic!("{replies:?}");
    };
    let (meta, value) = there.record.as_ref().unwrap();
    assert_eq!((there.time.now_ms(), meta.version, value.len()), (1_000, 1, 0));
    assert_eq!(absent.record, None);
    assert!(page.more);
    assert_eq!(page.items.len(), 1);
    assert_eq!(page.items[0].value, "a:2");
    assert_eq!(replies[2].payload_bytes(), 6, "its key and its value");
}

#[test]
fn a_transaction_put_together_from_batches_is_the_same_and_none_holds_another() {
    let transaction = Transaction {
        compares: vec![Compare::exists(b"k")],
        then: vec![put(b"a", b"1"), Command::Tick],
        otherwise: vec![Command::Clear],
    };
    let (mut then, mut otherwise) = (Batch::new(), Batch::new());
    transaction.then.iter().for_each(|it| then.push(it));
    transaction.otherwise.iter().for_each(|it| otherwise.push(it));
    let (mut whole, mut parts) = (Batch::new(), Batch::new());
    parts.push_transaction(&transaction.compares, &then, &otherwise);
    whole.push(&Command::Transaction(Box::new(transaction)));
    assert_eq!(whole, parts);

    let mut nested = Batch::new();
    nested.push_transaction(&[], &whole, &Batch::new());
    let refused = Command::decode(&mut nested.bytes());
    assert!(matches!(refused, Err(DecodeError::Unknown { .. })));
}

#[test]
fn a_listing_that_exceeds_the_reply_ends_a_swap_on_every_replica() {
    let (mut entry, value) = (BytesMut::new(), vec![0; 1 << 20]);
    let stamp = Stamp { now_ms: 1_000, calendar_ahead_ms: None };
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
    // Too many keys to swap at once.
    for number in 0..1_100 {
        Command::Put(Put::new(format!("key {number}").as_bytes(), b"")).encode(&mut entry);
    }
    Command::Database(DatabaseCommand::Swap(0, 1)).encode(&mut entry);
    let mut then = vec![Command::Put(Put::new(b"large", &value))];
    then.extend((0..=ANSWER_BYTES_MAX / value.len()).map(|_| Command::Get { key: b"large" }));
    then.push(Command::List(ListQuery::new(b"", None, 1)));
    let transaction = Transaction { then, ..Transaction::default() };
    // With a token the follower builds the reply too, but only up to the limit.
    let name = RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 1_000 };
    let command = Command::Transaction(Box::new(transaction));
    Command::Once(Box::new(Once { name, command })).encode(&mut entry);
    let (mut leader, mut follower) = (StateMachine::default(), StateMachine::default());
    leader.apply_entry(&mut MapTable::default(), &entry, Some(&mut Vec::new())).unwrap();
    follower.apply_entry(&mut MapTable::default(), &entry, None).unwrap();
    assert_eq!(leader.remap(), None);
    assert_eq!(leader, follower);
}
