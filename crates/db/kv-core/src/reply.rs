//! The state machine's replies, one per command.

use bytes::Bytes;

use crate::listing::{ListItem, ListPage};
use crate::time::ClusterTime;
use crate::value::Meta;

/// The outcome of one command.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// Done.
    Ok,
    /// Not done: the condition did not hold.
    Nil,
    /// A count, a length or a sum.
    Integer(i64),
    /// A value, or none.
    Value(Option<Bytes>),
    /// A decimal number as text.
    Float(Bytes),
    /// A key's version after a write.
    Version(u64),
    /// A key's record.
    Seen(Box<Seen>),
    /// A page of records.
    Listing(Box<ListPage>),
    /// The result of a transaction.
    Transaction(Box<TransactionReply>),
    /// Refused; nothing was changed.
    Error(ReplyError),
    /// The reply of a collection command, for [`crate::collections::tokens`]. It may be an error.
    Output(Bytes),
}

/// The result of a `Look`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Seen {
    /// The replicated time of the read.
    pub time: ClusterTime,
    /// The record, if the key exists. Its value is empty unless it was requested.
    pub record: Option<(Meta, Bytes)>,
}

/// The result of a transaction.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TransactionReply {
    /// True if all compares held and `then` ran; false if `otherwise` ran.
    pub succeeded: bool,
    /// One reply for each command of the list that ran.
    pub replies: Vec<Reply>,
}

impl Reply {
    /// The bytes of keys and values in it.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Value(Some(bytes)) | Self::Float(bytes) | Self::Output(bytes) => bytes.len(),
            Self::Seen(seen) => seen.record.as_ref().map_or(0, |(_, value)| value.len()),
            Self::Listing(page) => {
                let bytes = |item: &ListItem| item.key.len() + item.value.len();
                page.items.iter().map(bytes).sum()
            }
            Self::Transaction(done) => done.replies.iter().map(Self::payload_bytes).sum(),
            Self::Ok
            | Self::Nil
            | Self::Integer(_)
            | Self::Value(None)
            | Self::Version(_)
            | Self::Error(_) => 0,
        }
    }
}

/// Why a command was refused. A refused command changes nothing.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ReplyError {
    /// The value is not a 64-bit integer.
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    /// The value or the increment is not a decimal number.
    #[error("value is not a valid float")]
    NotAFloat,
    /// The sum does not fit 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The sum is infinite or not a number.
    #[error("increment would produce NaN or Infinity")]
    NotFinite,
    /// The key holds another type.
    #[error("operation against a key holding the wrong kind of value")]
    WrongType,
    /// `IfVersion` failed.
    #[error("the version is {current}")]
    VersionMismatch {
        /// The key's version; 0 if it is absent.
        current: u64,
    },
    /// `IfValue` failed.
    #[error("the value differs (version {current})")]
    ValueMismatch {
        /// The key's version; 0 if it is absent.
        current: u64,
    },
    /// The result would exceed [`crate::limits::VALUE_BYTES_MAX`].
    #[error("string exceeds maximum allowed size")]
    TooLarge,
    /// The key to rename does not exist.
    #[error("no such key")]
    NoSuchKey,
    /// The deadline does not fit the clock.
    #[error("invalid expire time")]
    InvalidExpireTime,
    /// The session has sent a later request, so the reply to this one is no longer saved.
    #[error("the session has advanced to request {latest}")]
    Outdated {
        /// The latest request that was executed.
        latest: u64,
    },
    /// The idempotency token belongs to a request with other operations. Nothing was executed.
    #[error("the token was used for another request: nothing was executed")]
    TokenReused,
    /// The limit of saved replies is reached: see [`crate::limits::ANSWERS_MAX`].
    #[error("too many replies are saved for idempotent requests: try again later")]
    TooManyAnswers,
    /// The request ran before. Its reply was too large to save, or was lost with the coordinator of
    /// a cross-shard transaction.
    #[error("the request was executed before; its reply was too large to save, or was lost")]
    AnswerNotKept,
    /// The fencing token is stale.
    #[error("stale fencing token: {}", holder(*current))]
    Fenced {
        /// The token under which the lock is held now; 0 if it is free.
        current: u64,
    },
    /// This fencing token was never issued.
    #[error("no lock was ever held under this token")]
    UnknownToken,
    /// The limit of locks or waiters is reached: see [`crate::limits::LOCKS_BYTES_MAX`] and
    /// [`crate::limits::LOCK_WAITERS_MAX`].
    #[error("too many locks are held or waited for: try again later")]
    TooManyLocks,
    /// The reads exceed the limit of one reply: see [`crate::limits::ANSWER_BYTES_MAX`]. The other
    /// commands were still executed.
    #[error("the reply exceeds 32 MiB: read less at once")]
    AnswerTooLarge,
    /// The group does not serve the key's slot.
    #[error("the key is moving to another group: try again")]
    Elsewhere,
    /// A cross-shard transaction has locked the key.
    #[error("a transaction has locked the key: try again")]
    Held,
    /// The command cannot be split by group, so only an optimistic executor can run it.
    #[error("this command cannot span shards")]
    AcrossGroups,
    /// The key's group was unreachable; nothing was changed.
    #[error("the key's group has no leader at the moment: nothing was changed")]
    NotReached,
    /// The command may or may not have taken effect.
    #[error("the outcome is unknown: the key's group did not answer")]
    Undecided,
    /// A backup is being restored, see [`crate::restore`]. The command was not executed.
    #[error("a backup is being restored: try again when that is done")]
    Restoring,
    /// A full disk refused this command or an earlier one of its routed batch; nothing was changed.
    #[error("the disk is full: writes are refused until there is space again")]
    DiskFull,
}

fn holder(current: u64) -> String {
    match current {
        0 => "the lock is not held".to_owned(),
        token => format!("the lock is now held with token {token}"),
    }
}
