//! Every collection command with arbitrary arguments. A panic here would stop every replica.

use std::collections::BTreeSet;

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::collections::{Call, Op, Token, is_reserved, tokens};
use kv_core::opcode::{Effect, Found};
use kv_core::overlay::{OptimisticCommand, Overlay, Source};
use kv_core::shards::{Shift, ShiftStep};
use kv_core::view::{self, View};
use kv_core::{
    Batch, Command, ListPage, ListQuery, MapTable, Meta, Reply, ReplyError, ShardRead, SlotSet,
    Stamp, StateMachine, begin_payload, hash_slot,
};
use stdx::Prng;

const KEYS: &str = "h l s z x b absent";

const NUMBERS: &str = "0 1 1 1 2 2 3 -1 -2 70 500 1.5 inf -inf nan 4294967296 \
    9223372036854775807 -9223372036854775808 1e308";

const WORDS: &str = "m1 m2 m77 g c * - + $ > ( (1 [m 0-0 1-1 5-* i8 u63 #1 ~ = km NX XX GT LT CH \
    INCR LEFT RIGHT MIN MAX COUNT LIMIT MATCH REV BYSCORE BYLEX WITHSCORES WITHVALUES WEIGHTS \
    AGGREGATE BEFORE RANK MAXLEN MINID FIELDS EX PXAT KEEPTTL STORE BY GET ALPHA REPLACE STREAMS \
    GROUP BIT AND NOT SET INCRBY MKSTREAM IDLE FORCE FULL FROMLONLAT FROMMEMBER BYRADIUS ANY \
    BYPOLYGON NOSCORES CLAIM";

#[derive(Default, PartialEq)]
pub(crate) struct Replica(pub(crate) StateMachine, pub(crate) MapTable);

impl Replica {
    pub(crate) fn apply(&mut self, command: &Command<'_>, wanted: bool) -> Option<Reply> {
        self.apply_by(Rules::NEWEST, 1, command, wanted)
    }

    /// Applies an entry some time after the last one.
    pub(crate) fn apply_by(
        &mut self,
        rules: Rules,
        after_ms: u64,
        command: &Command<'_>,
        wanted: bool,
    ) -> Option<Reply> {
        let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
        let stamp = Stamp { now_ms: self.0.now_ms() + after_ms, calendar_ahead_ms: None };
        PayloadHeader { rules, stamp }.encode(&mut entry);
        command.encode(&mut entry);
        let wanted = wanted.then_some(&mut replies);
        self.0.apply_entry(&mut self.1, &entry, wanted).unwrap();
        replies.pop()
    }
}

pub(crate) fn call(line: &str) -> Command<'_> {
    let mut words = line.split(' ');
    let op = Op::named(words.next().unwrap());
    Command::Call(Call::new(op, words.map(str::as_bytes), 7))
}

/// A collection of each type, with `len` elements.
pub(crate) fn filled(len: usize) -> Replica {
    let mut replica = Replica::default();
    for at in 0..len {
        let lines = format!(
            "hset h m{at} {at}|rpush l m{at}|sadd s m{at}|zadd z {at} m{at}|xadd x * f m{at}|setbit b {at} 1"
        );
        let is_known = |line: &&str| Op::all().any(|op| line.split(' ').next() == Some(op.name));
        for line in lines.split('|').filter(is_known) {
            replica.apply(&call(line), false);
        }
    }
    replica
}

pub(crate) fn random_line(prng: &mut Prng, op: &Op) -> String {
    let mut words: Vec<_> = vec![op.name];
    words.extend(op.name.split('|').nth(1));
    let extra = if op.arity < 0 { prng.index(5) } else { 0 };
    let first = words.len();
    while words.len() < op.arity.unsigned_abs() as usize + extra {
        let is_key = words.len() == first && prng.chance(3, 4);
        let pool = *prng.choose(&[KEYS, NUMBERS, NUMBERS, WORDS, WORDS]).unwrap();
        let pool: Vec<_> = if is_key { KEYS } else { pool }.split_whitespace().collect();
        words.push(prng.choose(&pool).unwrap());
    }
    words.join(" ")
}

/// Returns true if the tokens are exactly one reply.
fn is_one_reply(output: &[u8]) -> bool {
    let left = tokens(output).try_fold(1_usize, |left, token| match token {
        Token::Group(_, count) => Some(left.checked_sub(1)? + count),
        _ => left.checked_sub(1),
    });
    left == Some(0)
}

/// All fields of the hash have expired, and its alarm has not run.
fn with_an_expired_hash() -> Replica {
    let mut replica = filled(3);
    replica.apply(&call("hpexpire h 2 FIELDS 3 m0 m1 m2"), false);
    let (keys, for_ms) = (vec![&b"h"[..]], 1_000);
    let postpone = OptimisticCommand::Postpone { keys, for_ms };
    replica.apply(&Command::Optimistic(postpone), false);
    replica
}

#[test]
fn any_arguments_give_one_reply_and_equal_replicas_and_leak_nothing() {
    let mut prng = Prng::from_seed(29);
    for start in [filled(3), filled(200), with_an_expired_hash()] {
        for op in Op::all() {
            let mut leader = Replica(start.0.clone(), start.1.clone());
            let mut follower = Replica(start.0.clone(), start.1.clone());
            for _ in 0..100 {
                let line = random_line(&mut prng, op);
                if let Some(Reply::Output(output)) = leader.apply(&call(&line), true) {
                    assert!(is_one_reply(&output), "{line}");
                }
                follower.apply(&call(&line), false);
            }
            assert!(leader == follower, "{}", op.name);
            assert!(op.effect != Effect::Reads || leader.1 == start.1, "{}", op.name);
            let keys: Vec<_> = leader.1.0.keys().cloned().collect();
            let keys = keys.iter().map(|it| &it[..]).filter(|it| !is_reserved(it));
            leader.apply(&Command::Delete { keys: keys.collect() }, false);
            for _ in 0..3 {
                leader.apply(&Command::Tick, false);
            }
            assert_eq!(leader.1.0.len(), 0, "{}", op.name);
        }
    }
}

impl View for Replica {
    type Error = std::convert::Infallible;

    fn machine(&self) -> &StateMachine {
        &self.0
    }

    fn applied(&self) -> Option<u64> {
        Some(self.0.now_ms())
    }

    fn record(&self, key: &[u8], _: bool) -> Result<Option<(Meta, bytes::Bytes)>, Self::Error> {
        let record = self.1.0.get(key).filter(|(meta, _)| !self.0.hides(key, *meta));
        Ok(record.map(|(meta, value)| (*meta, value.clone().into())))
    }

    fn borrow_page(&self, key: &[u8]) -> Result<Option<Found<'_>>, Self::Error> {
        Ok(self.1.0.get(key).map(|(meta, value)| (*meta, value.into())))
    }

    fn page(&self, _: &ListQuery<'_>) -> Result<ListPage, Self::Error> {
        unreachable!("no read lists keys")
    }

    fn count_outside(&self, _: &SlotSet) -> Result<u64, Self::Error> {
        unreachable!("no read counts keys")
    }

    fn matching(&self, _: &dyn Fn(&[u8]) -> bool) -> Result<Vec<bytes::Bytes>, Self::Error> {
        unreachable!("no read lists keys")
    }
}

#[test]
fn a_cross_shard_read_covers_every_key_of_a_call() {
    let mut replica = filled(3);
    let read = Command::Read(Box::new(ShardRead {
        // The second names no valid key.
        reads: vec![call("sunion s other"), call("zunion 9 z")],
        ..ShardRead::default()
    }));
    let mut encoded = BytesMut::new();
    read.encode(&mut encoded);
    assert_eq!(Command::decode(&mut &encoded[..]).as_ref(), Ok(&read));
    let stamp = |replica: &Replica| match view::answer(replica, &read).unwrap().unwrap() {
        Reply::Transaction(done) => done.replies[1].clone(),
        refusal => refusal,
    };
    let before = stamp(&replica);
    replica.apply(&call("sadd other m"), false);
    assert_ne!(stamp(&replica), before);
    let slots = [hash_slot(b"other")].into_iter().collect();
    let step = ShiftStep::Freeze { slots };
    replica.apply(&Command::Shift(Box::new(Shift { id: 1, step })), false);
    assert_eq!(stamp(&replica), Reply::Error(ReplyError::Elsewhere));
}

/// The state that a script reads.
pub(crate) struct Applied(pub(crate) Replica);

impl Source for Applied {
    fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
        let Ok(reply) = self.0.0.execute(&mut self.0.1, command, true);
        Some(reply)
    }
}

/// One step of a client: a command, or a script of several that commits its effects.
fn random_entry(prng: &mut Prng, leader: &Replica) -> Batch {
    let ops: Vec<_> = Op::all().filter(|op| op.effect != Effect::Reads).collect();
    let lines = (0..=prng.below(4)).map(|_| {
        let (key, at) = (["h", "l", "s", "z"][prng.index(4)], prng.below(300));
        let op = ops[prng.index(ops.len())];
        match (prng.below(4), key) {
            (0, "h") => format!("hpexpire h {at} FIELDS 1 m{at}"),
            (0, _) => format!("copy {key} absent REPLACE"),
            (1, "h") => format!("hset h m{at} {at}"),
            (1, "l") => format!("rpush l m{at}"),
            (1, "s") => format!("spop s {}", at % 3),
            (1, _) => format!("zadd z {at} m{at}"),
            _ => random_line(prng, op),
        }
    });
    let (lines, mut batch): (Vec<_>, _) = (lines.collect(), Batch::new());
    if prng.chance(3, 4) {
        lines.iter().for_each(|line| batch.push(&call(line)));
        return batch;
    }
    let mut overlay = Overlay::new(leader.0.now_ms(), prng.next_u64());
    let source = &mut Applied(Replica(leader.0.clone(), leader.1.clone()));
    overlay.begin_unit();
    if lines.iter().all(|line| overlay.execute(source, &call(line)).is_ok()) {
        batch = overlay.commits(&mut BTreeSet::new()).remove(0).batch;
    }
    batch
}

#[test]
fn replicas_agree_after_every_entry_of_mixed_commands_scripts_and_expiry() {
    let start = filled(200);
    for seed in 0..10 {
        let prng = &mut Prng::from_seed(seed);
        let mut leader = Replica(start.0.clone(), start.1.clone());
        let mut follower = Replica(start.0.clone(), start.1.clone());
        for step in 0..200 {
            let mut entry = BytesMut::new();
            begin_payload(&mut entry, leader.0.now_ms() + prng.below(20));
            entry.extend_from_slice(random_entry(prng, &leader).bytes());
            (leader.0.apply_entry(&mut leader.1, &entry, Some(&mut Vec::new()))).unwrap();
            follower.0.apply_entry(&mut follower.1, &entry, None).unwrap();
            assert!(leader == follower, "seed {seed}, step {step}");
        }
    }
}

/// The bytes of a call with this command number. The number has two bytes, after the opcode.
fn numbered(number: u16, line: &str) -> BytesMut {
    let mut bytes = BytesMut::new();
    call(line).encode(&mut bytes);
    let [low, high] = [number & 0x7f | 0x80, number >> 7].map(|it| u8::try_from(it).unwrap());
    bytes[1..3].copy_from_slice(&[low, high]);
    bytes
}

#[test]
fn only_a_new_option_gets_a_new_number_and_an_earlier_log_still_refuses_it() {
    for (old, new, plain, extended) in [
        (141, 142, "hsetex h FIELDS 1 NX XX", "hsetex h XX FIELDS 1 a b"),
        (412, 413, "zscan z 0 MATCH NOSCORES", "zscan z 0 NOSCORES"),
        (
            608,
            623,
            "xreadgroup GROUP g claim STREAMS x >",
            "xreadgroup GROUP g c CLAIM 1 STREAMS x >",
        ),
        (
            804,
            810,
            "geosearch z FROMMEMBER bypolygon BYRADIUS 1 m",
            "geosearch z BYPOLYGON 3 0 0 1 0 0 1",
        ),
        (
            805,
            811,
            "geosearchstore bypolygon z FROMLONLAT 0 0 BYRADIUS 1 m",
            "geosearchstore y z BYPOLYGON 3 0 0 1 0 0 1",
        ),
    ] {
        for (number, line) in [(old, plain), (new, extended)] {
            let mut bytes = BytesMut::new();
            call(line).encode(&mut bytes);
            assert_eq!(bytes, numbered(number, line), "{line}");
        }
        for (number, is_refused) in [(old, true), (new, false)] {
            let (mut replica, bytes) = (filled(3), numbered(number, extended));
            replica.apply(&call("xgroup|create create x g 0"), false);
            let reply = replica.apply(&Command::decode(&mut &bytes[..]).unwrap(), true).unwrap();
            let is_error = matches!(&reply, Reply::Output(output)
                if matches!(tokens(output).next(), Some(Token::Error(_))));
            assert_eq!(is_error, is_refused, "{extended} as {number}: {reply:?}");
        }
    }
}
