//! Slot locks: what they wait for, what they block, and what keyspace-wide commands then cover.

use kv_core::shards::{Decision, PartStep, ShiftStep};
use kv_core::{
    Command, DatabaseCommand, ListQuery, Part, Put, Reply, Shift, SlotSet, Table as _, Transaction,
    hash_slot,
};

use crate::calls::Replica;
use crate::shards::{ELSEWHERE, Group, HELD, add, slot_of, value};

fn prepare(slots: SlotSet, then: Vec<Command<'static>>) -> PartStep<'static> {
    PartStep::Prepare {
        decider: 0,
        slots,
        request: b"token",
        part: Box::new(Transaction { then, ..Transaction::default() }),
    }
}

const fn commit(slot: u16) -> PartStep<'static> {
    PartStep::Finish { slot, decision: Decision::Then, keep_ms: 1_000 }
}

fn replies(reply: Reply) -> Vec<Reply> {
    match reply {
        Reply::Transaction(done) => done.replies,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_slot_lock_queues_behind_key_locks_and_blocks_later_commands() {
    let mut group = Group::new();
    group.put("a", "1");
    let hold = |key| PartStep::Hold { decider: 0, part: Box::new(add(key)) };
    let count = || prepare(SlotSet::all(), vec![Command::Count]);
    assert_eq!(group.part_of("early", hold("a")), Reply::Integer(1));
    assert_eq!(group.part(count()), HELD);
    assert_eq!(group.part_of("late", hold("b")), HELD);
    assert_eq!(group.part_of("second", count()), HELD);
    assert_eq!(group.put("b", "1"), HELD);
    assert_eq!(group.run(&Command::Clear), HELD);
    let slots = slot_of("b");
    assert_eq!(group.shift(1, ShiftStep::Freeze { slots }), Reply::Integer(0));
    replies(group.part_of("early", commit(hash_slot(b"a"))));
    assert_eq!(group.part(count()), Reply::Integer(1));
    assert_eq!(replies(group.part(commit(0))), [Reply::Integer(1)]);
    assert_eq!(group.put("b", "1"), Reply::Ok);
}

/// `Group::run` compares each state with its decoded checkpoint.
#[test]
fn a_key_that_is_read_under_a_slot_lock_has_no_lock_of_its_own_after_a_restart() {
    let mut group = Group::new();
    let reads = vec![Command::Count, Command::Get { key: b"a" }];
    assert_eq!(group.part(prepare(SlotSet::all(), reads)), Reply::Integer(1));
    assert_eq!(replies(group.part(commit(0))), [Reply::Integer(0), Reply::Value(None)]);
}

#[test]
fn keyspace_wide_commands_cover_only_the_locked_slots() {
    let mut group = Group::new();
    for key in ["a", "b", "c"] {
        group.put(key, "1");
    }
    let slots = slot_of("c");
    assert_eq!(group.shift(1, ShiftStep::Freeze { slots }), Reply::Ok);
    assert_eq!(group.part(prepare(SlotSet::all(), Vec::new())), ELSEWHERE);
    let list = Command::List(ListQuery::new(b"", None, 9));
    let commands = vec![Command::Count, list, Command::Clear, Command::Count];
    assert_eq!(group.part(prepare(slot_of("a"), commands)), Reply::Integer(1));
    assert_eq!(group.put("b", "2"), Reply::Ok);
    let done = replies(group.part(commit(hash_slot(b"a"))));
    let [before, Reply::Listing(page), Reply::Ok, after] = &done[..] else {
        panic!("{done:?}");
    };
    assert_eq!([before, after], [&Reply::Integer(1), &Reply::Integer(0)]);
    assert_eq!(page.items.iter().map(|it| &it.key).collect::<Vec<_>>(), ["a"]);
    assert_eq!(group.shift(1, ShiftStep::Thaw), Reply::Ok);
    let values = ["a", "b", "c"].map(|key| group.get(key));
    assert_eq!(values, [Reply::Value(None), value("2"), value("1")]);
}

#[test]
fn clearing_keeps_the_decisions_of_transactions() {
    let mut group = Group::new();
    let decide = |decision| PartStep::Decide { slot: 7, decision };
    let aborted = group.part_of("slow", decide(Decision::Forget));
    group.part(prepare(SlotSet::all(), vec![Command::Clear]));
    let committed = group.part(decide(Decision::Then));
    assert_eq!(replies(group.part(commit(0))), [Reply::Ok]);
    assert_eq!(group.part_of("slow", decide(Decision::Then)), aborted);
    assert_eq!(group.part(decide(Decision::Forget)), committed);
}

#[test]
fn a_large_flush_beside_a_migration_takes_effect_at_once_and_frees_its_records_later() {
    const KEYS: u64 = 5_000;
    for flush in [Command::Clear, Command::Database(DatabaseCommand::Flush(0))] {
        let mut replica = Replica::default();
        for key in (0..KEYS).map(|it| format!("{{own}}{it}")).chain(["moving".to_owned()]) {
            replica.apply(&Command::Put(Put::new(key.as_bytes(), b"1")), false);
        }
        let mut apply = |command| replica.apply(&command, true).unwrap();
        let shift = |step| Command::Shift(Box::new(Shift { id: 1, step }));
        let part = |step| Command::Part(Box::new(Part { id: b"tx", step }));
        assert_eq!(apply(shift(ShiftStep::Freeze { slots: slot_of("moving") })), Reply::Ok);
        let mut slots = SlotSet::all();
        slots.remove(&slot_of("moving"));
        apply(part(prepare(slots, vec![flush, Command::Count])));
        assert_eq!(replies(apply(part(commit(0)))), [Reply::Ok, Reply::Integer(0)]);
        assert_eq!(apply(Command::Get { key: b"{own}7" }), Reply::Value(None));
        assert!(replica.1.count() > 1, "one entry has removed every record");
        while replica.0.remap().is_some() {
            replica.apply(&Command::Tick, false);
        }
        replica.apply(&shift(ShiftStep::Thaw), false);
        assert_eq!(replica.apply(&Command::Get { key: b"moving" }, true), Some(value("1")));
        assert_eq!(replica.1.count(), 1);
    }
}
