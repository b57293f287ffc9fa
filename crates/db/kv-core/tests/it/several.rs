//! Steps that involve all groups: the write barrier, backup and restore.

use bytes::BytesMut;
use kv_core::restore::IDLE_MS;
use kv_core::shards::{Decision, PartStep, ShiftStep};
use kv_core::system::{LISTENERS, RESTORES, SHARDS};
use kv_core::{
    Command, LockCommand, Put, Reply, ReplyError, Restore, RestoreStep, SlotSet, StateMachine,
    SystemChange, hash_slot,
};

use crate::shards::{ELSEWHERE, Group, HELD, add, migrate_slot, slot_of, value};

const SETTLE: PartStep<'_> = PartStep::Settle { for_ms: 100 };
const STAND: PartStep<'_> = PartStep::Stand { for_ms: 100 };

fn hold(key: &str) -> PartStep<'_> {
    PartStep::Hold { decider: 0, part: Box::new(add(key)) }
}

fn finish(key: &str) -> PartStep<'_> {
    PartStep::Finish { slot: hash_slot(key.as_bytes()), decision: Decision::Then, keep_ms: 1_000 }
}

#[test]
fn a_halt_waits_for_parts_and_then_nothing_is_written() {
    let mut group = Group::new();
    group.put("a", "1");
    assert_eq!(group.part(hold("a")), Reply::Integer(1));
    assert_eq!(group.part_of("halt", SETTLE), Reply::Integer(1));
    assert_eq!(group.part_of("other", SETTLE), HELD);
    assert_eq!(group.part_of("halt", STAND), Reply::Nil, "a part is held");
    // Prepared transactions continue; new ones are refused.
    assert_eq!(group.part(hold("a")), Reply::Integer(1));
    assert_eq!(group.part_of("late", hold("b")), HELD);
    assert_eq!(group.put("b", "free"), Reply::Ok);
    assert!(matches!(group.part(finish("a")), Reply::Transaction(_)));
    assert_eq!(group.part_of("halt", SETTLE), Reply::Integer(0));
    assert_eq!(group.part_of("other", STAND), Reply::Nil);
    assert_eq!(group.machine.halt(), None);
    assert_eq!(group.part_of("halt", STAND), Reply::Ok);
    assert_eq!(group.machine.halt(), Some(&b"halt"[..]));
    let slots = slot_of("a");
    assert_eq!(group.put("b", "late"), HELD);
    assert_eq!(group.run(&Command::Clear), HELD);
    assert_eq!(group.shift(1, ShiftStep::Freeze { slots }), HELD);
    assert_eq!(group.part_of("late", hold("b")), HELD);
    // Reads and system changes are not blocked.
    assert_eq!(group.get("a"), value("2"));
    let change = Command::System(Box::default());
    assert_eq!(group.run(&change), Reply::Version(1));
    assert_eq!(group.part_of("other", PartStep::Resume), Reply::Nil);
    assert_eq!(group.part_of("halt", PartStep::Resume), Reply::Ok);
    assert_eq!(group.part_of("halt", PartStep::Resume), Reply::Nil);
    assert_eq!(group.put("b", "again"), Reply::Ok);
}

#[test]
fn an_abandoned_write_barrier_expires_and_is_invalid() {
    let mut group = Group::new();
    assert_eq!(group.part_of("halt", SETTLE), Reply::Integer(0));
    group.now_ms += 98;
    assert_eq!(group.part_of("halt", STAND), Reply::Ok);
    group.now_ms += 98;
    assert_eq!(group.put("a", "1"), HELD);
    assert_eq!(group.put("a", "1"), Reply::Ok);
    assert_eq!(group.part_of("halt", PartStep::Resume), Reply::Nil);
    assert_eq!(group.part_of("halt", SETTLE), Reply::Integer(0));
    group.now_ms += 99;
    assert_eq!(group.part_of("halt", STAND), Reply::Nil, "it came too late");
    assert_eq!(group.part_of("other", SETTLE), Reply::Integer(0));
    assert_eq!(group.part_of("other", PartStep::Resume), Reply::Nil, "it never stood");
}

/// Which of two groups has the authoritative records for a key.
fn counted(one: &Group, two: &Group, key: &str) -> usize {
    let (_, slots) = StateMachine::unite(&[&one.machine, &two.machine]).unwrap();
    let all: usize = slots.iter().map(SlotSet::len).sum();
    assert_eq!(all, 16_384);
    let slot = hash_slot(key.as_bytes());
    slots.iter().position(|slots| slots.contains(slot)).unwrap()
}

#[test]
fn of_two_groups_that_have_a_slot_one_counts() {
    let (mut one, mut two) = (Group::new(), Group::founded(0));
    let slots = || slot_of("key");
    let seal = || ShiftStep::Seal { versions: vec![] };
    let drop_all = || ShiftStep::Drop { count_max: 10 };
    one.put("key", "1");
    assert_eq!(counted(&one, &two, "key"), 0);
    assert_eq!(two.shift(1, ShiftStep::Open { slots: slots() }), Reply::Ok);
    assert_eq!(one.shift(1, ShiftStep::Freeze { slots: slots() }), Reply::Ok);
    assert_eq!(counted(&one, &two, "key"), 0);
    assert_eq!(two.shift(1, seal()), Reply::Ok);
    assert_eq!(counted(&one, &two, "key"), 0, "both have everything");
    // The source may start dropping the slot before the target knows that it owns it.
    assert_eq!(one.shift(1, ShiftStep::Drop { count_max: 1 }), Reply::Integer(1));
    assert_eq!(counted(&one, &two, "key"), 1);
    assert_eq!(two.shift(1, ShiftStep::Take), Reply::Ok);
    assert_eq!(counted(&one, &two, "key"), 1);
    // A group's surviving copy may predate the migration.
    assert_eq!(counted(&Group::new(), &two, "key"), 1);
    assert_eq!(one.shift(1, drop_all()), Reply::Ok);
    // The slot migrates back, while a stale group still has its records from the first migration.
    let mut stale = Group::new();
    assert_eq!(stale.shift(1, ShiftStep::Freeze { slots: slots() }), Reply::Ok);
    assert_eq!(two.shift(2, ShiftStep::Freeze { slots: slots() }), Reply::Ok);
    assert_eq!(counted(&stale, &two, "key"), 1);
    // No group has the slot.
    assert_eq!(two.shift(2, drop_all()), Reply::Ok);
    assert!(StateMachine::unite(&[&one.machine, &two.machine]).is_none());
    assert!(StateMachine::unite(&[]).is_none());
}

#[test]
fn what_several_groups_know_becomes_the_state_of_one() {
    let (mut one, mut two) = (Group::new(), Group::founded(1_000_000));
    for text in ["1", "2", "3"] {
        one.put("key", text);
    }
    let removal = Command::Delete { keys: vec![b"key"] };
    one.run(&removal);
    migrate_slot(&mut one, &mut two, 1, "key");
    two.put("key", "4");
    two.run(&removal);
    let names = [SHARDS, LISTENERS, RESTORES, b"users"];
    let writes = names.map(|name| (name, Some(&b"x"[..])));
    one.run(&Command::System(Box::new(SystemChange {
        writes: writes.to_vec(),
        ..SystemChange::default()
    })));
    one.run(&Command::Lock(LockCommand::Acquire {
        name: b"lock",
        owner: b"me",
        ttl_ms: 1_000,
        wait_ms: 0,
    }));
    let (united, _) = StateMachine::unite(&[&one.machine, &two.machine]).unwrap();
    assert_eq!(united.versions_of(&SlotSet::all()), [(hash_slot(b"key"), 4)]);
    assert_eq!(united.time(), one.machine.time());
    assert_eq!(united.slots(), None);
    assert_eq!(united.lock(b"lock"), one.machine.lock(b"lock"));
    let left: Vec<_> = united.system().list(b"").map(|(name, _)| &name[..]).collect();
    assert_eq!(left, [b"users"]);
    assert_eq!(united.without_system().system().revision(), 0);
    // If no group has a record that is kept, the revision is 0.
    let (united, _) = StateMachine::unite(&[&Group::new().machine]).unwrap();
    assert_eq!(united.system().revision(), 0);
}

impl Group {
    fn restore(&mut self, id: u64, step: RestoreStep<'_>) -> Reply {
        self.run(&Command::Restore(Restore { id, step }))
    }
}

/// A backup with one key and one user.
fn backup(key: &str) -> (BytesMut, Vec<u8>) {
    let mut old = Group::new();
    old.put(key, "old");
    old.put(key, "new");
    old.run(&Command::System(Box::new(SystemChange {
        writes: vec![(b"users/me", Some(b"on"))],
        ..SystemChange::default()
    })));
    let mut state = BytesMut::new();
    old.machine.encode(&mut state);
    (state, old.export(&SlotSet::all()))
}

#[test]
fn a_group_among_several_shows_its_part_when_it_is_told_to() {
    let (state, records) = backup("key");
    let mut group = Group::founded(0);
    let slots = slot_of("key");
    group.shift(1, ShiftStep::Open { slots });
    let join = RestoreStep::Join { state: &state };
    assert_eq!(group.restore(1, join.clone()), Reply::Nil, "a slot is migrating");
    group.shift(1, ShiftStep::Seal { versions: vec![] });
    group.shift(1, ShiftStep::Take);
    let begin = RestoreStep::Begin { state: &state };
    assert_eq!(group.restore(1, begin.clone()), Reply::Nil, "there are several");
    for _ in 0..2 {
        assert_eq!(group.restore(1, join.clone()), Reply::Ok);
    }
    assert_eq!(group.restore(2, begin), Reply::Nil);
    let bring = RestoreStep::Records { records: &records };
    assert_eq!(group.restore(1, bring.clone()), Reply::Ok);
    let (_, others) = backup("another");
    let wrong = RestoreStep::Records { records: &others };
    assert_eq!(group.restore(1, wrong), ELSEWHERE);
    assert_eq!(group.put("key", "x"), Reply::Error(ReplyError::Restoring));
    // Until the restore is sealed, no keys are visible; after that, reads wait.
    let get = Command::Get { key: b"key" };
    assert_eq!(group.machine.refusal(&get), None);
    assert_eq!(group.machine.sealed_restore(), None);
    assert!(!group.machine.is_handing_over());
    assert_eq!(group.restore(1, RestoreStep::Seal), Reply::Integer(1));
    assert_eq!(group.machine.refusal(&get), Some(ReplyError::Elsewhere));
    assert_eq!(group.machine.sealed_restore(), Some((1, 1)));
    assert!(group.machine.is_handing_over());
    // Only the deciding group can abort it, however long that takes.
    group.now_ms += 2 * IDLE_MS;
    assert_eq!(group.restore(2, join), Reply::Nil);
    assert_eq!(group.restore(1, RestoreStep::End { count: 1 }), Reply::Ok);
    assert_eq!(group.get("key"), value("new"));
    assert_eq!(group.machine.refusal(&get), None);
}

#[test]
fn a_sealed_part_can_be_given_up_and_users_of_the_cluster_stay() {
    let (state, records) = backup("key");
    let join = || RestoreStep::Join { state: &state };
    let write = |name: &'static [u8]| {
        Command::System(Box::new(SystemChange {
            writes: vec![(name, Some(b"here"))],
            ..SystemChange::default()
        }))
    };
    let mut group = Group::new();
    group.run(&write(SHARDS));
    assert_eq!(group.restore(1, join()), Reply::Ok);
    assert_eq!(group.restore(1, RestoreStep::Seal), Reply::Integer(0));
    assert_eq!(group.restore(1, RestoreStep::Abandon), Reply::Ok);
    assert_eq!(group.put("other", "x"), Reply::Ok);
    assert_eq!(group.restore(2, join()), Reply::Integer(1), "a key is in the way");
    group.run(&Command::Clear);
    for (id, name) in [(3, &b"users/me"[..]), (4, b"users/other")] {
        assert_eq!(group.restore(id, join()), Reply::Ok);
        // The restore's outcome is stored in a system record, so that one stays writable.
        assert!(matches!(group.run(&write(RESTORES)), Reply::Version(_)));
        let records = &records;
        assert_eq!(group.restore(id, RestoreStep::Records { records }), Reply::Ok);
        assert_eq!(group.restore(id, RestoreStep::Seal), Reply::Integer(1));
        assert_eq!(group.restore(id, RestoreStep::End { count: 1 }), Reply::Ok);
        let users: Vec<_> = group.machine.system().list(b"users").collect();
        assert_eq!(users.len(), 1);
        assert_eq!(&users[0].0[..], name);
        group.run(&Command::Clear);
        group.run(&Command::System(Box::new(SystemChange {
            writes: vec![(b"users/me", None), (b"users/other", Some(b"on"))],
            ..SystemChange::default()
        })));
    }
    assert_eq!(group.run(&Command::Put(Put::new(b"k", b"v"))), Reply::Ok);
}
