//! Machine-readable error reasons: `google.rpc.ErrorInfo` in the status's details.
//!
//! gRPC codes are too coarse. Retry layers take `ABORTED` to mean "not executed", but here the
//! write may have been; the reason distinguishes the cases. The messages are the subset of Google's
//! that is needed.

use prost::Message;
use tonic::{Code, Status};

/// The metadata key under which an error names the leader's gRPC listener.
pub const LEADER_KEY: &str = "kontiki-leader";

/// The response metadata key for a session's idempotent write in a sharded cluster. Its value,
/// `FIRST-LAST`, is the contiguous slot range around the saved reply that the same group owns.
pub const SLOTS_KEY: &str = "kontiki-slots";

/// The metadata key that the server sets to [`OUTCOME_REJECTED`] to guarantee that a failed write
/// was not executed.
pub const OUTCOME_KEY: &str = "kontiki-outcome";

/// See [`OUTCOME_KEY`].
pub const OUTCOME_REJECTED: &str = "rejected";

/// The metadata key of a request that a service makes for its state in database 0. From feature
/// level 13, such a request is refused with the reason [`OLD_NAMES`].
pub const OLD_NAMES_KEY: &str = "kontiki-old-names";

/// See [`OLD_NAMES_KEY`].
pub const OLD_NAMES: &str = "OLD_NAMES";

/// The domain of the reasons.
const DOMAIN: &str = "kontiki";
const ERROR_INFO: &str = "type.googleapis.com/google.rpc.ErrorInfo";

/// The write may have been executed, or may still be.
pub const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";

/// The lock is not held with the request's fencing token.
pub const FENCED: &str = "FENCED";

#[derive(Clone, PartialEq, Message)]
struct RichStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct ErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    domain: String,
}

/// A status with a machine-readable reason.
#[must_use]
pub fn failed(code: Code, message: impl Into<String>, reason: &str) -> Status {
    let message = message.into();
    let info = ErrorInfo { reason: reason.to_owned(), domain: DOMAIN.to_owned() };
    let rich = RichStatus {
        code: code.into(),
        message: message.clone(),
        details: vec![Any { type_url: ERROR_INFO.to_owned(), value: info.encode_to_vec() }],
    };
    Status::with_details(code, message, rich.encode_to_vec().into())
}

/// The reason in a status; empty if there is none.
#[must_use]
pub fn of_status(status: &Status) -> String {
    let rich = RichStatus::decode(status.details()).unwrap_or_default();
    let infos = rich.details.iter().filter(|any| any.type_url == ERROR_INFO);
    let mut infos = infos.filter_map(|any| ErrorInfo::decode(&*any.value).ok());
    let info = infos.find(|info| info.domain == DOMAIN);
    info.map(|info| info.reason).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_details_are_what_other_languages_read() {
        let status = failed(Code::Aborted, "lost", OUTCOME_UNKNOWN);
        assert_eq!((status.code(), status.message()), (Code::Aborted, "lost"));
        assert_eq!(of_status(&status), OUTCOME_UNKNOWN);
        assert_eq!(of_status(&Status::aborted("lost")), "");
        // As encoded by Google's Python classes.
        let expected = b"\x08\x0a\x12\x04lost\x1aF\x0a(type.googleapis.com/google.rpc.ErrorInfo\
            \x12\x1a\x0a\x0fOUTCOME_UNKNOWN\x12\x07kontiki";
        assert_eq!(
            status.details().escape_ascii().to_string(),
            expected.escape_ascii().to_string()
        );
    }
}
