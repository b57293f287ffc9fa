//! Locks. The connection runs what has to wait. Whoever has a right to a key has it to the lock of that name, so
//! names stand where keys do.

use core::time::Duration;

use kv_core::{Batch, Claimant, Command, Fence, LockCommand};
use kv_node::node::locks::{check_name, check_ttl};
use resp::Request;

use crate::arguments::integer;
use crate::error::CommandError;
use crate::table::{Control, Flags, Keys, Shape, Spec};

/// A token, as `KONTIKI.LOCK` gave it.
pub(crate) fn token(argument: &[u8]) -> Result<u64, CommandError> {
    u64::try_from(integer(argument)?).map_err(|_| CommandError::NOT_AN_INTEGER)
}

/// A time in milliseconds.
pub(crate) fn span(argument: &[u8]) -> Result<Duration, CommandError> {
    let millis = u64::try_from(integer(argument)?).map_err(|_| CommandError::NOT_AN_INTEGER)?;
    Ok(Duration::from_millis(millis))
}

fn unlock(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    check_name(&request[1]).map_err(CommandError::of_lock)?;
    batch.push(&Command::Lock(LockCommand::Release {
        name: &request[1],
        who: Claimant::Token(token(&request[2])?),
    }));
    Ok(Shape::Plain)
}

fn extend(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    check_name(&request[1]).map_err(CommandError::of_lock)?;
    let fence = Fence {
        name: &request[1],
        token: token(&request[2])?,
    };
    let ttl_ms = check_ttl(span(&request[3])?).map_err(CommandError::of_lock)?;
    batch.push(&Command::Lock(LockCommand::Renew { fence, ttl_ms }));
    Ok(Shape::Plain)
}

pub(super) const SPECS: &[Spec] = &[
    Spec::control("kontiki.lock", -4, Control::Lock)
        .flags(Flags::WRITE.with(Flags::BLOCKING).with(Flags::NOSCRIPT))
        .keys(Keys::ONE)
        .docs(
            "generic",
            "7.2.0",
            "Takes a lock, waiting for it if asked to, and answers with its token.",
        ),
    Spec::write("kontiki.extend", 4, extend)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("generic", "7.2.0", "Holds a lock for longer."),
    Spec::write("kontiki.unlock", 3, unlock)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("generic", "7.2.0", "Frees a lock."),
    Spec::control("kontiki.fence", -4, Control::Fence)
        .flags(Flags::NOSCRIPT.with(Flags::LOADING).with(Flags::STALE))
        .keys(Keys::ONE)
        .docs(
            "transactions",
            "7.2.0",
            "Runs a command only while a lock is held under a token.",
        ),
];
