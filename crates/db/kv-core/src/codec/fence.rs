//! Encoding of fenced commands: opcode, lock, fencing token, command.

use bytes::{BufMut, BytesMut};

use crate::command::Command;
use crate::lock::{Fence, Fenced};
use crate::opcode::{FENCED, ONCE, RESTORE};
use crate::types::locks::{NAME, TOKEN};
use crate::wire::{DecodeError, Field as _, put_number, put_string};

/// Encodes the fields that precede the command.
pub(crate) fn put_fence(buf: &mut BytesMut, fence: Fence<'_>) {
    buf.put_u8(FENCED);
    put_string(buf, fence.name);
    put_number(buf, fence.token);
}

pub(super) fn take_fenced<'a>(
    input: &mut &'a [u8],
    commands_max: usize,
) -> Result<Fenced<'a>, DecodeError> {
    let fence = Fence { name: NAME.take(input)?, token: TOKEN.take(input)? };
    // No nesting: untrusted input must not control the recursion depth. Also, a retry gets its
    // saved reply even if the lock was lost, so the idempotency key precedes the fence.
    if let Some(&opcode @ (FENCED | ONCE | RESTORE)) = input.first() {
        let (what, value) = ("opcode behind a fence", u64::from(opcode));
        return Err(DecodeError::Unknown { what, value });
    }
    let command = Command::decode_up_to(input, commands_max)?;
    Ok(Fenced { fence, command })
}
