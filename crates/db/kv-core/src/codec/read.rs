//! The encoding of one group's part of a cross-shard read.
//!
//! ```text
//! opcode | lock holder | slots | index to validate + 1, or 0 | count | reads ..
//! ```

use bytes::{BufMut, BytesMut};

use crate::command::{Command, ShardRead};
use crate::limits::{BATCH_COMMANDS_MAX, PART_NAME_BYTES_MAX};
use crate::opcode::READ;
use crate::slot_set::SlotSet;
use crate::types;
use crate::wire::{
    DecodeError, put_number, put_string, take_count, take_number, take_string, take_u8, unknown,
};

pub(super) fn put_read(buf: &mut BytesMut, read: &ShardRead<'_>) {
    buf.put_u8(READ);
    put_string(buf, read.holder);
    read.slots.encode(buf);
    put_number(buf, read.validates.map_or(0, |it| it.saturating_add(1)));
    put_number(buf, read.reads.len() as u64);
    read.reads.iter().for_each(|command| command.encode(buf));
}

pub(super) fn take_read<'a>(input: &mut &'a [u8]) -> Result<ShardRead<'a>, DecodeError> {
    let holder = take_string(input, "a transaction id", PART_NAME_BYTES_MAX)?;
    let slots = SlotSet::decode(input)?;
    let validates = take_number(input, "an index")?.checked_sub(1);
    let count = take_count(input, "reads")?;
    if count > BATCH_COMMANDS_MAX {
        return Err(DecodeError::TooLong {
            what: "a cross-shard read",
            length: count as u64,
            length_max: BATCH_COMMANDS_MAX,
        });
    }
    let reads = (0..count).map(|_| -> Result<Command<'a>, DecodeError> {
        let opcode = take_u8(input, "a command")?;
        let has_keys = |it: &Command<'_>| it.first_key().is_some() || it.is_keyspace_wide();
        let read = types::decode(opcode, input)?.filter(|it| it.is_read() && has_keys(it));
        read.ok_or_else(|| unknown("opcode in a cross-shard read", opcode))
    });
    Ok(ShardRead { holder, slots, reads: reads.collect::<Result<_, _>>()?, validates })
}
