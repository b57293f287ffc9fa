//! Encoding of transactions. Tags are never reused.

use bytes::{BufMut, BytesMut};

use crate::command::Command;
use crate::limits::{BATCH_COMMANDS_MAX, COMMAND_KEYS_MAX};
use crate::opcode::{FENCED, MIGRATION, ONCE, PART, READ, RESTORE, SYSTEM, TRANSACTION};
use crate::transaction::{Compare, Operand, Relation, Transaction};
use crate::wire::{
    DecodeError, put_number, put_string, take_count_up_to, take_key, take_number, take_u8,
    take_value, unknown,
};

/// Encodes a transaction's comparisons.
pub(crate) fn put_compares(buf: &mut BytesMut, compares: &[Compare<'_>]) {
    put_number(buf, compares.len() as u64);
    for compare in compares {
        put_string(buf, compare.key);
        buf.put_u8(match compare.relation {
            Relation::Equal => 1,
            Relation::NotEqual => 2,
            Relation::Less => 3,
            Relation::Greater => 4,
        });
        match compare.with {
            Operand::Version(version) => {
                buf.put_u8(1);
                put_number(buf, version);
            }
            Operand::Value(value) => {
                buf.put_u8(2);
                put_string(buf, value);
            }
            Operand::Missing(floor) => {
                buf.put_u8(3);
                put_number(buf, floor);
            }
        }
    }
}

pub(crate) fn put_transaction(buf: &mut BytesMut, transaction: &Transaction<'_>) {
    put_compares(buf, &transaction.compares);
    for commands in [&transaction.then, &transaction.otherwise] {
        put_number(buf, commands.len() as u64);
        for command in commands {
            command.encode(buf);
        }
    }
}

pub(crate) fn take_transaction<'a>(input: &mut &'a [u8]) -> Result<Transaction<'a>, DecodeError> {
    take_transaction_up_to(input, BATCH_COMMANDS_MAX)
}

pub(super) fn take_transaction_up_to<'a>(
    input: &mut &'a [u8],
    commands_max: usize,
) -> Result<Transaction<'a>, DecodeError> {
    let count = take_count_up_to(input, "compares", commands_max.max(COMMAND_KEYS_MAX))?;
    let compares = (0..count).map(|_| take_compare(input)).collect::<Result<_, _>>()?;
    let then = take_commands(input, commands_max)?;
    Ok(Transaction { compares, then, otherwise: take_commands(input, commands_max)? })
}

fn take_compare<'a>(input: &mut &'a [u8]) -> Result<Compare<'a>, DecodeError> {
    let key = take_key(input)?;
    let relation = match take_u8(input, "a relation")? {
        1 => Relation::Equal,
        2 => Relation::NotEqual,
        3 => Relation::Less,
        4 => Relation::Greater,
        value => return Err(unknown("relation", value)),
    };
    let with = match take_u8(input, "an operand")? {
        1 => Operand::Version(take_number(input, "a version")?),
        2 => Operand::Value(take_value(input)?),
        3 => Operand::Missing(take_number(input, "a version")?),
        value => return Err(unknown("operand", value)),
    };
    Ok(Compare { key, relation, with })
}

fn take_commands<'a>(
    input: &mut &'a [u8],
    count_max: usize,
) -> Result<Vec<Command<'a>>, DecodeError> {
    let count = take_count_up_to(input, "a transaction", count_max)?;
    (0..count)
        .map(|_| {
            // No nesting: untrusted input must not control the recursion depth.
            if let Some(
                &opcode
                @ (TRANSACTION | ONCE | FENCED | RESTORE | SYSTEM | MIGRATION | PART | READ),
            ) = input.first()
            {
                return Err(unknown("opcode in a transaction", opcode));
            }
            Command::decode(input)
        })
        .collect()
}
