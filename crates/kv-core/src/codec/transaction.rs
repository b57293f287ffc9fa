//! Encoding of transactions and listings. Tags are never reused.

use bytes::{BufMut, BytesMut};

use super::command::{
    FENCED, ONCE, PART, READ, RESTORE, SHIFT, SYSTEM, TRANSACTION, put_bool, take_bool, take_count,
};
use super::{DecodeError, put_number, put_string, take_key, take_number, take_u8, take_value};
use crate::command::Command;
use crate::limits::{BATCH_COMMANDS_MAX, LIST_ITEMS_MAX};
use crate::listing::ListQuery;
use crate::transaction::{Compare, Operand, Relation, Transaction};

/// Everything of a transaction but its commands' bytes.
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
    let count = take_count(input, "compares")?;
    let compares = (0..count)
        .map(|_| take_compare(input))
        .collect::<Result<_, _>>()?;
    Ok(Transaction {
        compares,
        then: take_commands(input)?,
        otherwise: take_commands(input)?,
    })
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
        value => return Err(unknown("operand", value)),
    };
    Ok(Compare {
        key,
        relation,
        with,
    })
}

fn take_commands<'a>(input: &mut &'a [u8]) -> Result<Vec<Command<'a>>, DecodeError> {
    let count = take_count(input, "commands")?;
    if count > BATCH_COMMANDS_MAX {
        return Err(DecodeError::TooLong {
            what: "a transaction",
            length: count as u64,
            length_max: BATCH_COMMANDS_MAX,
        });
    }
    (0..count)
        .map(|_| {
            // One level only: bytes from outside must not choose how deep this goes.
            if let Some(
                &opcode @ (TRANSACTION | ONCE | FENCED | RESTORE | SYSTEM | SHIFT | PART | READ),
            ) = input.first()
            {
                return Err(unknown("opcode in a transaction", opcode));
            }
            Command::decode(input)
        })
        .collect()
}

pub(super) fn put_query(buf: &mut BytesMut, query: &ListQuery<'_>) {
    put_string(buf, query.prefix);
    put_bool(buf, query.after.is_some());
    if let Some(after) = query.after {
        put_string(buf, after);
    }
    put_number(buf, query.limit as u64);
    put_bool(buf, query.keys_only);
}

pub(super) fn take_query<'a>(input: &mut &'a [u8]) -> Result<ListQuery<'a>, DecodeError> {
    let prefix = take_key(input)?;
    let after = if take_bool(input)? {
        Some(take_key(input)?)
    } else {
        None
    };
    let limit = take_number(input, "a limit")?;
    Ok(ListQuery {
        prefix,
        after,
        limit: usize::try_from(limit)
            .ok()
            .filter(|limit| *limit <= LIST_ITEMS_MAX)
            .ok_or(DecodeError::TooLong {
                what: "a listing",
                length: limit,
                length_max: LIST_ITEMS_MAX,
            })?,
        keys_only: take_bool(input)?,
    })
}

fn unknown(what: &'static str, value: u8) -> DecodeError {
    DecodeError::Unknown {
        what,
        value: u64::from(value),
    }
}
