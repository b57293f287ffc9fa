//! Locks: their opcodes, what each one does, and the limits of their arguments.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use crate::command::Command;
use crate::effects::Effect;
use crate::execution::{Execution, integer};
use crate::limits::{LOCK_NAME_BYTES_MAX, LOCK_OWNER_BYTES_MAX, LOCK_TTL_MS_MAX, LOCK_TTL_MS_MIN};
use crate::lock::{Claimant, Fence, LockCommand, Turn};
use crate::opcode::{Description, Permission, opcodes};
use crate::reply::Reply;
use crate::table::Table;
use crate::wire::{DecodeError, Field, Number, Text, take_u8, unknown};

pub(crate) const NAME: Text = Text("the name of a lock", LOCK_NAME_BYTES_MAX);
pub(crate) const TOKEN: Number = Number("a token");
const OWNER: Text = Text("the owner of a lock", LOCK_OWNER_BYTES_MAX);
const MILLIS: Number = Number("a time");

opcodes! {
    on execution {
        23 => [Command::Lock(LockCommand::Acquire { name, owner, ttl_ms, wait_ms })]
            (name: NAME, owner: OWNER, ttl_ms: MILLIS, wait_ms: MILLIS),
            Description::writes("LOCK", "lock")
                .permission(Permission::Lock { command: "kontiki.lock", name }),
            Ok(execution.acquire((name, owner), *ttl_ms, *wait_ms));

        24 => [Command::Lock(LockCommand::Renew { fence: Fence { name, token }, ttl_ms })]
            (name: NAME, token: TOKEN, ttl_ms: MILLIS),
            Description::frees("EXTEND", "extend lock")
                .permission(Permission::Lock { command: "kontiki.extend", name }),
            Ok(execution.renew(Fence { name, token: *token }, *ttl_ms));

        25 => [Command::Lock(LockCommand::Release { name, who })]
            (name: NAME, who: ClaimantField),
            Description::frees("UNLOCK", "unlock")
                .permission(Permission::Lock { command: "kontiki.unlock", name }),
            Ok(execution.release(name, *who));
    }
}

/// Checks the name of a lock.
///
/// # Errors
///
/// A message for the client, if it is empty or too long.
pub fn check_name(name: &[u8]) -> Result<(), String> {
    check_length(&NAME, name)
}

/// Checks the owner of a lock.
///
/// # Errors
///
/// A message for the client, if it is empty or too long.
pub fn check_owner(owner: &[u8]) -> Result<(), String> {
    check_length(&OWNER, owner)
}

/// Checks the time for which a lock is taken or renewed.
///
/// # Errors
///
/// A message for the client, if it is too short or too long.
pub fn check_ttl(ttl_ms: u64) -> Result<(), String> {
    if (LOCK_TTL_MS_MIN..=LOCK_TTL_MS_MAX).contains(&ttl_ms) {
        return Ok(());
    }
    Err("the time to live of a lock must be between 100 ms and 24 hours".to_owned())
}

fn check_length(&Text(what, bytes_max): &Text, bytes: &[u8]) -> Result<(), String> {
    match bytes.len() {
        length if (1..=bytes_max).contains(&length) => Ok(()),
        length => Err(format!("{what} has 1 to {bytes_max} bytes, not {length}")),
    }
}

struct ClaimantField;

impl<'a> Field<'a> for ClaimantField {
    type Value = Claimant<'a>;

    fn put(&self, buf: &mut BytesMut, who: &Claimant<'a>) {
        match who {
            Claimant::Token(token) => {
                buf.put_u8(1);
                TOKEN.put(buf, token);
            }
            Claimant::Owner(owner) => {
                buf.put_u8(2);
                OWNER.put(buf, owner);
            }
        }
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<Claimant<'a>, DecodeError> {
        match take_u8(input, "who")? {
            1 => TOKEN.take(input).map(Claimant::Token),
            2 => OWNER.take(input).map(Claimant::Owner),
            tag => Err(unknown("claimant of a lock", tag)),
        }
    }
}

impl<T: Table> Execution<'_, T> {
    fn acquire(&mut self, claim: (&[u8], &[u8]), ttl_ms: u64, wait_ms: u64) -> Reply {
        match Arc::make_mut(self.locks).acquire(self.time.now_ms(), claim, ttl_ms, wait_ms) {
            Ok(Turn::Holds(token)) => Reply::Version(token),
            Ok(Turn::Waits(before)) => integer(before),
            Ok(Turn::Out) => Reply::Nil,
            Err(error) => Reply::Error(error),
        }
    }

    fn renew(&mut self, fence: Fence<'_>, ttl_ms: u64) -> Reply {
        let renewed = Arc::make_mut(self.locks).renew(self.time.now_ms(), fence, ttl_ms);
        renewed.map_or_else(Reply::Error, |()| Reply::Ok)
    }

    fn release(&mut self, name: &[u8], who: Claimant<'_>) -> Reply {
        let (was_held, passed) = Arc::make_mut(self.locks).release(self.time.now_ms(), name, who);
        if let Some(passed) = passed {
            self.table.emit(Effect::LockGranted(&passed));
        }
        Reply::Integer(i64::from(was_held))
    }
}
