//! The encoding of commands and replies.

use bytes::{Bytes, BytesMut};
use kv_core::limits::{BATCH_COMMANDS_MAX, COMMAND_KEYS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::restore::NUMBER_MAX;
use kv_core::shards::{Decision, PartStep, ShiftStep, StagedStep};
use kv_core::{
    AppendReturning, Batch, Claimant, ClusterTime, Command, Compare, Condition, Deadline,
    DecodeError, ExpireCondition, Expiry, Fence, Fenced, Kind, ListItem, ListPage, ListQuery,
    LockCommand, Match, Meta, Once, Operand, Part, Put, Relation, Reply, ReplyError, RequestName,
    Restore, RestoreStep, Returning, Seen, ShardRead, Shift, SlotSet, StateMachine, StringCommand,
    SystemChange, Transaction, TransactionReply, decode_replies, encode_put, encode_replies,
};
use stdx::Prng;

use crate::table::MapTable;

/// One of every client command, with every option.
fn commands() -> Vec<Command<'static>> {
    let (key, value) = (&b"key"[..], &b"value"[..]);
    let mut all = vec![
        Command::Get { key },
        Command::Put(Put::new(key, value)),
        Command::Put(Put::new(b"", b"")),
        Command::SetRange { key, offset: u64::MAX, value },
        Command::Delete { keys: vec![key, b"", value] },
        Command::DeleteIf { key, condition: Condition::IfVersion(300) },
        Command::Increment { key, by: i64::MIN },
        Command::IncrementFloat { key, by: b"1.5" },
        Command::GetDelete { key },
        Command::GetExpire { key, expiry: Expiry::Set(Deadline::After(-1)) },
        Command::Persist { key },
        Command::MultiPut { pairs: vec![(key, value), (value, key)], only_if_none_exists: true },
        Command::MultiPut { pairs: vec![], only_if_none_exists: false },
        Command::Rename { source: key, target: value, only_if_absent: true },
        Command::Clear,
        Command::Tick,
        Command::System(Box::new(SystemChange {
            expected: vec![(key, 300), (value, 0)],
            writes: vec![(key, Some(value)), (value, None)],
        })),
        once(Some(16_383)),
        Command::Transaction(Box::default()),
        Command::Transaction(Box::new(transaction(key, value))),
    ];
    all.extend(reads(key, value));
    all.extend(puts(key, value));
    all.extend(appends(key, value));
    all.extend(expiries(key).chain(locks(key)));
    all
}

fn reads(key: &'static [u8], value: &'static [u8]) -> Vec<Command<'static>> {
    vec![
        Command::Look { key, with_value: true },
        Command::List(ListQuery::new(key, Some(value), 1_000)),
        Command::List(ListQuery { keys_only: true, ..ListQuery::default() }),
        Command::String(StringCommand::Length { key }),
        Command::String(StringCommand::Range { key, start: -3, end: i64::MAX }),
        Command::String(StringCommand::Digest { key }),
        Command::String(StringCommand::Encoding { key }),
        Command::Count,
        Command::Keys { pattern: b"k*" },
        Command::Read(Box::new(ShardRead {
            holder: b"id",
            slots: "0-5".parse().unwrap(),
            reads: vec![Command::Get { key: b"key" }, Command::Count],
            validates: Some(300),
        })),
        Command::Scan { cursor: 300, count: 10, pattern: b"k*" },
    ]
}

fn once(previous: Option<u16>) -> Command<'static> {
    let name = RequestName { bytes: b"token", sequence: 300, previous, keep_ms: 600_000 };
    let command = Command::Count;
    Command::Once(Box::new(Once { name, command }))
}

/// Internal commands: every step of a slot migration, a two-phase commit and a restore.
fn steps() -> Vec<Command<'static>> {
    let slots: SlotSet = "0-5,16383".parse().unwrap();
    let versions = vec![(16_383, NUMBER_MAX), (0, 300)];
    let shifts = [
        ShiftStep::Found,
        ShiftStep::Open { slots: slots.clone() },
        ShiftStep::Records { round: 300, now_ms: 300, records: b"", gone: vec![b"key", b""] },
        ShiftStep::Seal { versions },
        ShiftStep::Take,
        ShiftStep::Freeze { slots },
        ShiftStep::Thaw,
        ShiftStep::Drop { count_max: 300 },
    ];
    let held = Transaction {
        compares: vec![Compare::exists(b"key")],
        then: vec![Command::Tick, Command::Persist { key: b"key" }],
        otherwise: vec![],
    };
    let mut parts = vec![
        PartStep::Hold { decider: 16_383, part: Box::new(held) },
        PartStep::Prepare {
            decider: 300,
            slots: "0-5".parse().unwrap(),
            request: b"token",
            part: Box::default(),
        },
        PartStep::Forget { slot: 300 },
        PartStep::Settle { for_ms: 300 },
        PartStep::Stand { for_ms: 300 },
        PartStep::Resume,
    ];
    for decision in [Decision::Forget, Decision::Then, Decision::Otherwise] {
        let slot = 300;
        parts.push(PartStep::Decide { slot, decision });
        parts.push(PartStep::Finish { slot, decision, keep_ms: 300 });
    }
    let restores = [
        RestoreStep::Begin { state: b"\x01\x05\0\0\0\0\0\0\0\0\0" },
        RestoreStep::Records { records: b"" },
        RestoreStep::End { count: 300 },
        RestoreStep::Abandon,
        RestoreStep::Join { state: b"\x01\x05\0\0\0\0\0\0\0\0\0" },
        RestoreStep::Seal,
    ];
    let shifts = shifts.map(|step| Command::Shift(Box::new(Shift { id: 300, step })));
    let parts = parts.into_iter().map(part);
    let restores = restores.map(|step| Command::Restore(Restore { id: 300, step }));
    shifts.into_iter().chain(parts).chain(restores).collect()
}

fn part(step: PartStep<'_>) -> Command<'_> {
    Command::Part(Box::new(Part { id: b"name", step }))
}

fn locks(name: &[u8]) -> impl Iterator<Item = Command<'_>> {
    let (fence, ttl_ms) = (Fence { name, token: 300 }, 10_000);
    let claimants = [Claimant::Token(300), Claimant::Owner(b"me")];
    let releases = claimants.map(|who| LockCommand::Release { name, who });
    let acquire = LockCommand::Acquire { name, owner: b"me", ttl_ms, wait_ms: 0 };
    let others = [acquire, LockCommand::Renew { fence, ttl_ms }];
    let fenced = |command| Command::Fenced(Box::new(Fenced { fence, command }));
    let commands = others.into_iter().chain(releases).map(Command::Lock);
    commands.chain([
        fenced(Command::Persist { key: name }),
        fenced(Command::Transaction(Box::default())),
    ])
}

fn appends<'a>(key: &'a [u8], value: &'a [u8]) -> impl Iterator<Item = Command<'a>> {
    let kinds = [AppendReturning::NewLength, AppendReturning::OldLength, AppendReturning::OldValue];
    kinds.into_iter().map(move |returning| Command::Append { key, value, returning })
}

fn expiries(key: &[u8]) -> impl Iterator<Item = Command<'_>> {
    let conditions = [
        ExpireCondition::Always,
        ExpireCondition::IfNone,
        ExpireCondition::IfSome,
        ExpireCondition::IfLater,
        ExpireCondition::IfSooner,
        ExpireCondition::IfSomeAndSooner,
    ];
    conditions.into_iter().map(move |condition| Command::Expire {
        key,
        deadline: Deadline::At(-3),
        condition,
    })
}

/// Every relation and operand, and a command in each list.
fn transaction<'a>(key: &'a [u8], value: &'a [u8]) -> Transaction<'a> {
    let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
    let operands = [Operand::Version(u64::MAX), Operand::Value(value), Operand::Missing(300)];
    let compares = relations
        .into_iter()
        .flat_map(|relation| operands.map(|with| Compare { key, relation, with }));
    Transaction {
        compares: compares.collect(),
        then: vec![Command::Put(Put::new(key, value)), Command::Count],
        otherwise: vec![Command::Get { key }],
    }
}

/// Puts with every combination of options.
fn puts<'a>(key: &'a [u8], value: &'a [u8]) -> Vec<Command<'a>> {
    let mut all = Vec::new();
    let expiries = [
        Expiry::Keep,
        Expiry::Clear,
        Expiry::Set(Deadline::At(i64::MAX)),
        Expiry::Set(Deadline::After(5)),
    ];
    let conditions = [
        Condition::Always,
        Condition::IfAbsent,
        Condition::IfPresent,
        Condition::IfVersion(u64::MAX),
        Condition::IfValue(value),
        Condition::IfMatches(Match::Equal(value)),
        Condition::IfMatches(Match::Different(value)),
        Condition::IfMatches(Match::Digest(u64::MAX)),
        Condition::IfMatches(Match::OtherDigest(300)),
    ];
    for expiry in expiries {
        for condition in conditions {
            for returning in [Returning::Status, Returning::Old, Returning::Version] {
                all.push(Command::Put(Put { key, value, expiry, condition, returning }));
            }
        }
    }
    all
}

fn replies() -> Vec<Reply> {
    let mut all = vec![
        Reply::Ok,
        Reply::Nil,
        Reply::Integer(-5),
        Reply::Value(None),
        Reply::Value(Some(Bytes::new())),
        Reply::Value(Some(Bytes::from_static(b"value"))),
        Reply::Float(Bytes::from_static(b"1.5")),
        Reply::Version(u64::MAX),
        Reply::Seen(Box::new(Seen { time: ClusterTime::new(5, -5), record: None })),
        Reply::Listing(Box::default()),
    ];
    let meta = Meta { kind: Kind::String, version: 300, expires_ms: u64::MAX };
    let value = Bytes::from_static(b"value");
    let seen = Reply::Seen(Box::new(Seen {
        time: ClusterTime::new(u64::MAX, i64::MIN),
        record: Some((meta, value.clone())),
    }));
    let listing = Reply::Listing(Box::new(ListPage {
        items: vec![ListItem { key: Bytes::from_static(b"key"), meta, value }],
        more: true,
        time: ClusterTime::new(3, 4),
    }));
    all.push(Reply::Transaction(Box::new(TransactionReply {
        succeeded: true,
        replies: vec![Reply::Ok, seen.clone(), listing.clone()],
    })));
    all.extend([seen, listing]);
    let errors = [
        ReplyError::NotAnInteger,
        ReplyError::NotAFloat,
        ReplyError::Overflow,
        ReplyError::NotFinite,
        ReplyError::WrongType,
        ReplyError::VersionMismatch { current: 7 },
        ReplyError::ValueMismatch { current: 300 },
        ReplyError::TooLarge,
        ReplyError::NoSuchKey,
        ReplyError::InvalidExpireTime,
        ReplyError::AnswerTooLarge,
        ReplyError::Outdated { latest: 300 },
        ReplyError::TokenReused,
        ReplyError::TooManyAnswers,
        ReplyError::AnswerNotKept,
        ReplyError::Fenced { current: 300 },
        ReplyError::UnknownToken,
        ReplyError::TooManyLocks,
        ReplyError::Elsewhere,
        ReplyError::Held,
        ReplyError::NotReached,
        ReplyError::Undecided,
        ReplyError::AcrossGroups,
        ReplyError::Restoring,
        ReplyError::DiskFull,
    ];
    all.extend(errors.map(Reply::Error));
    all
}

fn parallel_commit_steps() -> [Command<'static>; 2] {
    let commit = PartStep::Commit { slot: 300, decision: Decision::Otherwise, keep_ms: 300 };
    let name = RequestName { bytes: b"session", sequence: 300, previous: Some(7), keep_ms: 300 };
    let answers = [Reply::Ok, Reply::Integer(300)].map(|it| &*it.encoded().to_vec().leak());
    let steps = [commit, PartStep::Intend { name, answers }];
    steps.map(|step| Command::Part(Box::new(Part { id: b"id", step })))
}

fn staged_steps() -> [Command<'static>; 3] {
    let chunk = Box::new(Transaction { then: vec![Command::Count], ..Transaction::default() });
    let slots = [3, 300].into_iter().collect();
    let open = StagedStep::Open { decider: 300, slots, locks_slots: true, request: b"token" };
    let steps = [open, StagedStep::Add { number: 300, chunk }, StagedStep::Run { number: 300 }];
    steps.map(|step| part(PartStep::Staged(step)))
}

fn encode(command: &Command<'_>) -> BytesMut {
    let mut bytes = BytesMut::new();
    command.encode(&mut bytes);
    bytes
}

#[test]
fn commands_round_trip_and_no_part_of_one_is_one() {
    let steps = steps().into_iter().chain(parallel_commit_steps()).chain(staged_steps());
    for command in commands().into_iter().chain(steps) {
        let bytes = encode(&command);
        let mut rest = &bytes[..];
        assert_eq!(Command::decode(&mut rest).as_ref(), Ok(&command));
        assert!(rest.is_empty());
        for end in 0..bytes.len() {
            assert!(Command::decode(&mut &bytes[..end]).is_err(), "{command:?} cut at {end}");
        }
    }
}

#[test]
fn replies_round_trip_and_values_are_not_copied() {
    for reply in replies() {
        let mut bytes = BytesMut::new();
        reply.encode(&mut bytes);
        let bytes = bytes.freeze();
        for end in 0..bytes.len() {
            assert!(Reply::decode(&mut bytes.slice(..end)).is_err(), "{reply:?} cut at {end}");
        }
        let mut rest = bytes.clone();
        let decoded = Reply::decode(&mut rest).unwrap();
        assert_eq!(decoded, reply);
        assert!(rest.is_empty());
        if let Reply::Value(Some(value)) = decoded {
            assert!(value.is_empty() || bytes.as_ptr_range().contains(&value.as_ptr()));
        }
    }
}

/// Golden bytes: these formats are stored in logs and sent over the network.
#[test]
fn the_formats_do_not_change() {
    let mut bytes = BytesMut::new();
    encode_put(&mut bytes, b"k", b"vv");
    assert_eq!(&bytes[..], b"\x01\x01k\x02vv");
    assert_eq!(encode(&Command::Put(Put::new(b"k", b"vv"))), bytes);
    let mut batch = Batch::new();
    batch.put(b"k", b"v");
    batch.push(&Command::Increment { key: b"n", by: 1 });
    let mut wire = BytesMut::new();
    batch.encode(&mut wire);
    let expected = b"\x01\x02\0\0\0\x01\x01k\x01v\x07\x01n\x01\0\0\0\0\0\0\0";
    assert_eq!(&wire[..], expected);
    assert_eq!(Batch::decode(wire.freeze()), Ok(batch));
    let mut wire = BytesMut::new();
    encode_replies(&[Reply::Ok, Reply::Integer(1)], &mut wire);
    assert_eq!(&wire[..], b"\x01\x02\0\0\0\x01\x03\x01\0\0\0\0\0\0\0");
    assert_eq!(decode_replies(wire.freeze()), Ok(vec![Reply::Ok, Reply::Integer(1)]));
}

#[test]
fn batches_from_outside_are_checked() {
    let decode = |bytes: &'static [u8]| Batch::decode(Bytes::from_static(bytes)).unwrap_err();
    assert!(matches!(decode(b"\x01\0"), DecodeError::Truncated { .. }));
    assert!(matches!(decode(b"\x02\0\0\0\0"), DecodeError::Unknown { value: 2, .. }));
    assert!(matches!(decode(b"\x01\0\0\0\0x"), DecodeError::Trailing { count: 1 }));
    assert!(matches!(decode(b"\x01\x01\0\0\0"), DecodeError::Truncated { .. }));
    assert!(matches!(decode(b"\x01\xff\xff\xff\xff"), DecodeError::TooLong { .. }));
    assert!(matches!(decode(b"\x01\x01\0\0\0\x63"), DecodeError::Unknown { value: 0x63, .. }));
}

#[test]
fn lengths_beyond_their_limits_are_refused() {
    let long = vec![0; VALUE_BYTES_MAX + 1];
    for command in [
        Command::Put(Put::new(&long[..=KEY_BYTES_MAX], b"")),
        Command::Put(Put::new(b"", &long)),
        Command::Persist { key: &long[..=KEY_BYTES_MAX] },
    ] {
        let decoded = Command::decode(&mut &encode(&command)[..]).map(|_| ());
        assert!(matches!(decoded, Err(DecodeError::TooLong { .. })), "{decoded:?}");
    }
    let largest = Command::Put(Put::new(&long[..KEY_BYTES_MAX], &long[..VALUE_BYTES_MAX]));
    assert_eq!(Command::decode(&mut &encode(&largest)[..]), Ok(largest));
    // A count larger than the remaining input allocates nothing.
    assert_eq!(
        Command::decode(&mut &b"\x05\xff\xff\x3f"[..]),
        Err(DecodeError::Truncated { what: "keys" })
    );
}

/// Encodes and decodes a value with the given number of elements.
type Decode<'a> = &'a dyn Fn(usize) -> Result<(), DecodeError>;

/// Each element count in commands and replies is accepted at its limit and rejected one above it.
#[test]
fn counts_reach_their_limits_and_no_further() {
    let delete = |count| {
        let command = Command::Delete { keys: vec![b""; count] };
        Command::decode(&mut &encode(&command)[..]).map(drop)
    };
    let transaction = |count| {
        let command = Command::Transaction(Box::new(Transaction {
            then: vec![Command::Tick; count],
            ..Transaction::default()
        }));
        Command::decode(&mut &encode(&command)[..]).map(drop)
    };
    let reply = |count| {
        let mut bytes = BytesMut::new();
        let replies = vec![Reply::Ok; count];
        let done = TransactionReply { succeeded: true, replies };
        Reply::Transaction(Box::new(done)).encode(&mut bytes);
        Reply::decode(&mut bytes.freeze()).map(drop)
    };
    let cases: [(Decode<'_>, usize); 3] = [
        (&delete, COMMAND_KEYS_MAX),
        (&transaction, BATCH_COMMANDS_MAX),
        (&reply, BATCH_COMMANDS_MAX),
    ];
    for (decode, count_max) in cases {
        assert_eq!(decode(count_max), Ok(()));
        let refused = decode(count_max + 1);
        assert!(
            matches!(refused, Err(DecodeError::TooLong { length_max, .. }) if length_max == count_max),
            "{refused:?}"
        );
    }
}

#[test]
fn numbers_without_a_meaning_are_refused() {
    let slot = 16_384;
    let decision = Decision::Then;
    let seal = ShiftStep::Seal { versions: vec![(0, NUMBER_MAX + 1)] };
    let looks_at_all = Transaction { then: vec![Command::Count], ..Transaction::default() };
    let hold = PartStep::Hold { decider: 0, part: Box::new(looks_at_all) };
    for (command, what, value) in [
        (once(Some(slot)), "slot", 16_384),
        (part(PartStep::Decide { slot, decision }), "slot", 16_384),
        (part(hold), "command without a key in a part", 0),
        (Command::Shift(Box::new(Shift { id: 1, step: seal })), "version", NUMBER_MAX + 1),
    ] {
        let refused = Err(DecodeError::Unknown { what, value });
        assert_eq!(Command::decode(&mut &encode(&command)[..]), refused);
    }
    // An offset of 2^64.
    let long = b"\x04\0\x80\x80\x80\x80\x80\x80\x80\x80\x80\x02\0";
    let refused = Command::decode(&mut &long[..]);
    assert!(matches!(refused, Err(DecodeError::Unknown { what: "number", .. })), "{refused:?}");
}

/// Flipped, truncated and random bytes never cause a panic, and whatever decodes round-trips.
#[test]
fn damaged_bytes_never_panic() {
    let mut prng = Prng::from_seed(5);
    let all = commands();
    let mut batch = Batch::new();
    all.iter().for_each(|command| batch.push(command));
    let mut wire = BytesMut::new();
    batch.encode(&mut wire);
    for bit in 0..wire.len() * 8 {
        let mut damaged = wire.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        if let Ok(batch) = Batch::decode(damaged.freeze()) {
            apply_all(batch.bytes());
        }
    }
    for _ in 0..100_000 {
        let mut noise = vec![0; prng.index(40) + 1];
        prng.fill(&mut noise);
        noise[0] %= 25;
        if let Ok(command) = Command::decode(&mut &noise[..]) {
            let again = encode(&command);
            assert_eq!(Command::decode(&mut &again[..]), Ok(command));
            apply_all(&again);
        }
        let _ = Reply::decode(&mut Bytes::from(noise.clone()));
        let _ = decode_replies(Bytes::from(noise));
    }
}

/// Applies encoded commands, which the state machine must handle whatever they are.
fn apply_all(commands: &[u8]) {
    let mut payload = BytesMut::new();
    kv_core::begin_payload(&mut payload, 1_000);
    payload.extend_from_slice(commands);
    let mut table = MapTable::default();
    StateMachine::default().apply_entry(&mut table, &payload, Some(&mut Vec::new())).unwrap();
}
