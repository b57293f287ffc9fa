//! Replies of logged commands beyond [`ANSWER_BYTES_MAX`].
//!
//! A transaction cannot be undone, and may delete what it has read, so its reply must be delivered.
//! A command whose reply is too large has changed nothing, and runs again with the limit
//! [`crate::limits::LOGGED_REPLY_BYTES_MAX`]. Only the replica that answers the client builds such
//! a reply, so no replica saves it, and a replay needs no memory for it.
//!
//! That replica builds it only if it cannot be [pinned](crate::pinned).

use crate::execution::Execution;
use crate::limits::ANSWER_BYTES_MAX;
use crate::reply::{Reply, ReplyError};
use crate::table::Table;

/// Runs a command again that was refused for the size of its reply.
#[cold]
pub(crate) fn rerun<'t, T: Table>(
    execution: &mut Execution<'t, T>,
    is_read: bool,
    run: impl FnOnce(&mut Execution<'t, T>) -> Result<Reply, T::Error>,
) -> Result<Reply, T::Error> {
    let refused = Ok(Reply::Error(ReplyError::AnswerTooLarge));
    // An overlay has a limit of its own.
    if !execution.allowance.rules.has_large_replies()
        || execution.table.output_bytes_max() > ANSWER_BYTES_MAX
    {
        return refused;
    }
    let (wanted, has_client) = (execution.wanted, execution.allowance.reply.has_client);
    (execution.wanted, execution.allowance.reply.is_rerun) = (wanted && has_client, true);
    let reply = if is_read && !has_client { refused } else { run(execution) };
    (execution.wanted, execution.allowance.reply.is_rerun) = (wanted, false);
    // All replicas know whether a write has failed, but not whether a read has.
    execution.allowance.reply.is_large |= is_read || !matches!(reply, Ok(Reply::Error(_)));
    reply
}
