//! Errors for unknown commands.

use resp::Request;

use crate::arguments::{from, text};
use crate::error::CommandError;

/// Bytes of the name and of all arguments that the error quotes.
const QUOTED_BYTES_MAX: usize = 128;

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
    let name = &request[0];
    let name = text(&name[..name.len().min(QUOTED_BYTES_MAX)]);
    CommandError::new(format!(
        "ERR unknown command '{name}', with args beginning with: {arguments}"
    ))
}

/// The error for a subcommand that doesn't exist.
#[must_use]
pub fn subcommand(container: &str, request: &Request<'_>) -> CommandError {
    let word = &request[1];
    CommandError::new(format!(
        "ERR unknown subcommand '{}'. Try {} HELP.",
        text(&word[..word.len().min(QUOTED_BYTES_MAX)]),
        container.to_ascii_uppercase()
    ))
}

/// Returns true for the first line of an HTTP request, or its host header. A web page can make a
/// browser send one to a local port, with commands in the body.
#[must_use]
pub fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}
