//! Encoding of locks and fences. Tags are never reused.

use bytes::{BufMut, BytesMut};

use super::command::{ACQUIRE, FENCED, ONCE, RELEASE, RENEW, RESTORE};
use super::{DecodeError, put_number, put_string, take_number, take_string, take_u8};
use crate::command::Command;
use crate::limits::{LOCK_NAME_BYTES_MAX, LOCK_OWNER_BYTES_MAX};
use crate::lock::{Claimant, Fence, Fenced, LockCommand};

const TOKEN: u8 = 1;
const OWNER: u8 = 2;

pub(super) fn put_lock(buf: &mut BytesMut, command: &LockCommand<'_>) {
    match *command {
        LockCommand::Acquire {
            name,
            owner,
            ttl_ms,
            wait_ms,
        } => {
            buf.put_u8(ACQUIRE);
            put_string(buf, name);
            put_string(buf, owner);
            put_number(buf, ttl_ms);
            put_number(buf, wait_ms);
        }
        LockCommand::Renew { fence, ttl_ms } => {
            buf.put_u8(RENEW);
            put_string(buf, fence.name);
            put_number(buf, fence.token);
            put_number(buf, ttl_ms);
        }
        LockCommand::Release { name, who } => {
            buf.put_u8(RELEASE);
            put_string(buf, name);
            match who {
                Claimant::Token(token) => {
                    buf.put_u8(TOKEN);
                    put_number(buf, token);
                }
                Claimant::Owner(owner) => {
                    buf.put_u8(OWNER);
                    put_string(buf, owner);
                }
            }
        }
    }
}

pub(super) fn take_lock<'a>(
    opcode: u8,
    input: &mut &'a [u8],
) -> Result<LockCommand<'a>, DecodeError> {
    let name = take_name(input)?;
    Ok(match opcode {
        ACQUIRE => LockCommand::Acquire {
            name,
            owner: take_owner(input)?,
            ttl_ms: take_number(input, "a time")?,
            wait_ms: take_number(input, "a time")?,
        },
        RENEW => LockCommand::Renew {
            fence: Fence {
                name,
                token: take_number(input, "a token")?,
            },
            ttl_ms: take_number(input, "a time")?,
        },
        _ => LockCommand::Release {
            name,
            who: match take_u8(input, "who")? {
                TOKEN => Claimant::Token(take_number(input, "a token")?),
                OWNER => Claimant::Owner(take_owner(input)?),
                value => {
                    let (what, value) = ("claimant of a lock", u64::from(value));
                    return Err(DecodeError::Unknown { what, value });
                }
            },
        },
    })
}

/// Everything but the command.
pub(crate) fn put_fence(buf: &mut BytesMut, fence: Fence<'_>) {
    buf.put_u8(FENCED);
    put_string(buf, fence.name);
    put_number(buf, fence.token);
}

pub(super) fn take_fenced<'a>(input: &mut &'a [u8]) -> Result<Fenced<'a>, DecodeError> {
    let fence = Fence {
        name: take_name(input)?,
        token: take_number(input, "a token")?,
    };
    // One level only: bytes from outside must not choose how deep this goes. And a repeated request
    // gets its answer whatever became of the lock, so its name stands before the fence.
    if let Some(&opcode @ (FENCED | ONCE | RESTORE)) = input.first() {
        let (what, value) = ("opcode behind a fence", u64::from(opcode));
        return Err(DecodeError::Unknown { what, value });
    }
    let command = Command::decode(input)?;
    Ok(Fenced { fence, command })
}

fn take_name<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    take_string(input, "the name of a lock", LOCK_NAME_BYTES_MAX)
}

fn take_owner<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    take_string(input, "the owner of a lock", LOCK_OWNER_BYTES_MAX)
}
