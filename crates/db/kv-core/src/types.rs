//! The data types. Each module describes its opcodes once, in a table of [`crate::opcode`] rows.
//!
//! This file dispatches to those tables; a new data type is added to each function here.

pub mod databases;
pub(crate) mod keys;
mod large_strings;
pub mod locks;
pub(crate) mod optimistic;
pub(crate) mod strings;

use bytes::BytesMut;

use crate::collections::Call;
use crate::command::Command;
use crate::execution::Execution;
use crate::opcode::{CALL, Description, Records};
use crate::reply::{Reply, ReplyError};
use crate::table::Table;
use crate::wire::DecodeError;

const HAS_A_ROW: &str = "every data command has a row in the table of its type";

impl<'a> Command<'a> {
    /// Describes a data command; `None` for a composite or protocol command.
    #[inline]
    #[must_use]
    pub const fn describe(&self) -> Option<Description<'_, 'a>> {
        if let Self::Call(call) = self {
            return Some(call.describe());
        }
        if let Some(description) = strings::describe(self) {
            return Some(description);
        }
        if let Some(description) = keys::describe(self) {
            return Some(description);
        }
        if let Some(description) = databases::describe(self) {
            return Some(description);
        }
        if let Some(description) = optimistic::describe(self) {
            return Some(description);
        }
        locks::describe(self)
    }

    /// Evaluates a read of named keys, wherever their records are. `None` for other commands.
    pub fn read<R: Records + ?Sized>(&self, records: &mut R) -> Option<Result<Reply, R::Error>> {
        if let Self::Call(call) = self {
            return self.is_read().then(|| call.read(records));
        }
        match strings::read(self, records) {
            Some(Ok(refused @ Reply::Error(ReplyError::WrongType))) => {
                Some(large_strings::read(self, records).map(|it| it.unwrap_or(refused)))
            }
            None => keys::read(self, records).or_else(|| optimistic::read(self, records)),
            reply => reply,
        }
    }
}

pub(crate) fn encode(command: &Command<'_>, buf: &mut BytesMut) {
    if let Command::Call(call) = command {
        return call.encode(buf);
    }
    strings::encode(command, buf)
        .or_else(|| keys::encode(command, buf))
        .or_else(|| databases::encode(command, buf))
        .or_else(|| optimistic::encode(command, buf))
        .or_else(|| locks::encode(command, buf))
        .expect(HAS_A_ROW);
}

/// Decodes what follows an opcode; `None` if no data type has it.
pub(crate) fn decode<'a>(
    opcode: u8,
    input: &mut &'a [u8],
) -> Result<Option<Command<'a>>, DecodeError> {
    if opcode == CALL {
        return Ok(Some(Command::Call(Call::decode(input)?)));
    }
    if let Some(command) = strings::decode(opcode, input)? {
        return Ok(Some(command));
    }
    if let Some(command) = keys::decode(opcode, input)? {
        return Ok(Some(command));
    }
    if let Some(command) = databases::decode(opcode, input)? {
        return Ok(Some(command));
    }
    if let Some(command) = optimistic::decode(opcode, input)? {
        return Ok(Some(command));
    }
    locks::decode(opcode, input)
}

pub(crate) fn execute<T: Table>(
    command: &Command<'_>,
    execution: &mut Execution<'_, T>,
) -> Result<Reply, T::Error> {
    if let Command::Call(call) = command {
        return call.execute(execution);
    }
    let reply = strings::execute(command, execution)
        .or_else(|| keys::execute(command, execution))
        .or_else(|| databases::execute(command, execution))
        .or_else(|| optimistic::execute(command, execution))
        .or_else(|| locks::execute(command, execution))
        .or_else(|| command.read(execution))
        .expect(HAS_A_ROW)?;
    if matches!(reply, Reply::Error(ReplyError::WrongType | ReplyError::TooLarge)) {
        return Ok(large_strings::execute(command, execution)?.unwrap_or(reply));
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::opcode::{FENCED, MIGRATION, ONCE, PART, READ, RESTORE, SYSTEM, TRANSACTION};

    #[test]
    fn no_opcode_is_used_twice() {
        let others = [TRANSACTION, ONCE, FENCED, SYSTEM, MIGRATION, PART, READ, RESTORE, CALL];
        for opcode in 0..=u8::MAX {
            let decoded = [
                strings::decode(opcode, &mut &[][..]),
                keys::decode(opcode, &mut &[][..]),
                databases::decode(opcode, &mut &[][..]),
                optimistic::decode(opcode, &mut &[][..]),
                locks::decode(opcode, &mut &[][..]),
            ];
            let rows = decoded.iter().filter(|it| **it != Ok(None)).count();
            let is_other = others.contains(&opcode) || opcode == strings::SET;
            assert!(rows + usize::from(is_other) <= 1, "opcode {opcode}");
        }
    }
}
