//! Fuzz targets for commands, batches, replies and their execution.

use bytes::{Bytes, BytesMut};
use kv_core::collections::{Call, Op};
use kv_core::overlay::{OptimisticCommand, Stored};
use kv_core::{
    AppendReturning, ApplyError, Batch, Claimant, Command, Compare, Condition, DatabaseCommand,
    Deadline, ExpireCondition, Expiry, Fence, Fenced, Kind, ListQuery, LockCommand, MapTable,
    Match, Once, Put, Reply, ReplyError, RequestName, Restore, RestoreStep, Returning, ShardRead,
    StateMachine, StringCommand, Transaction, begin_payload, decode_replies, delta, encode_replies,
};

/// A forwarded batch that decodes must re-encode to the same bytes, also command by command.
pub(crate) fn run_commands(bytes: &[u8]) {
    let mut rest = bytes;
    if let Ok(command) = Command::decode(&mut rest) {
        let mut written = BytesMut::new();
        command.encode(&mut written);
        let mut again: &[u8] = &written;
        assert_eq!(Command::decode(&mut again).as_ref(), Ok(&command), "a command changed");
        assert!(again.is_empty(), "a command wrote more than it reads");
    }
    if let Ok(batch) = Batch::decode(Bytes::copy_from_slice(bytes)) {
        let mut written = BytesMut::new();
        batch.encode(&mut written);
        let again = Batch::decode(written.freeze());
        assert_eq!(again.as_ref(), Ok(&batch), "a batch does not round-trip");
        let _replies = apply(batch.bytes(), batch.len());
    }
}

/// Forwarded replies that decode must survive an encoding round trip.
pub(crate) fn run_replies(bytes: &[u8]) {
    if let Ok(replies) = decode_replies(Bytes::copy_from_slice(bytes)) {
        let mut written = BytesMut::new();
        encode_replies(&replies, &mut written);
        let again = decode_replies(written.freeze());
        assert_eq!(again.as_ref(), Ok(&replies), "replies do not round-trip");
    }
}

/// A log entry must be applied or rejected identically on every replica, without a panic.
pub(crate) fn run_apply(bytes: &[u8]) {
    let mut tables = [MapTable::default(), MapTable::default()];
    let mut outcomes = Vec::new();
    for (table, wanted) in tables.iter_mut().zip([true, false]) {
        let mut machine = StateMachine::default();
        let mut replies = Vec::new();
        let result = machine.apply_entry(table, bytes, wanted.then_some(&mut replies));
        match &result {
            Ok(()) | Err(ApplyError::Decode(_)) => outcomes.push((result.is_ok(), machine)),
            Err(ApplyError::Table(never)) => match *never {},
        }
    }
    assert_eq!(outcomes[0], outcomes[1], "omitting a reply changes the outcome");
    assert_eq!(tables[0], tables[1], "replicas differ");
}

/// Applies validated commands, and returns one reply for each.
fn apply(commands: &[u8], count: usize) -> Vec<Reply> {
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 1_000);
    payload.extend_from_slice(commands);
    let mut replies = Vec::new();
    let mut table = MapTable::default();
    let applied = StateMachine::default().apply_entry(&mut table, &payload, Some(&mut replies));
    assert!(applied.is_ok(), "a batch that was checked can't be applied: {applied:?}");
    assert_eq!(replies.len(), count, "every command has one reply");
    replies
}

fn commands() -> Vec<Command<'static>> {
    let mut commands = puts();
    commands.extend(reads());
    commands.extend(changes());
    commands.extend(removals());
    commands
}

const KEY: &[u8] = b"key";

fn puts() -> Vec<Command<'static>> {
    let put = |condition, expiry, returning| {
        Command::Put(Put { condition, expiry, returning, ..Put::new(KEY, b"12") })
    };
    let pairs: Vec<(&[u8], &[u8])> = vec![(b"a", b"1"), (b"b", b"")];
    vec![
        Command::Put(Put::new(KEY, b"value")),
        put(Condition::IfAbsent, Expiry::Keep, Returning::Old),
        put(Condition::IfVersion(1), Expiry::Set(Deadline::After(500)), Returning::Version),
        put(Condition::IfValue(b"12"), Expiry::Set(Deadline::At(9_000)), Returning::Status),
        put(Condition::IfPresent, Expiry::Clear, Returning::Status),
        put(Condition::IfMatches(Match::OtherDigest(7)), Expiry::Keep, Returning::Old),
        Command::MultiPut { pairs, only_if_none_exists: true },
    ]
}

fn reads() -> Vec<Command<'static>> {
    let key = KEY;
    vec![
        Command::Get { key },
        Command::Look { key, with_value: true },
        Command::Call(Call::new(Op::named("hset"), [key, b"field", b"value"], 0)),
        Command::Call(Call::new(Op::named("hgetall"), [key], 0)),
        Command::Database(DatabaseCommand::Swap(0, 1)),
        Command::String(StringCommand::Length { key }),
        Command::String(StringCommand::Range { key, start: -3, end: 7 }),
        Command::List(ListQuery::new(b"k", Some(key), 3)),
        Command::Count,
        Command::Read(Box::new(ShardRead {
            reads: vec![Command::Keys { pattern: b"k*" }],
            ..ShardRead::default()
        })),
    ]
}

fn changes() -> Vec<Command<'static>> {
    let (key, deadline) = (KEY, Deadline::After(10));
    let condition = ExpireCondition::IfSooner;
    vec![
        Command::Transaction(Box::new(Transaction {
            compares: vec![Compare::exists(key), Compare::version(b"a", 1)],
            then: vec![Command::Get { key }, Command::Persist { key }],
            otherwise: vec![Command::Count],
        })),
        Command::Once(Box::new(Once {
            name: RequestName { bytes: b"token", sequence: 1, previous: Some(7), keep_ms: 1_000 },
            command: Command::Increment { key, by: 1 },
        })),
        Command::Append { key, value: b"34", returning: AppendReturning::OldValue },
        Command::SetRange { key, offset: 3, value: b"x" },
        Command::Increment { key: b"count", by: -5 },
        Command::IncrementFloat { key: b"float", by: b"1.25" },
        Command::GetExpire { key, expiry: Expiry::Keep },
        Command::Expire { key, deadline, condition },
        Command::Persist { key },
        Command::Lock(LockCommand::Acquire {
            name: key,
            owner: b"me",
            ttl_ms: 10_000,
            wait_ms: 100,
        }),
        Command::Fenced(Box::new(Fenced {
            fence: Fence { name: key, token: 5_000 },
            command: Command::Increment { key, by: 1 },
        })),
        Command::Lock(LockCommand::Release { name: key, who: Claimant::Owner(b"me") }),
    ]
}

fn removals() -> Vec<Command<'static>> {
    vec![
        Command::Rename { source: b"a", target: b"c", only_if_absent: false },
        Command::DeleteIf { key: KEY, condition: Condition::IfValue(b"no") },
        Command::Delete { keys: vec![b"b", b"b", b"missing"] },
        Command::GetDelete { key: KEY },
        Command::Tick,
        Command::Clear,
        restore(RestoreStep::Begin { state: b"\x01\x05\0\0\0\0\0\0\0\0\0" }),
        restore(RestoreStep::Records { records: b"\x01\0\0\0\x05\0\0\0k\x01\x01\x07\0v" }),
        restore(RestoreStep::End { count: 1 }),
        restore(RestoreStep::Abandon),
    ]
}

const fn restore(step: RestoreStep<'static>) -> Command<'static> {
    Command::Restore(Restore { id: 1, step })
}

/// Single commands, a batch of all, and log entries.
pub(crate) fn command_samples() -> Vec<Vec<u8>> {
    let mut samples = Vec::new();
    let mut all = Batch::new();
    let mut entry = BytesMut::new();
    begin_payload(&mut entry, 5_000);
    for command in commands() {
        let mut bytes = BytesMut::new();
        command.encode(&mut bytes);
        samples.push(bytes.to_vec());
        all.push(&command);
        let mut alone = entry.clone();
        alone.extend_from_slice(&bytes);
        samples.push(alone.to_vec());
    }
    entry.extend_from_slice(all.bytes());
    samples.push(entry.to_vec());
    let mut batch = BytesMut::new();
    all.encode(&mut batch);
    samples.push(batch.to_vec());
    samples.push(edit_sample());
    samples
}

/// A log entry that stores a key and a page, and then edits both.
fn edit_sample() -> Vec<u8> {
    let (old, new) = ([1; 64], [&[1; 40][..], b"new", &[1; 24]].concat());
    let (mut changes, mut pages, mut entry) = (BytesMut::new(), BytesMut::new(), BytesMut::new());
    assert!(delta::encode(&old, &new, &mut changes), "the change is small");
    delta::put_page(&mut pages, b"", b"page", &changes);
    let record = |kind, value| {
        Some(Box::new(Stored { kind, expires_ms: 0, counted_from_ms: 0, clock: None, value }))
    };
    let key = KEY;
    let edit = OptimisticCommand::Edit { key, record: record(Kind::Hash, &changes), pages: &pages };
    let then = vec![Command::Optimistic(edit)];
    begin_payload(&mut entry, 5_000);
    for (page, kind) in [(&b""[..], Kind::Hash), (b"page", Kind::Page)] {
        let record = record(kind, &old);
        Command::Optimistic(OptimisticCommand::Store { key, page, record }).encode(&mut entry);
    }
    Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }))
        .encode(&mut entry);
    entry.to_vec()
}

/// The replies to all sample commands, and one of every kind.
pub(crate) fn reply_samples() -> Vec<Vec<u8>> {
    let mut all = Batch::new();
    commands().iter().for_each(|command| all.push(command));
    let kinds = vec![
        Reply::Ok,
        Reply::Nil,
        Reply::Integer(-1),
        Reply::Value(None),
        Reply::Value(Some(Bytes::from_static(b"value"))),
        Reply::Float(Bytes::from_static(b"1.5")),
        Reply::Version(u64::MAX),
        Reply::Error(ReplyError::NotAnInteger),
        Reply::Error(ReplyError::VersionMismatch { current: 3 }),
    ];
    let encoded = |replies: &[Reply]| {
        let mut bytes = BytesMut::new();
        encode_replies(replies, &mut bytes);
        bytes.to_vec()
    };
    vec![encoded(&apply(all.bytes(), all.len())), encoded(&kinds)]
}
