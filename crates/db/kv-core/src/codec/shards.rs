//! Encoding of the steps of slot migration and two-phase commit. Tags are never reused.

use bytes::{BufMut, Bytes, BytesMut};

use super::once::{put_request, take_request};
use super::restore::{put_records, take_records};
use super::transaction::{put_transaction, take_transaction};
use crate::command::Command;
use crate::limits::{BATCH_BYTES_MAX, PART_NAME_BYTES_MAX, REQUEST_NAME_BYTES_MAX};
use crate::once::RequestName;
use crate::opcode::{MIGRATION, PART};
use crate::reply::Reply;
use crate::restore::NUMBER_MAX;
use crate::shards::{Decision, Part, PartStep, Shift, ShiftStep, SlotRemovals, StagedStep};
use crate::slot_set::SlotSet;
use crate::wire::{
    DecodeError, put_bool, put_number, put_string, take_bool, take_key, take_number, take_slot,
    take_string, take_u8, unknown,
};

pub(super) fn put_migration(buf: &mut BytesMut, migration: &Shift<'_>) {
    buf.put_u8(MIGRATION);
    put_number(buf, migration.id);
    match &migration.step {
        ShiftStep::Found => buf.put_u8(1),
        ShiftStep::Open { slots } => {
            buf.put_u8(2);
            slots.encode(buf);
        }
        ShiftStep::Records { round, now_ms, records, gone } => {
            buf.put_u8(3);
            put_number(buf, *round);
            put_number(buf, *now_ms);
            put_records(buf, records);
            put_number(buf, gone.len() as u64);
            gone.iter().for_each(|key| put_string(buf, key));
        }
        ShiftStep::Seal { versions } => {
            buf.put_u8(4);
            put_floors(buf, versions);
        }
        ShiftStep::SealWithRemovals { versions, removals } => {
            buf.put_u8(9);
            put_floors(buf, versions);
            removals.encode(buf);
        }
        ShiftStep::Take => buf.put_u8(5),
        ShiftStep::Freeze { slots } => {
            buf.put_u8(6);
            slots.encode(buf);
        }
        ShiftStep::Thaw => buf.put_u8(7),
        ShiftStep::Drop { count_max } => {
            buf.put_u8(8);
            put_number(buf, *count_max);
        }
    }
}

pub(super) fn take_migration<'a>(input: &mut &'a [u8]) -> Result<Shift<'a>, DecodeError> {
    let id = take_number(input, "a migration")?;
    let step = match take_u8(input, "a step")? {
        1 => ShiftStep::Found,
        2 => ShiftStep::Open { slots: SlotSet::decode(input)? },
        3 => {
            let round = take_number(input, "a round")?;
            let now_ms = take_number(input, "a time")?;
            let records = take_records(input)?;
            let count = take_number(input, "keys")?;
            let gone = (0..count).map(|_| take_key(input));
            ShiftStep::Records { round, now_ms, records, gone: gone.collect::<Result<_, _>>()? }
        }
        4 => ShiftStep::Seal { versions: take_floors(input)? },
        5 => ShiftStep::Take,
        6 => ShiftStep::Freeze { slots: SlotSet::decode(input)? },
        7 => ShiftStep::Thaw,
        8 => ShiftStep::Drop { count_max: take_number(input, "a count")? },
        9 => ShiftStep::SealWithRemovals {
            versions: take_floors(input)?,
            removals: SlotRemovals::decode(input)?,
        },
        value => return Err(unknown("step of a migration", value)),
    };
    Ok(Shift { id, step })
}

pub(super) fn put_part(buf: &mut BytesMut, part: &Part<'_>) {
    buf.put_u8(PART);
    put_string(buf, part.id);
    buf.put_u8(tag_of(&part.step));
    match &part.step {
        PartStep::Hold { decider, part } => {
            buf.put_u16_le(*decider);
            put_transaction(buf, part);
        }
        PartStep::Prepare { decider, slots, request, part } => {
            buf.put_u16_le(*decider);
            slots.encode(buf);
            put_string(buf, request);
            put_transaction(buf, part);
        }
        PartStep::Decide { slot, decision } => {
            buf.put_u16_le(*slot);
            buf.put_u8(*decision as u8);
        }
        PartStep::Finish { slot, decision, keep_ms }
        | PartStep::Commit { slot, decision, keep_ms } => {
            buf.put_u16_le(*slot);
            buf.put_u8(*decision as u8);
            put_number(buf, *keep_ms);
        }
        PartStep::Forget { slot } => buf.put_u16_le(*slot),
        PartStep::Settle { for_ms } | PartStep::Stand { for_ms } => put_number(buf, *for_ms),
        PartStep::Resume => {}
        PartStep::Claim { slot, decision, name, answer } => {
            buf.put_u16_le(*slot);
            buf.put_u8(*decision as u8);
            put_request(buf, *name);
            put_string(buf, answer);
        }
        PartStep::Answer { slot, name, answer } => {
            buf.put_u16_le(*slot);
            put_request(buf, *name);
            put_string(buf, answer);
        }
        PartStep::Intend { name, answers } => put_intent(buf, *name, *answers),
        PartStep::Staged(step) => put_staged(buf, step),
    }
}

fn put_staged(buf: &mut BytesMut, step: &StagedStep<'_>) {
    match step {
        StagedStep::Open { decider, slots, locks_slots, request } => {
            buf.put_u8(1);
            buf.put_u16_le(*decider);
            slots.encode(buf);
            put_bool(buf, *locks_slots);
            put_string(buf, request);
        }
        StagedStep::Add { number, chunk } => {
            buf.put_u8(2);
            put_number(buf, *number);
            put_transaction(buf, chunk);
        }
        StagedStep::Run { number } => {
            buf.put_u8(3);
            put_number(buf, *number);
        }
    }
}

fn take_staged<'a>(input: &mut &'a [u8]) -> Result<StagedStep<'a>, DecodeError> {
    Ok(match take_u8(input, "a step")? {
        1 => StagedStep::Open {
            decider: take_slot(input)?,
            slots: SlotSet::decode(input)?,
            locks_slots: take_bool(input)?,
            request: take_string(input, "an idempotency key", REQUEST_NAME_BYTES_MAX)?,
        },
        2 => StagedStep::Add {
            number: take_number(input, "a chunk")?,
            chunk: Box::new(take_transaction(input)?),
        },
        3 => StagedStep::Run { number: take_number(input, "a chunk")? },
        value => return Err(unknown("step of a staged transaction", value)),
    })
}

const fn tag_of(step: &PartStep<'_>) -> u8 {
    match step {
        PartStep::Hold { .. } => 1,
        PartStep::Decide { .. } => 2,
        PartStep::Finish { .. } => 3,
        PartStep::Forget { .. } => 4,
        PartStep::Settle { .. } => 5,
        PartStep::Stand { .. } => 6,
        PartStep::Resume => 7,
        PartStep::Claim { .. } => 8,
        PartStep::Answer { .. } => 9,
        PartStep::Prepare { .. } => 10,
        PartStep::Commit { .. } => 11,
        PartStep::Intend { .. } => 12,
        PartStep::Staged(_) => 20,
    }
}

/// The fields of [`PartStep::Intend`], in the log and in the record that it writes.
pub(crate) fn put_intent(buf: &mut BytesMut, name: RequestName<'_>, answers: [&[u8]; 2]) {
    put_request(buf, name);
    for answer in answers {
        put_string(buf, answer);
    }
}

pub(crate) fn take_intent<'a>(
    input: &mut &'a [u8],
) -> Result<(RequestName<'a>, [&'a [u8]; 2]), DecodeError> {
    let name = take_request(input)?;
    Ok((name, [take_answer(input)?, take_answer(input)?]))
}

pub(super) fn take_part<'a>(input: &mut &'a [u8]) -> Result<Part<'a>, DecodeError> {
    let id = take_string(input, "the name of a command", PART_NAME_BYTES_MAX)?;
    let step = match take_u8(input, "a step")? {
        1 => {
            let decider = take_slot(input)?;
            let part = take_transaction(input)?;
            // A keyspace-wide command has no key to lock.
            let mut commands = part.then.iter().chain(&part.otherwise);
            if commands
                .any(|command| !matches!(command, Command::Tick) && command.first_key().is_none())
            {
                return Err(unknown("command without a key in a part", 0));
            }
            PartStep::Hold { decider, part: Box::new(part) }
        }
        2 => PartStep::Decide { slot: take_slot(input)?, decision: take_decision(input)? },
        3 => PartStep::Finish {
            slot: take_slot(input)?,
            decision: take_decision(input)?,
            keep_ms: take_number(input, "a time")?,
        },
        4 => PartStep::Forget { slot: take_slot(input)? },
        5 => PartStep::Settle { for_ms: take_number(input, "a time")? },
        6 => PartStep::Stand { for_ms: take_number(input, "a time")? },
        7 => PartStep::Resume,
        8 => PartStep::Claim {
            slot: take_slot(input)?,
            decision: take_decision(input)?,
            name: take_request(input)?,
            answer: take_answer(input)?,
        },
        9 => PartStep::Answer {
            slot: take_slot(input)?,
            name: take_request(input)?,
            answer: take_answer(input)?,
        },
        10 => PartStep::Prepare {
            decider: take_slot(input)?,
            slots: SlotSet::decode(input)?,
            request: take_string(input, "an idempotency key", REQUEST_NAME_BYTES_MAX)?,
            part: Box::new(take_transaction(input)?),
        },
        11 => PartStep::Commit {
            slot: take_slot(input)?,
            decision: take_decision(input)?,
            keep_ms: take_number(input, "a time")?,
        },
        12 => {
            let (name, answers) = take_intent(input)?;
            PartStep::Intend { name, answers }
        }
        20 => PartStep::Staged(take_staged(input)?),
        value => return Err(unknown("step of a cross-shard transaction", value)),
    };
    Ok(Part { id, step })
}

fn put_floors(buf: &mut BytesMut, floors: &[(u16, u64)]) {
    put_number(buf, floors.len() as u64);
    for (slot, version) in floors {
        buf.put_u16_le(*slot);
        put_number(buf, *version);
    }
}

fn take_floors(input: &mut &[u8]) -> Result<Vec<(u16, u64)>, DecodeError> {
    let count = take_number(input, "versions")?;
    (0..count).map(|_| Ok((take_slot(input)?, take_version(input)?))).collect()
}

/// Decodes a version, bounded so that later increments cannot overflow.
fn take_version(input: &mut &[u8]) -> Result<u64, DecodeError> {
    let value = take_number(input, "a version")?;
    if value > NUMBER_MAX {
        let what = "version";
        return Err(DecodeError::Unknown { what, value });
    }
    Ok(value)
}

/// Decodes a string that must begin with an encoded reply.
fn take_answer<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let answer = take_string(input, "an answer", BATCH_BYTES_MAX)?;
    Reply::decode(&mut Bytes::copy_from_slice(answer))?;
    Ok(answer)
}

fn take_decision(input: &mut &[u8]) -> Result<Decision, DecodeError> {
    let number = take_u8(input, "a decision")?;
    Decision::from_u8(number).ok_or_else(|| unknown("decision", number))
}
