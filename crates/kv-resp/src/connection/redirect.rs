//! `MOVED`: clients for clusters hear where the keys of a command are, and learn it.
//!
//! `ASK` is never due: a slot is served by one group until, in one entry of the log, another one has all of it.

use core::sync::atomic::Ordering;

use kv_core::hash_slot;
use resp::Request;

use super::Rejected;
use super::pass::{Pass, admit};
use crate::clients::Client;
use crate::error::CommandError;
use crate::session::Door;
use crate::table::{Command, Handler};

/// As [`admit`], unless the client should go to another node.
#[inline]
pub(super) fn admit_here(
    door: &Door,
    client: &Client,
    pass: &Pass,
    request: &Request<'_>,
) -> Result<Command, Rejected> {
    let command = admit(door, pass, request)?;
    if !door.redirects {
        return Ok(command);
    }
    let moved = elsewhere(door, client, command, request).map(Rejected::Error);
    moved.map_or(Ok(command), Err)
}

/// Where a client should go with a command, if that is another node. The first key counts: who serves it also asks for
/// the others.
fn elsewhere(
    door: &Door,
    client: &Client,
    command: Command,
    request: &Request<'_>,
) -> Option<CommandError> {
    let spec = command.spec;
    let key = request.get(spec.keys.positions(request.len()).next()?)?;
    // Who is content with old values may read them here.
    if matches!(spec.handler, Handler::Read(_)) && client.read_only.load(Ordering::Relaxed) {
        return None;
    }
    let slot = hash_slot(key);
    let place = door.handle.monitor().leader_elsewhere(slot)?;
    let error = format!("MOVED {slot} {}:{}", place.host, place.port);
    Some(CommandError::new(error))
}
