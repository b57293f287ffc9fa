//! Errors for unknown commands.

use resp::Request;

use crate::arguments::{QUOTED_BYTES_MAX, from, quoted, text};
use crate::error::CommandError;

/// The error for a command that doesn't exist, with the beginning of its arguments.
#[must_use]
pub fn command(request: &Request<'_>) -> CommandError {
    let mut arguments = String::new();
    for argument in from(request, 1) {
        if arguments.len() >= QUOTED_BYTES_MAX {
            break;
        }
        let room = QUOTED_BYTES_MAX - arguments.len();
        arguments += &format!("'{}' ", text(&argument[..argument.len().min(room)]));
    }
    let name = quoted(&request[0]);
    CommandError::new(format!(
        "ERR unknown command '{name}', with args beginning with: {arguments}"
    ))
}

/// The error for a subcommand that doesn't exist.
#[must_use]
pub fn subcommand(container: &str, request: &Request<'_>) -> CommandError {
    CommandError::new(format!(
        "ERR unknown subcommand '{}'. Try {} HELP.",
        quoted(&request[1]),
        container.to_ascii_uppercase()
    ))
}

/// Returns true for the first line of an HTTP request, or its host header. A web page can make a
/// browser send one to a local port, with commands in the body.
#[must_use]
pub fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}
