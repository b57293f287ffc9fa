//! Finds the command of a request, or the reason to reject it.

use kv_commands::{Command, Lookup, Spec, unknown};
use kv_node::api::Feature;
use resp::Request;

use crate::denials::Reason;
use crate::error::{CommandError, check_lengths};
use crate::session::Frontend;

/// Why a command may not run, with what `ACL LOG` shows.
pub(super) struct Denial {
    pub(super) error: CommandError,
    pub(super) reason: Option<(Reason, Vec<u8>)>,
}

/// Why a request is rejected.
pub(super) enum Rejected {
    Error(CommandError),
    /// The client may not run it.
    Denied(Box<Denial>),
    /// It must wait for eviction, and is then decoded again.
    Throttled,
    /// An HTTP request, perhaps from a browser in a cross-protocol attack.
    Hangup,
}

impl From<CommandError> for Rejected {
    fn from(error: CommandError) -> Self {
        Self::Error(error)
    }
}

/// The command that a request names, if it is known and its arity matches.
#[inline]
pub(super) fn check(frontend: &Frontend, request: &Request<'_>) -> Result<Command, Rejected> {
    match frontend.commands.lookup(request) {
        Lookup::Known(command) if command.spec.accepts(request.len()) => {
            check_lengths(command.spec, request)?;
            check_level(frontend, command.spec, request)?;
            Ok(command)
        }
        Lookup::Known(command) => {
            Err(Rejected::Error(CommandError::wrong_arity(command.spec.name)))
        }
        Lookup::UnknownCommand if unknown::is_http(&request[0]) => Err(Rejected::Hangup),
        Lookup::UnknownCommand => Err(Rejected::Error(unknown::command(request))),
        Lookup::UnknownSubcommand(container) => {
            Err(Rejected::Error(unknown::subcommand(container.name, request)))
        }
    }
}

/// Refuses an option that some node may not understand yet.
#[inline]
pub(crate) fn check_level(
    frontend: &Frontend,
    spec: &Spec,
    request: &Request<'_>,
) -> Result<(), CommandError> {
    let Some(op) = spec.op.filter(|op| op.has_level_13_options()) else { return Ok(()) };
    if frontend.handle.database().supports(Feature::Level13) {
        return Ok(());
    }
    let args = Vec::from_iter([op.name.as_bytes()].into_iter().chain(request.iter().skip(1)));
    if op.needs_level_13(&args) {
        return Err(CommandError::generic(format!(
            "this option of '{}' needs feature level 13: finish the upgrade of all nodes",
            op.name
        )));
    }
    Ok(())
}
