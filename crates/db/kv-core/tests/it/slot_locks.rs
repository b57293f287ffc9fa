//! Slot locks: what they wait for, what they block, and what keyspace-wide commands then cover.

use kv_core::shards::{Decision, PartStep, ShiftStep};
use kv_core::{Command, ListQuery, Reply, SlotSet, Transaction, hash_slot};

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
