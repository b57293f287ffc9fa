//! The outcome of a call.

use core::error::Error;
use core::fmt;
use std::io;

use kv_proto::reason::{self, OUTCOME_KEY, OUTCOME_REJECTED};
use stdx::error::chain;
use tonic::{Code, ConnectError, Status};

/// The reason that the client itself gives a [`Failed`] if TLS with a trusted peer cannot be set
/// up.
pub(super) const UNTRUSTED: &str = "UNTRUSTED";

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a write may have been refused, or its outcome may be unknown"]
pub enum Outcome<T> {
    /// It is durable on a majority, and every later read sees it.
    Committed(T),
    /// It was certainly not executed, and never will be.
    Rejected(Failed),
    /// It may have been executed, may be executed later, or never. Only a read can tell.
    Unknown(Failed),
}

impl<T> Outcome<T> {
    /// Maps the result of a committed write.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Outcome<U> {
        match self {
            Self::Committed(answer) => Outcome::Committed(change(answer)),
            Self::Rejected(failed) => Outcome::Rejected(failed),
            Self::Unknown(failed) => Outcome::Unknown(failed),
        }
    }

    /// The result of a committed write.
    ///
    /// # Errors
    ///
    /// When it was not executed or may not have been; the error's text says which.
    pub fn committed(self) -> Result<T, Failed> {
        match self {
            Self::Committed(answer) => Ok(answer),
            Self::Rejected(failed) => Err(failed),
            Self::Unknown(failed) => Err(Failed {
                message: format!("the outcome is unknown: {}", failed.message).into(),
                ..failed
            }),
        }
    }
}

/// Why a call failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failed {
    /// The kind of failure.
    pub code: Code,
    /// A human-readable description.
    pub message: Box<str>,
    /// A machine-readable reason, as listed at the top of `kv.proto`; may be empty.
    pub reason: Box<str>,
}

impl Failed {
    pub(super) fn new(status: &Status) -> Self {
        // The underlying connection error is more useful than "transport error".
        let mut message = match status.message() {
            // As from a gRPC server of another kind.
            "" => status.code().description().to_owned(),
            message => message.to_owned(),
        };
        for cause in chain(status).skip(1) {
            let text = cause.to_string();
            if !message.contains(&text) {
                message = format!("{message}: {text}");
            }
        }
        Self {
            code: status.code(),
            message: message.into(),
            reason: reason::of_status(status).into(),
        }
    }

    /// As [`new`](Self::new), but names the address if it is unreachable.
    pub(super) fn at(address: &str, status: &Status) -> Self {
        let failed = Self::new(status);
        match chain(status).find_map(|cause| cause.downcast_ref::<io::Error>()) {
            Some(error) if was_not_sent(status) => {
                Self { message: format!("{address} can't be reached: {error}").into(), ..failed }
            }
            _ => failed,
        }
    }

    /// Whether a lock was lost: a write with its token was refused, or it can't be renewed.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        &*self.reason == reason::FENCED
    }

    /// Whether the request was never sent because TLS could not be established with a trusted peer.
    #[must_use]
    pub fn is_distrust(&self) -> bool {
        &*self.reason == UNTRUSTED
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for Failed {}

/// Whether a failed write was certainly not executed: the server reports so, or was never reached.
pub(super) fn was_not_executed(status: &Status) -> bool {
    let said = status.metadata().get(OUTCOME_KEY).is_some_and(|value| value == OUTCOME_REJECTED);
    let refused = matches!(
        status.code(),
        Code::InvalidArgument | Code::FailedPrecondition | Code::NotFound | Code::Unimplemented
    );
    said || refused || was_not_sent(status)
}

/// Whether the connection could not even be made.
pub(super) fn was_not_sent(status: &Status) -> bool {
    chain(status).any(<dyn Error>::is::<ConnectError>)
}

/// Whether the caller was refused before the saved reply of an earlier attempt was looked up. Any
/// other permanent rejection is the result of a write, whichever attempt received it.
pub(super) fn is_denial(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
}

/// Whether a retry of the write may succeed.
pub(super) fn may_work_later(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::ResourceExhausted)
}

/// Whether a read would fail the same way again, at any node.
pub(super) fn ends_read(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::Unimplemented
            | Code::OutOfRange
            | Code::Unauthenticated
            | Code::PermissionDenied
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(code: Code) -> Status {
        let mut status = Status::new(code, "");
        let value = OUTCOME_REJECTED.parse().unwrap();
        status.metadata_mut().insert(OUTCOME_KEY, value);
        status
    }

    #[test]
    fn a_read_of_the_wrong_type_is_not_retried() {
        assert!(ends_read(&Status::failed_precondition("not a string")));
        assert!(!ends_read(&Status::unavailable("no leader")));
    }

    #[test]
    fn only_what_the_server_vouches_for_is_tried_again() {
        assert!(was_not_executed(&marked(Code::Unavailable)));
        assert!(may_work_later(&marked(Code::Unavailable)));
        // A broken connection has the same code, but lacks the not-executed marker.
        assert!(!was_not_executed(&Status::unavailable("broken pipe")));
        assert!(!was_not_executed(&Status::aborted("leadership lost")));
        assert!(!was_not_executed(&Status::deadline_exceeded("too late")));
        assert!(!was_not_executed(&Status::cancelled("gone")));
        assert!(was_not_executed(&Status::invalid_argument("the key is empty")));
        assert!(!may_work_later(&Status::invalid_argument("the key is empty")));
    }
}
