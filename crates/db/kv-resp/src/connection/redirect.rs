//! `MOVED`: redirects cluster clients to the node that leads the slot of a key.
//!
//! `ASK` is never needed: a migrated slot changes its group in one log entry.

use core::sync::atomic::Ordering;

use kv_commands::Command;
use kv_core::eviction::Pressure;
use kv_core::hash_slot;
use resp::Request;

use super::Rejected;
use super::auth::{Auth, admit};
use super::transaction::is_exec;
use crate::clients::Client;
use crate::error::CommandError;
use crate::eviction::OUT_OF_MEMORY;
use crate::session::Frontend;

/// As [`admit`], unless `maxmemory` is reached or the client must be redirected.
#[inline]
pub(super) fn admit_here(
    frontend: &Frontend,
    client: &Client,
    auth: &Auth,
    database: u8,
    request: &Request<'_>,
) -> Result<Command, Rejected> {
    let command = admit(frontend, auth, Some(database), request)?;
    match frontend.pressure_on(command.spec, request) {
        Pressure::Admit => {}
        Pressure::Wait => return Err(Rejected::Throttled),
        Pressure::Refuse => return Err(OUT_OF_MEMORY.into()),
    }
    // The queued commands are here, wherever the lock of a fenced `EXEC` is.
    if !frontend.redirects
        || command.spec.prefix_len().is_some() && is_exec(&frontend.commands, request)
    {
        return Ok(command);
    }
    let moved = elsewhere(frontend, client, command, request).map(Rejected::Error);
    moved.map_or(Ok(command), Err)
}

/// The redirection for a command, if another node leads its first key's slot. That node fetches the
/// other keys.
fn elsewhere(
    frontend: &Frontend,
    client: &Client,
    command: Command,
    request: &Request<'_>,
) -> Option<CommandError> {
    let spec = command.spec;
    let key = spec.keys_of(request).next()?;
    // A client that accepts stale reads is served locally.
    if spec.is_read() && client.read_only.load(Ordering::Relaxed) {
        return None;
    }
    let slot = hash_slot(key);
    let place = frontend.handle.monitor().leader_elsewhere(slot)?;
    let error = format!("MOVED {slot} {}:{}", place.host, place.port);
    Some(CommandError::new(error))
}
