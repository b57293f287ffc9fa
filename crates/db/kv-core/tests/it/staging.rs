//! A staged part: what it locks, its time, and what is left of it.

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::shards::{Decision, PartStep, ShiftStep, StagedStep, staged_id};
use kv_core::{
    Command, Deadline, Expiry, MapTable, Part, Put, Reply, Shift, SlotSet, Stamp, StateMachine,
    Transaction,
};

use crate::shards::{ELSEWHERE, HELD};

const INCREMENT: Command<'static> = Command::Increment { key: b"a", by: 1 };
const GET: Command<'static> = Command::Get { key: b"a" };

/// A replica that restarts from a checkpoint after every entry. Entries are 100 ms apart.
#[derive(Default)]
struct Replica {
    machine: StateMachine,
    table: MapTable,
}

impl Replica {
    fn opened(locks_slots: bool) -> Self {
        let (mut replica, slots) = (Self::default(), SlotSet::all());
        let open = StagedStep::Open { decider: 0, slots, locks_slots, request: b"" };
        assert_eq!(replica.staged(PartStep::Staged(open)), Reply::Ok);
        replica
    }

    fn apply(&mut self, command: &Command<'_>) -> Reply {
        let (mut entry, mut state, mut replies) = (BytesMut::new(), BytesMut::new(), Vec::new());
        let stamp = Stamp { now_ms: self.machine.now_ms() + 100, calendar_ahead_ms: None };
        PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
        let header = entry.len();
        command.encode(&mut entry);
        let is_staged = matches!(command, Command::Part(part) if part.id != b"other");
        assert_eq!(kv_core::cost::is_staged_step(&entry[header..]), is_staged);
        self.machine.apply_entry(&mut self.table, &entry, Some(&mut replies)).unwrap();
        self.machine.encode(&mut state);
        self.machine = StateMachine::decode(&state).unwrap();
        replies.remove(0)
    }

    fn staged(&mut self, step: PartStep<'_>) -> Reply {
        self.apply(&Command::Part(Box::new(Part { id: &staged_id([7; 16]), step })))
    }

    fn other(&mut self, step: PartStep<'_>) -> Reply {
        self.apply(&Command::Part(Box::new(Part { id: b"other", step })))
    }

    fn add(&mut self, number: u64, command: Command<'_>) -> Reply {
        self.staged(PartStep::Staged(StagedStep::Add { number, chunk: only(command) }))
    }

    fn run(&mut self, number: u64) -> Reply {
        match self.staged(PartStep::Staged(StagedStep::Run { number })) {
            Reply::Transaction(mut done) => done.replies.remove(0),
            other => other,
        }
    }

    fn finish(&mut self, decision: Decision) {
        while let Reply::Integer(_) = self.staged(finishing(decision)) {}
        assert_eq!(self.machine.slots(), None);
    }
}

fn only(command: Command<'_>) -> Box<Transaction<'_>> {
    Box::new(Transaction { then: vec![command], ..Transaction::default() })
}

const fn finishing(decision: Decision) -> PartStep<'static> {
    PartStep::Finish { slot: 0, decision, keep_ms: 1 }
}

#[test]
fn chunks_run_once_and_in_order_while_only_their_keys_wait() {
    let mut replica = Replica::opened(false);
    let hold = || PartStep::Hold { decider: 0, part: only(INCREMENT) };
    assert_eq!(replica.other(hold()), Reply::Integer(1));
    assert_eq!(replica.add(0, INCREMENT), HELD);
    replica.other(finishing(Decision::Then));
    assert_eq!(replica.other(hold()), ELSEWHERE);
    for number in [0, 0, 1, 0, 2, 3] {
        assert_eq!(replica.add(number, INCREMENT), Reply::Integer(1));
    }
    assert_eq!(replica.add(5, INCREMENT), Reply::Nil);
    let (two, three) = (Reply::Integer(2), Reply::Integer(3));
    let replies = [1, 0, 0, 1, 0].map(|number| replica.run(number));
    assert_eq!(replies, [Reply::Nil, two.clone(), two, three, Reply::Nil]);
    for command in [GET, Command::Count, Command::Clear] {
        assert_eq!(replica.apply(&command), HELD);
    }
    assert_eq!(replica.other(PartStep::Settle { for_ms: 1 }), HELD);
    let freeze = Shift { id: 1, step: ShiftStep::Freeze { slots: SlotSet::all() } };
    assert_eq!(replica.apply(&Command::Shift(Box::new(freeze))), Reply::Integer(0));
    assert_eq!(replica.apply(&Command::Put(Put::new(b"b", b""))), Reply::Ok);
    replica.finish(Decision::Then);
    assert_eq!(replica.apply(&INCREMENT), Reply::Integer(6));
    assert_eq!(replica.table.0.len(), 2);
}

#[test]
fn an_abort_unlocks_at_once_and_then_frees_every_chunk() {
    let mut replica = Replica::opened(true);
    for number in 0..20 {
        replica.add(number, INCREMENT);
    }
    assert!(kv_core::staged_lock_bytes(&replica.machine) > 0);
    assert_eq!(replica.staged(finishing(Decision::Forget)), Reply::Integer(12));
    assert_eq!(kv_core::staged_lock_bytes(&replica.machine), 0);
    assert_eq!(replica.apply(&GET), Reply::Value(None));
    assert_eq!((replica.add(20, INCREMENT), replica.run(8)), (Reply::Nil, Reply::Nil));
    replica.finish(Decision::Forget);
    assert!(replica.table.0.is_empty());
}

#[test]
fn no_key_expires_between_chunks_and_a_flush_keeps_the_later_ones() {
    let (mut replica, value) = (Replica::opened(true), vec![b'v'; 5 << 20]);
    let put = Put { expiry: Expiry::Set(Deadline::After(1)), ..Put::new(b"a", &value) };
    for (number, command) in (0..).zip([Command::Clear, Command::Put(put), GET]) {
        replica.add(number, command);
    }
    // The engine finds only those saved replies that have a deadline.
    assert!(replica.table.0.values().all(|(meta, _)| meta.expires_ms != 0));
    let replies = [0, 1, 2].map(|number| replica.run(number));
    assert!(replies == [Reply::Ok, Reply::Ok, Reply::Value(Some(value.clone().into()))]);
    replica.finish(Decision::Then);
    assert_eq!(replica.apply(&GET), Reply::Value(None));
    assert!(replica.table.0.is_empty());
}
