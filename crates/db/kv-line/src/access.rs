//! The line frontend's reads and read-modify-write updates.

use std::time::Instant;

use bytes::Bytes;
use engine::EngineError;
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::{Batch, Command, Condition, Expiry, Put, Reply, ReplyError};
use kv_node::api::accounts::{Busy, Forbidden};
use kv_node::api::push::{Cluster, OverLimit};
use kv_node::api::{ExecuteError, Freshness, Handle, QueryError, ReadError};
use thiserror::Error;

use super::request::ParseError;
use super::values;

/// Why a request failed, or has an unknown outcome.
#[derive(Debug, Error)]
pub(super) enum Failure {
    #[error(transparent)]
    ParseError(#[from] ParseError),
    #[error(transparent)]
    Execute(#[from] ExecuteError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Refused(#[from] ReplyError),
    #[error("authentication required: send Auth with your name and password")]
    NotSignedIn,
    #[error("invalid user name or password")]
    WrongPassword,
    #[error("this node cannot confirm that your permissions are current: try another node")]
    Blind,
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    #[error(transparent)]
    Busy(#[from] Busy),
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    #[error("the key's values would exceed {VALUE_BYTES_MAX} bytes in all")]
    Full,
    #[error("too many concurrent changes of the key: try later")]
    Contended,
    #[error("storage failed: {0}")]
    Storage(#[from] EngineError),
    #[error("internal error: unexpected reply {0:?}")]
    Internal(Option<Reply>),
}

/// Converts the reply to a write into a result.
pub(super) fn written(reply: Option<Reply>) -> Result<(), Failure> {
    match reply {
        Some(Reply::Ok | Reply::Integer(_)) => Ok(()),
        Some(Reply::Error(ReplyError::TooLarge)) => Err(Failure::Full),
        Some(Reply::Error(error)) => Err(error.into()),
        other => Err(Failure::Internal(other)),
    }
}

/// The value from a read that ran in a batch; an empty string if the key is absent.
pub(super) fn found(reply: Reply) -> Result<Bytes, Failure> {
    match reply {
        Reply::Value(found) => Ok(found.unwrap_or_default()),
        Reply::Error(error) => Err(error.into()),
        other => Err(Failure::Internal(Some(other))),
    }
}

/// Reads a key's string from the locally applied state; `None` if the read must be routed.
pub(super) fn read_applied(handle: &Handle, key: &[u8]) -> Option<Result<Bytes, Failure>> {
    let reply = handle.database().complete_view()?.answer(&Command::Get { key }).transpose()?;
    Some(reply.map_err(Failure::from).and_then(found))
}

/// Reads a key's version and string linearizably. An absent key has version 0 and an empty string.
async fn read_versioned(handle: &Handle, key: &[u8]) -> Result<(u64, Bytes), Failure> {
    let mut batch = Batch::new();
    let with_value = true;
    batch.push(&Command::Look { key, with_value });
    match handle.database().reads(Freshness::Linearizable).query(batch).await?.0.pop() {
        Some(Reply::Seen(seen)) => match seen.record {
            None => Ok((0, Bytes::new())),
            Some((meta, _)) if meta.kind.is_collection() => Err(ReplyError::WrongType.into()),
            Some((meta, value)) => Ok((meta.version, value)),
        },
        Some(Reply::Error(error)) => Err(error.into()),
        other => Err(Failure::Internal(other)),
    }
}

/// The length of a key's value in the local state; `None` if the key may be elsewhere.
pub(super) fn held_bytes(handle: &Handle, key: &[u8]) -> Result<Option<usize>, EngineError> {
    let Some(view) = handle.database().complete_view() else { return Ok(None) };
    Ok(Some(view.get(key)?.map_or(0, |found| found.value.len())))
}

/// Replaces one of a key's values by compare-and-set, retrying until the write timeout.
pub(super) async fn update(
    handle: &Handle,
    key: &[u8],
    old: &[u8],
    new: &[u8],
) -> Result<(), Failure> {
    let began = Instant::now();
    while began.elapsed() < handle.database().execute_timeout() {
        let (version, stored) = read_versioned(handle, key).await?;
        let value = values::updated(&stored, old, new);
        if value.len() > VALUE_BYTES_MAX {
            return Err(Failure::Full);
        }
        let mut batch = Batch::new();
        batch.push(&Command::Put(Put {
            expiry: Expiry::Keep,
            condition: Condition::IfVersion(version),
            ..Put::new(key, &value)
        }));
        Cluster(handle.database()).eviction().admit(&batch).await?;
        handle.monitor().recorder().sample_batch(&batch);
        let reply = handle.database().execute(batch).await?.pop();
        if !matches!(reply, Some(Reply::Error(ReplyError::VersionMismatch { .. }))) {
            return written(reply);
        }
    }
    Err(Failure::Contended)
}
