//! Encoding of commands: the composite and protocol commands here, all others by their data type.

use bytes::{BufMut, BytesMut};

use super::fence::{put_fence, take_fenced};
use super::once::{put_name, take_once};
use super::read::{put_read, take_read};
use super::restore::{put_restore, take_restore};
use super::shards::{put_migration, put_part, take_migration, take_part};
use super::transaction::{put_transaction, take_transaction_up_to};
use crate::collections::Call;
use crate::command::{Command, Put};
use crate::limits::BATCH_COMMANDS_MAX;
use crate::opcode::{CALL, FENCED, MIGRATION, ONCE, PART, READ, RESTORE, SYSTEM, TRANSACTION};
use crate::system::{put_change, take_change};
use crate::types;
use crate::types::strings::{SET, encode_put};
use crate::wire::{DecodeError, take_key, take_u8, take_value, unknown};

impl<'a> Command<'a> {
    /// Appends the binary form.
    pub fn encode(&self, buf: &mut BytesMut) {
        match self {
            Self::Put(put) if put.is_plain() => encode_put(buf, put.key, put.value),
            Self::Transaction(transaction) => {
                buf.put_u8(TRANSACTION);
                put_transaction(buf, transaction);
            }
            Self::Once(once) => {
                put_name(buf, once.name);
                once.command.encode(buf);
            }
            Self::Fenced(fenced) => {
                put_fence(buf, fenced.fence);
                fenced.command.encode(buf);
            }
            Self::System(change) => {
                buf.put_u8(SYSTEM);
                put_change(buf, change);
            }
            Self::Shift(shift) => put_migration(buf, shift),
            Self::Part(part) => put_part(buf, part),
            Self::Read(read) => put_read(buf, read),
            Self::Restore(restore) => {
                buf.put_u8(RESTORE);
                put_restore(buf, restore);
            }
            data => types::encode(data, buf),
        }
    }

    /// Takes one command off the front of `input`.
    ///
    /// # Errors
    ///
    /// When the bytes are not a command within the limits; `input` is then undefined.
    #[inline]
    pub fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        Self::decode_up_to(input, BATCH_COMMANDS_MAX)
    }

    /// The same with another limit on the commands of a transaction.
    #[inline]
    pub(crate) fn decode_up_to(
        input: &mut &'a [u8],
        commands_max: usize,
    ) -> Result<Self, DecodeError> {
        let opcode = take_u8(input, "a command")?;
        if opcode == SET {
            let key = take_key(input)?;
            let value = take_value(input)?;
            return Ok(Self::Put(Put::new(key, value)));
        }
        if opcode == CALL {
            return Call::decode(input).map(Self::Call);
        }
        Self::decode_other(opcode, input, commands_max)
    }

    fn decode_other(
        opcode: u8,
        input: &mut &'a [u8],
        commands_max: usize,
    ) -> Result<Self, DecodeError> {
        Ok(match opcode {
            TRANSACTION => {
                Self::Transaction(Box::new(take_transaction_up_to(input, commands_max)?))
            }
            ONCE => Self::Once(Box::new(take_once(input, commands_max)?)),
            FENCED => Self::Fenced(Box::new(take_fenced(input, commands_max)?)),
            SYSTEM => Self::System(Box::new(take_change(input)?)),
            MIGRATION => Self::Shift(Box::new(take_migration(input)?)),
            PART => Self::Part(Box::new(take_part(input)?)),
            READ => Self::Read(Box::new(take_read(input)?)),
            RESTORE => Self::Restore(take_restore(input)?),
            _ => types::decode(opcode, input)?.ok_or_else(|| unknown("opcode", opcode))?,
        })
    }
}
