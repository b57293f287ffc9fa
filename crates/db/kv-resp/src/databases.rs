//! The requests that select a database or change whole ones.

use kv_commands::{Role, Spec};
use kv_core::{Batch, Command, Reply, ReplyError};
use kv_node::api::Database;
use resp::Request;

use crate::error::{CommandError, FromNode as _};

/// A flush or a swap is refused while many earlier ones have records left to move. The router
/// retries for some seconds, and is asked this many times.
const ATTEMPTS_MAX: usize = 120;

/// The database that a request selects, if it is a `SELECT` that will succeed.
pub(crate) fn selected_by(spec: &Spec, request: &Request<'_>) -> Option<u8> {
    (spec.role == Role::Select).then(|| kv_commands::databases::number(&request[1]).ok())?
}

/// Returns true for the commands that must go through [`run_change`].
#[inline]
pub(crate) fn is_changed_by(spec: &Spec) -> bool {
    matches!(spec.role, Role::FlushDatabase | Role::SwapDatabases)
}

/// Runs a batch of one `FLUSHDB` or `SWAPDB`, once the earlier ones leave room for it. Returns `None`
/// for any other batch, and if that takes too long: the caller then runs it.
pub(crate) async fn run_change(
    database: &Database,
    batch: &Batch,
) -> Result<Option<Reply>, CommandError> {
    if !batch.each().any(|(mut command, _)| matches!(command.unwrapped(), Command::Database(_))) {
        return Ok(None);
    }
    for _ in 1..ATTEMPTS_MAX {
        let mut replies =
            database.execute(batch.clone()).await.map_err(CommandError::of_execute)?;
        if replies != [Reply::Error(ReplyError::Held)] {
            return replies.pop().ok_or(CommandError::NO_REPLY).map(Some);
        }
    }
    Ok(None)
}
