//! Encoding of restore steps: opcode, id, step tag, its field. Tags are never reused.
//!
//! A step's payload is validated here, because a committed command must not fail to apply.

use bytes::{BufMut, Bytes, BytesMut};

use crate::collections::is_reserved;
use crate::layout::{put_record, split_value, take_record};
use crate::limits::{BATCH_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::machine::decode_restorable;
use crate::once::may_be_answer;
use crate::reply::Reply;
use crate::restore::{NUMBER_MAX, Restore, RestoreStep};
use crate::value::Kind;
use crate::wire::{DecodeError, put_number, put_string, take_number, take_string, take_u8};

pub(super) fn put_restore(buf: &mut BytesMut, restore: &Restore<'_>) {
    put_number(buf, restore.id);
    match restore.step {
        RestoreStep::Begin { state } => {
            buf.put_u8(1);
            put_string(buf, state);
        }
        RestoreStep::Records { records } => {
            buf.put_u8(2);
            put_records(buf, records);
        }
        RestoreStep::End { count } => {
            buf.put_u8(3);
            put_number(buf, count);
        }
        RestoreStep::Abandon => buf.put_u8(4),
        RestoreStep::Join { state } => {
            buf.put_u8(5);
            put_string(buf, state);
        }
        RestoreStep::Seal => buf.put_u8(6),
    }
}

pub(super) fn take_restore<'a>(input: &mut &'a [u8]) -> Result<Restore<'a>, DecodeError> {
    let id = take_number(input, "a restore")?;
    let step = match take_u8(input, "a step")? {
        1 => RestoreStep::Begin { state: take_state(input)? },
        2 => RestoreStep::Records { records: take_records(input)? },
        3 => RestoreStep::End { count: take_number(input, "a count")? },
        4 => RestoreStep::Abandon,
        5 => RestoreStep::Join { state: take_state(input)? },
        6 => RestoreStep::Seal,
        value => {
            let (what, value) = ("step of a restore", u64::from(value));
            return Err(DecodeError::Unknown { what, value });
        }
    };
    Ok(Restore { id, step })
}

fn take_state<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let state = take_string(input, "a state", BATCH_BYTES_MAX)?;
    decode_restorable(state)?;
    Ok(state)
}

/// Encodes the records of a restore or a migration.
///
/// A write accepts deadlines beyond [`NUMBER_MAX`], and no release decodes such a record. They are
/// therefore reduced to it, which is still 36 million years ahead.
pub(super) fn put_records(buf: &mut BytesMut, records: &[u8]) {
    // The records before `start` are in `reduced`.
    let (mut reduced, mut start) = (Vec::new(), 0);
    let (mut rest, mut offset) = (records, 0);
    while let Some((key, stored)) = take_record(&mut rest) {
        let end = records.len() - rest.len();
        if let Some((mut meta, value)) = split_value(stored)
            && meta.expires_ms > NUMBER_MAX
        {
            meta.expires_ms = NUMBER_MAX;
            reduced.extend_from_slice(&records[start..offset]);
            put_record(&mut reduced, key, meta, value);
            start = end;
        }
        offset = end;
    }
    put_number(buf, (reduced.len() + records.len() - start) as u64);
    buf.put_slice(&reduced);
    buf.put_slice(&records[start..]);
}

/// Decodes and checks what [`put_records`] wrote.
pub(super) fn take_records<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let records = take_string(input, "records", BATCH_BYTES_MAX)?;
    check_up_to(records, NUMBER_MAX)?;
    Ok(records)
}

/// Checks records that are to be restored.
///
/// # Errors
///
/// When they are not exactly records within the limits, of kinds that this version knows.
pub fn check_records(records: &[u8]) -> Result<(), DecodeError> {
    check_up_to(records, u64::MAX)
}

fn check_up_to(mut records: &[u8], deadline_max: u64) -> Result<(), DecodeError> {
    while !records.is_empty() {
        let record = take_record(&mut records);
        let (key, stored) = record.ok_or(DecodeError::Truncated { what: "a record" })?;
        let kind = stored.get(1).copied().map_or(0, u64::from);
        let (meta, value) = split_value(stored).ok_or(DecodeError::Unknown {
            what: "record, perhaps of a newer release: of kind",
            value: kind,
        })?;
        for (what, length, length_max) in
            [("a key", key.len(), KEY_BYTES_MAX), ("a value", value.len(), VALUE_BYTES_MAX)]
        {
            if length > length_max {
                let length = length as u64;
                return Err(DecodeError::TooLong { what, length, length_max });
            }
        }
        // Version 0 stands for a key that doesn't exist.
        let is_answer = meta.kind == Kind::Answer;
        let version = match meta.version {
            0 if !meta.kind.is_hidden() => u64::MAX,
            version => version,
        };
        let answer = u64::from(is_answer && !check_answer(key, meta.version, value));
        let page = u64::from(meta.kind == Kind::Page && (meta.version != 0 || !is_reserved(key)));
        for (what, value, value_max) in [
            ("version", version, NUMBER_MAX),
            ("deadline", meta.expires_ms, deadline_max),
            ("answer", answer, 0),
            ("page", page, 0),
        ] {
            if value > value_max {
                return Err(DecodeError::Unknown { what, value });
            }
        }
    }
    Ok(())
}

/// Whether a record is a well-formed saved reply, which `once` relies on.
fn check_answer(key: &[u8], version: u64, mut value: &[u8]) -> bool {
    let has_sequence = take_number(&mut value, "a sequence number").is_ok();
    let reply = Reply::decode(&mut Bytes::copy_from_slice(value));
    may_be_answer(key) && version == 0 && has_sequence && reply.is_ok()
}
