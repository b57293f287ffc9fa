//! Slot migration and two-phase commit, as each group's state machine sees them.

use bytes::BytesMut;
use kv_core::limits::{PARTS_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::shards::{Decision, PartStep, Phase, ShiftStep};
use kv_core::{
    Command, Compare, Expiry, ListQuery, Once, Part, Put, Reply, ReplyError, RequestName, Shift,
    SlotSet, StateMachine, Transaction, hash_slot,
};

use crate::table::{MapTable, apply, record};

/// One group.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) machine: StateMachine,
    pub(crate) table: MapTable,
    pub(crate) now_ms: u64,
}

impl Group {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// A group that begins without slots.
    pub(crate) fn founded(now_ms: u64) -> Self {
        let mut group = Self { now_ms, ..Self::default() };
        assert_eq!(group.shift(0, ShiftStep::Found), Reply::Ok);
        group
    }

    pub(crate) fn run(&mut self, command: &Command<'_>) -> Reply {
        self.now_ms += 1;
        let reply = apply(&mut self.machine, &mut self.table, self.now_ms, command);
        // Every state must be encodable in a checkpoint.
        let mut state = BytesMut::new();
        self.machine.encode(&mut state);
        assert!(StateMachine::decode(&state).as_ref() == Ok(&self.machine));
        reply
    }

    pub(crate) fn shift(&mut self, id: u64, step: ShiftStep<'_>) -> Reply {
        self.run(&Command::Shift(Box::new(Shift { id, step })))
    }

    pub(crate) fn part(&mut self, step: PartStep<'_>) -> Reply {
        self.part_of("tx", step)
    }

    pub(crate) fn part_of(&mut self, id: &str, step: PartStep<'_>) -> Reply {
        let id = id.as_bytes();
        self.run(&Command::Part(Box::new(Part { id, step })))
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> Reply {
        self.run(&Command::Put(Put::new(key.as_bytes(), value.as_bytes())))
    }

    pub(crate) fn get(&mut self, key: &str) -> Reply {
        let key = key.as_bytes();
        self.run(&Command::Get { key })
    }

    /// All records of some slots, as the engine exports them.
    pub(crate) fn export(&self, slots: &SlotSet) -> Vec<u8> {
        let records = self.table.0.iter();
        let records = records.filter(|(key, _)| slots.contains(hash_slot(key)));
        let records = records.map(|(key, (meta, value))| record(key, *meta, value));
        records.collect::<Vec<_>>().concat()
    }
}

pub(crate) fn value(text: &str) -> Reply {
    Reply::Value(Some(text.as_bytes().to_vec().into()))
}

pub(crate) fn slot_of(key: &str) -> SlotSet {
    SlotSet::from_iter([hash_slot(key.as_bytes())])
}

pub(crate) const ELSEWHERE: Reply = Reply::Error(ReplyError::Elsewhere);
pub(crate) const HELD: Reply = Reply::Error(ReplyError::Held);

/// Moves the slot of a key from one group to another.
pub(crate) fn migrate_slot(from: &mut Group, to: &mut Group, id: u64, key: &str) {
    let slots = slot_of(key);
    let open = ShiftStep::Open { slots: slots.clone() };
    assert_eq!(to.shift(id, open), Reply::Ok);
    let freeze = ShiftStep::Freeze { slots: slots.clone() };
    assert_eq!(from.shift(id, freeze), Reply::Ok);
    assert_eq!(from.put(key, "late"), ELSEWHERE);
    let records = from.export(&slots);
    let bring =
        ShiftStep::Records { round: 1, now_ms: from.now_ms, records: &records, gone: Vec::new() };
    assert_eq!(to.shift(id, bring), Reply::Ok);
    assert_eq!(to.get(key), ELSEWHERE);
    let versions = from.machine.versions_of(&slots);
    assert_eq!(to.shift(id, ShiftStep::Seal { versions }), Reply::Ok);
    for _ in 0..2 {
        assert_eq!(to.shift(id, ShiftStep::Take), Reply::Ok);
        let count_max = 10;
        assert_eq!(from.shift(id, ShiftStep::Drop { count_max }), Reply::Ok);
    }
}

#[test]
fn a_slot_moves_with_all_that_is_known_of_its_keys() {
    let (mut one, mut two) = (Group::new(), Group::founded(1_000_000));
    assert_eq!(two.put("key", "nobody's"), ELSEWHERE);
    one.put("gone", "1");
    let deadline = kv_core::Deadline::After(5_000);
    one.run(&Command::Put(Put { expiry: Expiry::Set(deadline), ..Put::new(b"{key}2", b"short") }));
    assert_eq!(one.put("key", "1"), Reply::Ok);
    assert_eq!(one.put("key", "2"), Reply::Ok);
    for _ in 0..2 {
        one.put("{key}old", "x");
    }
    one.run(&Command::Delete { keys: vec![b"{key}old"] });
    let removed = one.machine.versions_of(&SlotSet::all());
    assert_eq!(removed, [(hash_slot(b"key"), 2)]);
    migrate_slot(&mut one, &mut two, 1, "key");
    assert_eq!(two.get("key"), value("2"));
    assert_eq!(one.get("key"), ELSEWHERE);
    assert_eq!(one.get("gone"), value("1"));
    assert_eq!(one.table.0.len(), 1);
    // Versions continue, and the remaining TTL is preserved.
    assert_eq!(two.table.0[&b"key"[..]].0.version, 2);
    two.put("{key}old", "anew");
    assert_eq!(two.table.0[&b"{key}old"[..]].0.version, 3);
    let left = two.table.0[&b"{key}2"[..]].0.expires_ms - two.now_ms;
    assert!((4_900..=5_000).contains(&left), "{left}");
    two.now_ms += 5_000;
    assert_eq!(two.get("{key}2"), Reply::Value(None));
    // Migrate back: a stale step of the first migration changes nothing.
    migrate_slot(&mut two, &mut one, 2, "key");
    let slots = slot_of("key");
    assert_eq!(one.shift(1, ShiftStep::Freeze { slots }), Reply::Nil);
    assert_eq!(one.get("key"), value("2"));
}

fn open(slots: &str) -> ShiftStep<'_> {
    let slots = slots.parse().unwrap();
    ShiftStep::Open { slots }
}

fn freeze(slots: &str) -> ShiftStep<'_> {
    let slots = slots.parse().unwrap();
    ShiftStep::Freeze { slots }
}

const SEAL: ShiftStep<'_> = ShiftStep::Seal { versions: Vec::new() };

#[test]
fn a_step_may_be_repeated_and_others_keep_away_from_its_slots() {
    let (mut one, mut two) = (Group::new(), Group::founded(0));
    for _ in 0..2 {
        assert_eq!(two.shift(1, open("5")), Reply::Ok);
        assert_eq!(one.shift(1, freeze("5")), Reply::Ok);
    }
    for id in [1, 2] {
        assert_eq!(two.shift(id, open("5-6")), Reply::Nil);
        assert_eq!(one.shift(id, freeze("5-6")), Reply::Nil);
    }
    for _ in 0..2 {
        assert_eq!(two.shift(1, SEAL), Reply::Ok);
    }
    assert_eq!(two.shift(1, open("5")), Reply::Nil, "all have come");
    assert_eq!(two.shift(1, ShiftStep::Take), Reply::Ok);
    assert_eq!(two.shift(1, SEAL), Reply::Nil);
    assert_eq!(two.shift(2, open("5")), Reply::Nil, "it is here");
}

#[test]
fn only_a_new_group_begins_without_slots_and_only_once() {
    let mut group = Group::new();
    group.put("key", "1");
    assert_eq!(group.shift(0, ShiftStep::Found), Reply::Nil);
    assert_eq!(group.get("key"), value("1"));
    assert_eq!(group.machine.slots(), None);

    let mut group = Group::founded(0);
    for step in [open("5"), SEAL, ShiftStep::Take] {
        assert_eq!(group.shift(1, step), Reply::Ok);
    }
    assert_eq!(group.shift(0, ShiftStep::Found), Reply::Ok);
    assert_eq!(group.machine.slots(), Some(&SlotSet::from_iter([5])));
    // Nor does it record decisions for slots that it doesn't own.
    let decide = |slot| PartStep::Decide { slot, decision: Decision::Then };
    assert_eq!(group.part(decide(5)), Reply::Integer(1));
    assert_eq!(group.part(decide(6)), ELSEWHERE);
    assert_eq!(group.part(PartStep::Forget { slot: 6 }), ELSEWHERE);
}

#[test]
fn who_looks_at_all_keys_waits_until_none_comes_or_goes() {
    let (mut one, mut two) = (Group::new(), Group::founded(0));
    // Whether writes wait, and whether any slots are unserved.
    let look = |group: &Group| {
        let commands = [Command::Count, Command::List(ListQuery::default())];
        let [count, list] = commands.map(|command| group.machine.refusal(&command));
        assert_eq!(count, list);
        let waits = count == Some(ReplyError::Elsewhere);
        (waits, group.machine.is_handing_over())
    };
    let drop_all = ShiftStep::Drop { count_max: 1 };
    for (one_does, two_does, expected) in [
        (freeze("5"), open("5"), [(true, true), (true, false)]),
        (freeze("5"), SEAL, [(true, true), (true, true)]),
        (drop_all, ShiftStep::Take, [(false, false), (false, false)]),
    ] {
        assert_eq!(one.shift(1, one_does), Reply::Ok);
        assert_eq!(two.shift(1, two_does), Reply::Ok);
        assert_eq!([look(&one), look(&two)], expected);
    }
}

#[test]
fn a_shift_that_is_given_up_leaves_no_trace() {
    let (mut one, mut two) = (Group::new(), Group::founded(0));
    one.put("key", "1");
    let slots = slot_of("key");
    let open = ShiftStep::Open { slots: slots.clone() };
    assert_eq!(two.shift(1, open.clone()), Reply::Ok);
    let records = one.export(&slots);
    let bring =
        |round| ShiftStep::Records { round, now_ms: 0, records: &records, gone: Vec::new() };
    assert_eq!(two.shift(1, bring(2)), Reply::Ok);
    assert_eq!(two.shift(1, bring(1)), Reply::Nil, "it comes too late");
    assert_eq!(one.shift(1, ShiftStep::Freeze { slots }), Reply::Ok);
    assert_eq!(one.shift(1, ShiftStep::Thaw), Reply::Ok);
    assert_eq!(one.get("key"), value("1"));
    let drop_one = ShiftStep::Drop { count_max: 1 };
    assert_eq!(two.shift(1, drop_one.clone()), Reply::Integer(1));
    assert_eq!(two.machine.shifts()[0].phase, Phase::Going);
    assert_eq!(two.shift(1, drop_one), Reply::Ok);
    assert!(two.table.0.is_empty() && two.machine.shifts().is_empty());
    assert_eq!(two.shift(1, open), Reply::Nil, "that shift is over");
}

#[test]
fn everything_that_is_cleared_is_the_groups_own() {
    let (mut one, mut two) = (Group::new(), Group::founded(0));
    one.put("key", "1");
    let slots = slot_of("key");
    let open = ShiftStep::Open { slots: slots.clone() };
    two.shift(1, open);
    let records = one.export(&slots);
    let bring = ShiftStep::Records { round: 0, now_ms: 0, records: &records, gone: Vec::new() };
    two.shift(1, bring);
    assert_eq!(two.run(&Command::Clear), Reply::Ok);
    assert_eq!(two.table.0.len(), 1, "what is migrating isn't here yet");
}

pub(crate) fn add(key: &str) -> Transaction<'_> {
    let key = key.as_bytes();
    Transaction {
        compares: vec![Compare::exists(key)],
        then: vec![Command::Increment { key, by: 1 }],
        otherwise: vec![Command::Get { key }],
    }
}

#[test]
fn no_command_of_a_chain_overtakes_a_refused_one() {
    let mut group = Group::new();
    group.part(PartStep::Hold { decider: 7, part: Box::new(add("a")) });
    let mut entry = BytesMut::new();
    kv_core::begin_payload(&mut entry, group.now_ms);
    Command::Chain { count: 3 }.encode(&mut entry);
    for key in [b"b", b"a", b"c", b"d"] {
        Command::Put(Put::new(key, b"new")).encode(&mut entry);
    }
    let (mut follower, mut table) = (group.machine.clone(), group.table.clone());
    let mut replies = Vec::new();
    group.machine.apply_entry(&mut group.table, &entry, Some(&mut replies)).unwrap();
    assert_eq!(replies, [Reply::Ok, Reply::Ok, HELD, HELD, Reply::Ok]);
    follower.apply_entry(&mut table, &entry, None).unwrap();
    assert_eq!(table, group.table);
    assert_eq!(["b", "c", "d"].map(|it| group.get(it) == value("new")), [true, false, true]);
}

#[test]
fn keys_are_held_from_the_question_to_the_end() {
    let mut group = Group::new();
    group.put("a", "1");
    let hold = |key| PartStep::Hold { decider: 7, part: Box::new(add(key)) };
    assert_eq!(group.part(hold("a")), Reply::Integer(1));
    assert_eq!(group.part(hold("a")), Reply::Integer(1), "it may be repeated");
    assert_eq!(group.get("a"), HELD);
    assert_eq!(group.put("b", "free"), Reply::Ok);
    let slots = slot_of("a");
    let freeze = ShiftStep::Freeze { slots };
    assert_eq!(group.shift(1, freeze), Reply::Integer(0));
    assert_eq!(group.machine.parts_since(0), []);
    assert_eq!(group.machine.parts_since(group.now_ms).len(), 1);
    let slot = hash_slot(b"a");
    let finish = PartStep::Finish { slot, decision: Decision::Then, keep_ms: 1_000 };
    let first = group.part(finish.clone());
    let Reply::Transaction(done) = &first else {
        panic!("{first:?}");
    };
    assert_eq!((done.succeeded, &done.replies[..]), (true, &[Reply::Integer(2)][..]));
    assert_eq!(group.part(finish), first, "and takes effect once");
    assert_eq!(group.part(hold("a")), Reply::Nil);
    assert_eq!(group.get("a"), value("2"));
}

#[test]
fn what_is_decided_first_counts() {
    let mut group = Group::new();
    let decide = |decision| PartStep::Decide { slot: 3, decision };
    assert_eq!(group.part(decide(Decision::Forget)), Reply::Integer(0));
    assert_eq!(group.part(decide(Decision::Then)), Reply::Integer(0));
    assert_eq!(group.part(PartStep::Forget { slot: 3 }), Reply::Ok);
    assert_eq!(group.part(decide(Decision::Then)), Reply::Integer(1));
    // An aborted part changes nothing.
    group.put("a", "1");
    let hold = PartStep::Hold { decider: 3, part: Box::new(add("a")) };
    group.part(hold);
    let finish =
        PartStep::Finish { slot: hash_slot(b"a"), decision: Decision::Forget, keep_ms: 1_000 };
    assert_eq!(group.part(finish), Reply::Nil);
    assert_eq!(group.get("a"), value("1"));
}

#[test]
fn each_command_in_parts_has_its_own_decision_and_its_own_answer() {
    let mut group = Group::new();
    group.put("a", "1");
    let slot = hash_slot(b"a");
    for (id, decision, reply) in [
        ("one", Decision::Then, Reply::Integer(2)),
        ("two", Decision::Otherwise, value("2")),
        ("three", Decision::Then, Reply::Integer(3)),
    ] {
        let hold = PartStep::Hold { decider: slot, part: Box::new(add("a")) };
        assert_eq!(group.part_of(id, hold), Reply::Integer(1));
        let decided = group.part_of(id, PartStep::Decide { slot, decision });
        assert_eq!(decided, Reply::Integer(decision as i64));
        let finish = PartStep::Finish { slot, decision, keep_ms: 1_000 };
        let Reply::Transaction(done) = group.part_of(id, finish) else {
            panic!("{id} did not run");
        };
        assert_eq!(done.succeeded, decision == Decision::Then);
        assert_eq!(done.replies, [reply]);
    }
}

#[test]
fn keys_are_held_for_so_many_bytes_of_parts_and_no_more() {
    let mut group = Group::new();
    let long = vec![0; VALUE_BYTES_MAX];
    let part = |key: &'static str, length| Transaction {
        then: vec![Command::Put(Put::new(key.as_bytes(), &long[..length]))],
        ..Transaction::default()
    };
    // The stored size: the encoded command without its opcode.
    let size = |part| {
        let mut encoded = BytesMut::new();
        Command::Transaction(Box::new(part)).encode(&mut encoded);
        encoded.len() - 1
    };
    let mut hold = |key, length| {
        let part = Box::new(part(key, length));
        group.part_of(key, PartStep::Hold { decider: 0, part })
    };
    let mut left = PARTS_BYTES_MAX;
    for key in ["a", "b", "c", "d"] {
        assert_eq!(hold(key, VALUE_BYTES_MAX), Reply::Integer(1));
        left -= key.len() + size(part(key, VALUE_BYTES_MAX));
    }
    let length = left - (size(part("e", 100_000)) - 100_000);
    assert_eq!(hold("e", length + 1), HELD);
    assert_eq!(hold("e", length), Reply::Integer(1));
}

#[test]
fn one_attempt_at_a_request_is_decided_for_and_the_others_get_its_answer() {
    let (mut group, slot) = (Group::new(), hash_slot(b"a"));
    let name =
        |sequence| RequestName { bytes: b"session", sequence, previous: None, keep_ms: 1_000 };
    let first = [&Reply::Error(ReplyError::AnswerNotKept).encoded()[..], b"note"].concat();
    let claim = |sequence, decision| PartStep::Claim {
        slot,
        decision,
        name: name(sequence),
        answer: &first,
    };
    let known = Reply::Value(Some(first.clone().into()));
    for (attempt, wanted, reply) in [
        ("in vain", Decision::Forget, Reply::Integer(0)),
        ("in vain", Decision::Then, Reply::Integer(0)),
        ("runs", Decision::Otherwise, Reply::Integer(2)),
        ("runs", Decision::Otherwise, Reply::Integer(2)),
        ("later", Decision::Then, known.clone()),
        ("in vain", Decision::Forget, known),
    ] {
        assert_eq!(group.part_of(attempt, claim(5, wanted)), reply, "{attempt}");
    }
    for (sequence, text) in [(4, "too old"), (5, "final"), (5, "too late")] {
        let step = PartStep::Answer { slot, name: name(sequence), answer: &value(text).encoded() };
        assert_eq!(group.part(step), Reply::Ok);
    }
    let again = Once { name: name(5), command: Command::Increment { key: b"a", by: 1 } };
    assert_eq!(group.run(&Command::Once(Box::new(again))), value("final"));
}
