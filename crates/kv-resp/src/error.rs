//! Why a command failed, in Redis's words: clients compare them.

use std::borrow::Cow;

use engine::EngineError;
use kv_core::ReplyError;
use kv_node::node::{ExecuteError, LockError, ReadError};
use resp::Refused;

/// The line that a client gets, code first.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct CommandError(Cow<'static, str>);

impl CommandError {
    pub(super) const SYNTAX: Self = Self::fixed("ERR syntax error");
    pub(super) const NOT_AN_INTEGER: Self =
        Self::fixed("ERR value is not an integer or out of range");
    pub(super) const NOT_A_FLOAT: Self = Self::fixed("ERR value is not a valid float");
    pub(super) const WRONG_TYPE: Self =
        Self::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(super) const TOO_LARGE: Self =
        Self::fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    pub(super) const OFFSET: Self = Self::fixed("ERR offset is out of range");
    pub(super) const INVALID_CURSOR: Self = Self::fixed("ERR invalid cursor");
    pub(super) const KEY_TOO_LONG: Self = Self::fixed("ERR key is longer than 65472 bytes");
    pub(super) const REPLY_TOO_LARGE: Self =
        Self::fixed("ERR the reply exceeds 512 MiB; ask for less at a time");
    pub(super) const COMMAND_TOO_LARGE: Self =
        Self::fixed("ERR the command exceeds 16 MiB; split it");

    pub(super) const TOO_MANY_KEYS: Self = Self::fixed(
        "ERR a transaction or a cross-shard read is limited to 65,536 operations; split it",
    );

    pub(super) const fn fixed(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    pub(super) fn new(text: impl Into<String>) -> Self {
        Self(Cow::Owned(text.into()))
    }

    pub(super) fn wrong_arity(name: &str) -> Self {
        Self::new(format!(
            "ERR wrong number of arguments for '{name}' command"
        ))
    }

    /// A request that was read to its end and dropped.
    #[cold]
    pub(super) fn too_large(why: Refused) -> Self {
        Self::new(format!("ERR {why}"))
    }

    pub(super) fn invalid_expire(name: &str) -> Self {
        Self::new(format!("ERR invalid expire time in '{name}' command"))
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    /// What the state machine answered to the command `name`.
    pub(super) fn of_reply(error: ReplyError, name: &str) -> Self {
        match error {
            ReplyError::NotAnInteger => Self::NOT_AN_INTEGER,
            ReplyError::NotAFloat => Self::NOT_A_FLOAT,
            ReplyError::Overflow => Self::fixed("ERR increment or decrement would overflow"),
            ReplyError::NotFinite => Self::fixed("ERR increment would produce NaN or Infinity"),
            ReplyError::WrongType => Self::WRONG_TYPE,
            ReplyError::TooLarge => Self::TOO_LARGE,
            ReplyError::AnswerTooLarge => {
                Self::fixed("ERR the answers exceed 32 MiB; ask for less at a time")
            }
            ReplyError::NoSuchKey => Self::fixed("ERR no such key"),
            ReplyError::InvalidExpireTime => Self::invalid_expire(name),
            ReplyError::NotReached => Self::of_execute(ExecuteError::NoLeader { leader: None }),
            ReplyError::Undecided => Self::of_execute(ExecuteError::Unknown),
            ReplyError::AcrossGroups => Self::new(format!("CROSSSLOT {error}")),
            ReplyError::Elsewhere
            | ReplyError::Held
            | ReplyError::TooManyAnswers
            | ReplyError::TooManyLocks => Self::new(format!("TRYAGAIN {error}")),
            ReplyError::Fenced { .. } | ReplyError::UnknownToken => {
                Self::new(format!("FENCED {error}"))
            }
            // As Redis while it reads its own file: clients try again.
            ReplyError::Restoring => Self::new(format!("LOADING {error}")),
            ReplyError::VersionMismatch { .. }
            | ReplyError::ValueMismatch { .. }
            | ReplyError::Outdated { .. }
            | ReplyError::AnswerNotKept => Self::new(format!("ERR {error}")),
        }
    }

    /// Why nothing was written, or perhaps was. The codes are ones that clients retry on
    /// (`CLUSTERDOWN`, `TRYAGAIN`) where nothing happened, and one that they don't where it may
    /// have.
    pub(super) fn of_execute(error: ExecuteError) -> Self {
        match error {
            ExecuteError::NoLeader { .. } => Self::fixed("CLUSTERDOWN no leader: try again"),
            ExecuteError::Overloaded => {
                Self::fixed("TRYAGAIN too many writes are under way: try again later")
            }
            ExecuteError::TooLarge { .. } => Self::COMMAND_TOO_LARGE,
            ExecuteError::ShuttingDown => {
                Self::fixed("CLUSTERDOWN this node is shutting down: try another one")
            }
            ExecuteError::DiskFull => Self::new(format!("OOM {error}")),
            ExecuteError::Unknown => Self::fixed(
                "UNKNOWN the outcome is unknown: the write may have been executed, or may be still",
            ),
        }
    }

    /// Why a lock could not be had.
    pub(super) fn of_lock(error: LockError) -> Self {
        match error {
            LockError::Invalid { what } => Self::new(format!("ERR {what}")),
            LockError::Refused(error) => Self::of_reply(error, "kontiki.lock"),
            LockError::Execute(error) => Self::of_execute(error),
        }
    }

    /// Why nothing could be read.
    pub(super) fn of_read(error: ReadError) -> Self {
        match error {
            ReadError::NoLeader { .. } | ReadError::TimedOut => {
                Self::fixed("CLUSTERDOWN no leader: try again")
            }
            // As a Redis replica that has lost its master and was told not to serve old data.
            ReadError::TooOld { .. } => Self::new(format!("MASTERDOWN {error}")),
            ReadError::Overloaded => {
                Self::fixed("TRYAGAIN too many reads are under way: try again later")
            }
            ReadError::Behind => Self::new(format!("CLUSTERDOWN {error}")),
            ReadError::ShuttingDown => {
                Self::fixed("CLUSTERDOWN this node is shutting down: try another one")
            }
        }
    }
}

impl From<EngineError> for CommandError {
    fn from(error: EngineError) -> Self {
        // Logged where the engine fails; the client learns that it isn't its fault.
        Self::new(format!("ERR storage failed: {error}"))
    }
}
