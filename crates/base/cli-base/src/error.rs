//! Error output: the chain of causes, then a hint.

use std::fmt;
use std::io;

use rustix::io::Errno;

/// An error with a hint. It may be anywhere in the chain of causes.
#[derive(Debug)]
pub struct Hint {
    message: String,
    hint: String,
}

impl Hint {
    /// A message, and what the user can do about it.
    pub fn new(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { message: message.into(), hint: hint.into() }
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Hint {}

/// Prints `error:`, the causes under it, and `hint:` where one is known.
pub fn print(error: &anyhow::Error) {
    crate::log::announce(tracing::Level::ERROR, render(error));
}

fn render(error: &anyhow::Error) -> String {
    let mut text = format!("error: {error}");
    let mut last = error.to_string();
    for cause in error.chain().skip(1) {
        // Some libraries repeat their cause in their own message.
        let cause = cause.to_string();
        if !last.ends_with(&cause) {
            text.push_str(&format!("\n  because: {cause}"));
        }
        last = cause;
    }
    // Only anyhow's own downcast finds context values such as `Hint`.
    let hint = error.downcast_ref::<Hint>().map(|hint| hint.hint.as_str());
    if let Some(hint) = hint.or_else(|| error.chain().find_map(advice)) {
        text.push_str(&format!("\nhint: {hint}"));
    } else if has_io_error(error, io::ErrorKind::PermissionDenied) {
        let user = rustix::process::geteuid().as_raw();
        text.push_str(&format!(
            "\nhint: this process runs as user ID {user}: give that user access, or run as the owner"
        ));
    }
    text
}

/// The hint that a cause provides, if any.
fn advice<'a>(cause: &'a (dyn std::error::Error + 'static)) -> Option<&'a str> {
    if let Some(inner) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return advice(inner);
    }
    if cause.downcast_ref().and_then(Errno::from_io_error) == Some(Errno::MFILE) {
        return Some("raise the limit of open files: `ulimit -n`, or `LimitNOFILE` with systemd");
    }
    if let Some(hint) = cause.downcast_ref::<Hint>() {
        return Some(&hint.hint);
    }
    if let Some(error) = cause.downcast_ref::<listen::TlsError>() {
        return Some(error.hint());
    }
    if let Some(error) = cause.downcast_ref::<kv_client::service::ServiceError>() {
        return Some(error.hint());
    }
    cause.downcast_ref::<listen::Error>()?.hint()
}

/// Whether the reader of our output has closed the pipe.
#[must_use]
pub fn is_broken_pipe(error: &anyhow::Error) -> bool {
    has_io_error(error, io::ErrorKind::BrokenPipe)
}

fn has_io_error(error: &anyhow::Error, kind: io::ErrorKind) -> bool {
    error.chain().any(|cause| {
        // A JSON error does not give its I/O error as its source.
        let json = cause.downcast_ref().and_then(serde_json::Error::io_error_kind);
        json.or_else(|| cause.downcast_ref().map(io::Error::kind)) == Some(kind)
    })
}

#[cfg(test)]
mod tests {
    use anyhow::{Context as _, anyhow};

    use super::*;

    #[test]
    fn the_chain_and_the_hint_are_shown() {
        let error = anyhow!("connection refused")
            .context(Hint::new("cannot reach 127.0.0.1:1", "is the node running?"))
            .context("cannot read the key");
        assert_eq!(
            render(&error),
            "error: cannot read the key\n  because: cannot reach 127.0.0.1:1\n  \
             because: connection refused\nhint: is the node running?"
        );
    }

    #[test]
    fn a_cause_that_was_said_already_is_not_repeated() {
        let inner = io::Error::other("boom");
        let error = Err::<(), _>(inner).context("it failed: boom").unwrap_err();
        assert_eq!(render(&error), "error: it failed: boom");
    }

    #[test]
    fn a_broken_pipe_is_recognized_in_a_json_error() {
        let error = serde_json::Error::io(io::ErrorKind::BrokenPipe.into());
        assert!(is_broken_pipe(&error.into()));
    }

    #[test]
    fn a_refused_permission_names_the_user() {
        let error = anyhow::Error::from(io::Error::from(io::ErrorKind::PermissionDenied));
        assert!(render(&error.context("cannot open it")).contains("runs as user ID "));
    }

    #[test]
    fn too_many_open_files_name_the_limit() {
        let error = anyhow::Error::from(io::Error::from(Errno::MFILE));
        assert!(render(&error.context("cannot open it")).contains("hint: raise the limit"));
    }

    #[test]
    fn a_closed_pipe_is_recognised() {
        let error = anyhow::Error::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(is_broken_pipe(&error.context("cannot print")));
        assert!(!is_broken_pipe(&anyhow!("other")));
    }
}
