//! The state machine's own state, as bytes.

use bytes::BytesMut;
use kv_core::shards::ShiftStep;
use kv_core::{Command, DecodeError, LockCommand, Put, Shift, SlotSet, StateMachine, SystemChange};

use crate::table::{MapTable, apply};

fn encode(machine: &StateMachine) -> BytesMut {
    let mut state = BytesMut::new();
    machine.encode(&mut state);
    assert_eq!(StateMachine::decode(&state).as_ref(), Ok(machine));
    state
}

fn shift(step: ShiftStep<'_>) -> Command<'_> {
    Command::Shift(Box::new(Shift { id: 1, step }))
}

/// Earlier releases can read the state as long as it uses no newer feature.
#[test]
fn a_state_is_written_in_the_oldest_form_that_can_hold_it() {
    let (mut machine, mut table) = (StateMachine::default(), MapTable::default());
    let writes = vec![(&b"name"[..], Some(&b"value"[..]))];
    let change = SystemChange { writes, ..SystemChange::default() };
    let acquire = LockCommand::Acquire { name: b"lock", owner: b"me", ttl_ms: 1_000, wait_ms: 0 };
    let slots = SlotSet::from_iter([5]);
    for (command, form) in [
        (Command::Put(Put::new(b"k", b"v")), 1),
        (Command::System(Box::new(change)), 2),
        (Command::Lock(acquire), 3),
        (shift(ShiftStep::Freeze { slots }), 5),
    ] {
        apply(&mut machine, &mut table, 1_000, &command);
        // The highest bit marks the recent removals.
        assert_eq!(encode(&machine)[0], form | 0x80, "{command:?}");
    }
}

#[test]
fn a_state_with_more_slots_than_there_are_is_refused() {
    let (mut machine, mut table) = (StateMachine::default(), MapTable::default());
    apply(&mut machine, &mut table, 1_000, &shift(ShiftStep::Found));
    let state = encode(&machine);
    // No served slots; the last migration of all 16,384 is number 0; no migrations, no parts.
    let front = state.strip_suffix(b"\0\x01\x80\x80\x01\0\0\0").unwrap();
    // Two runs of 10,000 slots.
    let damaged = [front, b"\0\x02\x90\x4e\0\x90\x4e\0\0\0"].concat();
    let (what, value) = ("run of slots", 10_000);
    let refused = Err(DecodeError::Unknown { what, value });
    assert_eq!(StateMachine::decode(&damaged), refused);
}
