//! Errors as gRPC status codes, with the leader's address where it helps.

use engine::EngineError;
use kv_core::ReplyError;
use kv_node::api::push::OverLimit;
use kv_node::api::{AdminError, ExecuteError, Handle, LockError, ReadError};
use kv_proto::reason::{
    FENCED, LEADER_KEY, OUTCOME_KEY, OUTCOME_REJECTED, OUTCOME_UNKNOWN, failed,
};
use stdx::error::chain;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// Marks an error of a write that was certainly not executed.
pub(super) fn rejected(mut status: Status) -> Status {
    let value = MetadataValue::from_static(OUTCOME_REJECTED);
    status.metadata_mut().insert(OUTCOME_KEY, value);
    status
}

/// Adds the leader's address to a response, unless this node leads.
pub(super) fn name_leader(metadata: &mut MetadataMap, handle: &Handle) {
    if !handle.monitor().is_leading()
        && let Some((_, Some(address))) = handle.monitor().leader()
        && let Ok(address) = address.parse()
    {
        metadata.insert(LEADER_KEY, address);
    }
}

/// Adds the leader's address to an error.
fn with_leader(mut status: Status, handle: &Handle) -> Status {
    if let Some((_, Some(address))) = handle.monitor().leader()
        && let Ok(address) = address.parse()
    {
        status.metadata_mut().insert(LEADER_KEY, address);
    }
    status
}

pub(super) fn of_execute(error: ExecuteError, handle: &Handle) -> Status {
    let (code, reason) = match error {
        ExecuteError::NoLeader { .. } => (Code::Unavailable, "NO_LEADER"),
        ExecuteError::ShuttingDown => (Code::Unavailable, "SHUTTING_DOWN"),
        ExecuteError::Overloaded => (Code::ResourceExhausted, "OVERLOADED"),
        ExecuteError::DiskFull => (Code::ResourceExhausted, "DISK_FULL"),
        ExecuteError::TooLarge { .. } => (Code::InvalidArgument, "TOO_LARGE"),
        ExecuteError::Unknown => (Code::Aborted, OUTCOME_UNKNOWN),
    };
    let status = with_leader(failed(code, error.to_string(), reason), handle);
    if error == ExecuteError::Unknown { status } else { rejected(status) }
}

pub(super) fn of_limit(error: OverLimit) -> Status {
    rejected(failed(Code::ResourceExhausted, error.to_string(), "MAXMEMORY"))
}

pub(super) fn of_read(error: ReadError, handle: &Handle) -> Status {
    let (code, reason) = match error {
        ReadError::NoLeader { .. } => (Code::Unavailable, "NO_LEADER"),
        ReadError::ShuttingDown => (Code::Unavailable, "SHUTTING_DOWN"),
        ReadError::Behind => (Code::Unavailable, "BEHIND"),
        ReadError::TooOld { .. } => (Code::Unavailable, "TOO_OLD"),
        ReadError::TimedOut => (Code::Unavailable, "NOT_CONFIRMED"),
        ReadError::Overloaded => (Code::ResourceExhausted, "OVERLOADED"),
    };
    with_leader(failed(code, error.to_string(), reason), handle)
}

pub(super) fn of_admin(error: &AdminError, handle: &Handle) -> Status {
    let (code, reason) = match error {
        AdminError::NotLeader { .. } => (Code::Unavailable, "NOT_LEADER"),
        AdminError::ShuttingDown => (Code::Unavailable, "SHUTTING_DOWN"),
        AdminError::Refused { .. } => (Code::FailedPrecondition, "REFUSED"),
        AdminError::TimedOut => (Code::DeadlineExceeded, OUTCOME_UNKNOWN),
        AdminError::Unknown => (Code::Aborted, OUTCOME_UNKNOWN),
    };
    let status = with_leader(failed(code, error.to_string(), reason), handle);
    match error {
        AdminError::TimedOut | AdminError::Unknown => status,
        AdminError::NotLeader { .. } | AdminError::ShuttingDown | AdminError::Refused { .. } => {
            rejected(status)
        }
    }
}

pub(super) fn of_lock(error: LockError, handle: &Handle) -> Status {
    match error {
        LockError::Invalid { what } => Status::invalid_argument(what),
        LockError::Refused(error) => of_reply(error),
        LockError::Execute(error) => of_execute(error, handle),
    }
}

/// Converts a storage error, which was already logged at its source.
pub(super) fn of_engine(error: &EngineError) -> Status {
    let causes: Vec<_> = chain(error).map(ToString::to_string).collect();
    Status::internal(format!("storage failed: {}", causes.join(": ")))
}

/// Refuses an operation that needs all data in one group if the cluster is sharded.
pub(super) fn check_one_group(handle: &Handle, what: &str) -> Result<(), Status> {
    if handle.database().is_sharded() {
        let text = format!(
            "{what} needs all data in one group, and this cluster has had several: see docs/database/sharding.md"
        );
        return Err(rejected(failed(Code::FailedPrecondition, text, "SHARDED")));
    }
    Ok(())
}

pub(super) fn of_reply(error: ReplyError) -> Status {
    let code = match error {
        ReplyError::TooLarge | ReplyError::InvalidExpireTime => Code::InvalidArgument,
        ReplyError::AnswerTooLarge => Code::OutOfRange,
        ReplyError::TokenReused => return rejected(Status::invalid_argument(error.to_string())),
        // The request was executed before, or has been superseded. Neither may be retried
        // unchanged.
        ReplyError::Outdated { .. } | ReplyError::AnswerNotKept => Code::AlreadyExists,
        ReplyError::Fenced { .. } | ReplyError::UnknownToken => {
            return rejected(failed(Code::FailedPrecondition, error.to_string(), FENCED));
        }
        ReplyError::TooManyAnswers | ReplyError::TooManyLocks => {
            return rejected(Status::resource_exhausted(error.to_string()));
        }
        ReplyError::DiskFull => {
            return rejected(failed(Code::ResourceExhausted, error.to_string(), "DISK_FULL"));
        }
        ReplyError::Restoring => {
            return rejected(failed(Code::Unavailable, error.to_string(), "RESTORING"));
        }
        // Definitely not executed.
        ReplyError::Elsewhere | ReplyError::Held | ReplyError::NotReached => {
            return rejected(failed(Code::Unavailable, error.to_string(), "MOVING"));
        }
        ReplyError::Undecided => {
            return failed(Code::Aborted, error.to_string(), OUTCOME_UNKNOWN);
        }
        ReplyError::WrongType => {
            let text = "the key holds a hash, list, set, sorted set or stream, not a string";
            return failed(Code::FailedPrecondition, text.to_owned(), "WRONG_TYPE");
        }
        ReplyError::AcrossGroups
        | ReplyError::NotAnInteger
        | ReplyError::NotAFloat
        | ReplyError::Overflow
        | ReplyError::NotFinite
        | ReplyError::VersionMismatch { .. }
        | ReplyError::ValueMismatch { .. }
        | ReplyError::NoSuchKey => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}
