//! Encoding of idempotent requests: opcode, idempotency key, sequence, previous slot + 1 or 0,
//! reply retention in ms, command.

use bytes::{BufMut, BytesMut};

use crate::command::Command;
use crate::limits::REQUEST_NAME_BYTES_MAX;
use crate::once::{Once, RequestName};
use crate::opcode::{ONCE, RESTORE, SYSTEM};
use crate::slot::SLOT_COUNT;
use crate::wire::{DecodeError, put_number, put_string, take_number, take_string};

/// Encodes the fields that precede the command.
pub(crate) fn put_name(buf: &mut BytesMut, name: RequestName<'_>) {
    buf.put_u8(ONCE);
    put_request(buf, name);
}

pub(super) fn put_request(buf: &mut BytesMut, name: RequestName<'_>) {
    put_string(buf, name.bytes);
    put_number(buf, name.sequence);
    put_number(buf, name.previous.map_or(0, |slot| u64::from(slot) + 1));
    put_number(buf, name.keep_ms);
}

pub(super) fn take_request<'a>(input: &mut &'a [u8]) -> Result<RequestName<'a>, DecodeError> {
    let bytes = take_string(input, "an idempotency key", REQUEST_NAME_BYTES_MAX)?;
    let sequence = take_number(input, "a sequence number")?;
    let previous = match take_number(input, "a slot")? {
        0 => None,
        number => match u16::try_from(number - 1) {
            Ok(slot) if slot < SLOT_COUNT => Some(slot),
            _ => {
                let (what, value) = ("slot", number - 1);
                return Err(DecodeError::Unknown { what, value });
            }
        },
    };
    let keep_ms = take_number(input, "a time")?;
    Ok(RequestName { bytes, sequence, previous, keep_ms })
}

pub(super) fn take_once<'a>(
    input: &mut &'a [u8],
    commands_max: usize,
) -> Result<Once<'a>, DecodeError> {
    let name = take_request(input)?;
    // No nesting: untrusted input must not control the recursion depth.
    if let Some(&opcode @ (ONCE | RESTORE | SYSTEM)) = input.first() {
        let (what, value) = ("opcode of an idempotent request", u64::from(opcode));
        return Err(DecodeError::Unknown { what, value });
    }
    let command = Command::decode_up_to(input, commands_max)?;
    Ok(Once { name, command })
}
