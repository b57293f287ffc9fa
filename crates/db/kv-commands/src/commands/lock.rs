//! Locks. A lock's name counts as a key in ACL rules. The connection runs the commands that wait.

use kv_core::types::locks::check_ttl;
use kv_core::{Batch, Claimant, Command, Fence, LockCommand};
use resp::Request;

use crate::arguments::{lock_name, unsigned};
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::reply::Shape;
use crate::spec::{Control, Spec};

fn unlock(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    batch.push(&Command::Lock(LockCommand::Release {
        name: lock_name(&request[1])?,
        who: Claimant::Token(unsigned(&request[2])?),
    }));
    Ok(Shape::Plain)
}

fn extend(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let fence = Fence { name: lock_name(&request[1])?, token: unsigned(&request[2])? };
    let ttl_ms = unsigned(&request[3])?;
    check_ttl(ttl_ms).map_err(CommandError::generic)?;
    batch.push(&Command::Lock(LockCommand::Renew { fence, ttl_ms }));
    Ok(Shape::Plain)
}

const FAST: Flags = Flags::FAST.with(Flags::UNQUALIFIED);

pub(crate) const SPECS: &[Spec] = &[
    Spec::control("kontiki.lock", -4, Control::Lock)
        .flags(Flags::WRITE.with(Flags::BLOCKING).with(Flags::NOSCRIPT).with(Flags::UNQUALIFIED))
        .keys(Keys::ONE)
        .docs(
            "generic",
            "7.2.0",
            "Acquires a lock, optionally waiting for it, and returns its fencing token.",
        ),
    Spec::write("kontiki.extend", 4, extend).flags(FAST).keys(Keys::ONE).docs(
        "generic",
        "7.2.0",
        "Renews a lock.",
    ),
    Spec::write("kontiki.unlock", 3, unlock).flags(FAST).keys(Keys::ONE).docs(
        "generic",
        "7.2.0",
        "Frees a lock.",
    ),
    Spec::control("kontiki.fence", -4, Control::Fence)
        .flags(Flags::NOSCRIPT.with(Flags::LOADING).with(Flags::STALE))
        .keys(Keys::ONE)
        .docs("transactions", "7.2.0", "Runs a command only while a lock is held under a token."),
];
