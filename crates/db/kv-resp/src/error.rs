//! Translates the node's errors into error replies.

pub(super) use kv_commands::CommandError;
use kv_commands::{Spec, has_valid_lengths};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_node::api::{ExecuteError, LockError, QueryError, ReadError};
use resp::Request;

/// The error of a command that can be neither queued nor run while a transaction is open.
pub(super) const NOT_IN_TRANSACTION: CommandError =
    CommandError::fixed("ERR Command not allowed inside a transaction");

/// Error replies for failures of the node. A trait, because [`CommandError`] is of another crate.
pub(super) trait FromNode {
    /// A failed write. Clients retry on the code (`CLUSTERDOWN`, `TRYAGAIN`) if it was not
    /// executed, and do not if it may have been.
    fn of_execute(error: ExecuteError) -> Self;

    /// A failed lock request.
    fn of_lock(error: LockError) -> Self;

    /// A failed read.
    fn of_read(error: ReadError) -> Self;

    /// A failed read-only command.
    fn of_query(error: QueryError) -> Self;
}

impl FromNode for CommandError {
    fn of_execute(error: ExecuteError) -> Self {
        match error {
            ExecuteError::NoLeader { .. } => Self::NO_LEADER,
            ExecuteError::Overloaded => {
                Self::fixed("TRYAGAIN too many writes are in flight: try again later")
            }
            ExecuteError::TooLarge { .. } => Self::COMMAND_TOO_LARGE,
            ExecuteError::ShuttingDown => {
                Self::fixed("CLUSTERDOWN this node is shutting down: try another one")
            }
            ExecuteError::DiskFull => Self::new(format!("OOM {error}")),
            ExecuteError::Unknown => Self::UNKNOWN,
        }
    }

    fn of_lock(error: LockError) -> Self {
        match error {
            LockError::Invalid { what } => Self::new(format!("ERR {what}")),
            LockError::Refused(error) => Self::of_reply(error, "kontiki.lock"),
            LockError::Execute(error) => Self::of_execute(error),
        }
    }

    fn of_read(error: ReadError) -> Self {
        match error {
            ReadError::NoLeader { .. } | ReadError::TimedOut => Self::NO_LEADER,
            // As a Redis replica replies that has lost its master and must not serve stale data.
            ReadError::TooOld { .. } => Self::new(format!("MASTERDOWN {error}")),
            ReadError::Overloaded => {
                Self::fixed("TRYAGAIN too many reads are in flight: try again later")
            }
            ReadError::Behind => Self::new(format!("CLUSTERDOWN {error}")),
            ReadError::ShuttingDown => {
                Self::fixed("CLUSTERDOWN this node is shutting down: try another one")
            }
        }
    }

    fn of_query(error: QueryError) -> Self {
        match error {
            QueryError::Barrier(error) => Self::of_read(error),
            QueryError::Routed(error) => Self::of_execute(error),
            QueryError::Storage(error) => Self::storage(error),
        }
    }
}

/// Refuses an argument that exceeds a record, unless it is a value that may be as long as a string.
#[inline]
pub(crate) fn check_lengths(spec: &Spec, request: &Request<'_>) -> Result<(), CommandError> {
    // The command after a token is checked by itself.
    if request.consumed() <= VALUE_BYTES_MAX || spec.prefix_len().is_some() {
        return Ok(());
    }
    match request.iter().map(<[u8]>::len).max().unwrap_or(0) {
        ..=VALUE_BYTES_MAX => Ok(()),
        _ if has_valid_lengths(spec, request) => Ok(()),
        bytes => Err(CommandError::generic(format!(
            "an argument of {bytes} bytes exceeds the limit of {VALUE_BYTES_MAX}"
        ))),
    }
}
