//! Error replies. They use Redis's wording, because clients compare them.

use core::fmt::Display;
use std::borrow::Cow;

use kv_core::ReplyError;

/// An error reply: one line that begins with its code.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CommandError(Cow<'static, str>);

impl CommandError {
    /// The arguments do not fit the command.
    pub const SYNTAX: Self = Self::fixed("ERR syntax error");
    /// An argument or value is not a 64-bit integer.
    pub const NOT_AN_INTEGER: Self = Self::fixed("ERR value is not an integer or out of range");
    /// An argument or value is not a decimal number.
    pub const NOT_A_FLOAT: Self = Self::fixed("ERR value is not a valid float");
    pub(crate) const WRONG_TYPE: Self =
        Self::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(crate) const TOO_LARGE: Self =
        Self::fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    pub(crate) const OFFSET: Self = Self::fixed("ERR offset is out of range");
    pub(crate) const INVALID_CURSOR: Self = Self::fixed("ERR invalid cursor");
    pub(crate) const KEY_TOO_LONG: Self = Self::fixed("ERR key is longer than 65472 bytes");
    /// A reply exceeds [`crate::REPLY_BYTES_MAX`].
    pub const REPLY_TOO_LARGE: Self =
        Self::fixed("ERR the reply exceeds 512 MiB; ask for less at a time");
    /// A reply does not fit one buffer. That of a read can be streamed instead.
    pub const ANSWER_TOO_LARGE: Self =
        Self::fixed("ERR the answers exceed 32 MiB; ask for less at a time");
    /// A write does not fit a log entry.
    pub const COMMAND_TOO_LARGE: Self = Self::fixed("ERR the command exceeds 16 MiB; split it");

    /// A transaction or read has more operations than a batch.
    pub const TOO_MANY_KEYS: Self = Self::fixed(
        "ERR a transaction or a cross-shard read is limited to 65,536 operations; split it",
    );
    /// The command was not executed, and clients retry it.
    pub const NO_LEADER: Self = Self::fixed("CLUSTERDOWN no leader: try again");
    /// The command may have been executed, and clients do not retry it.
    pub const UNKNOWN: Self = Self::fixed(
        "UNKNOWN the outcome is unknown: the write may have been executed, or may be executed later",
    );
    /// The state machine's reply is missing, or does not fit the command.
    pub const NO_REPLY: Self = Self::fixed("ERR internal error: no reply");

    /// An error with a constant text.
    #[must_use]
    pub const fn fixed(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    /// An error with any text, which must begin with a code.
    pub fn new(text: impl Into<String>) -> Self {
        Self(Cow::Owned(text.into()))
    }

    /// An error with the code `ERR`.
    pub fn generic(cause: impl Display) -> Self {
        Self::new(format!("ERR {cause}"))
    }

    /// The storage engine could not be read.
    pub fn storage(cause: impl Display) -> Self {
        Self::new(format!("ERR storage failed: {cause}"))
    }

    /// The command `name` got too many or too few arguments.
    #[must_use]
    pub fn wrong_arity(name: &str) -> Self {
        Self::new(format!("ERR wrong number of arguments for '{name}' command"))
    }

    pub(crate) fn invalid_expire(name: &str) -> Self {
        Self::new(format!("ERR invalid expire time in '{name}' command"))
    }

    /// The line, without its type byte.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// The state machine's refusal of the command `name`.
    #[must_use]
    pub fn of_reply(error: ReplyError, name: &str) -> Self {
        match error {
            ReplyError::NotAnInteger => Self::NOT_AN_INTEGER,
            ReplyError::NotAFloat => Self::NOT_A_FLOAT,
            ReplyError::Overflow => Self::fixed("ERR increment or decrement would overflow"),
            ReplyError::NotFinite => Self::fixed("ERR increment would produce NaN or Infinity"),
            ReplyError::WrongType => Self::WRONG_TYPE,
            ReplyError::TooLarge => Self::TOO_LARGE,
            ReplyError::AnswerTooLarge => Self::ANSWER_TOO_LARGE,
            ReplyError::NoSuchKey => Self::fixed("ERR no such key"),
            ReplyError::InvalidExpireTime => Self::invalid_expire(name),
            ReplyError::NotReached => Self::NO_LEADER,
            ReplyError::DiskFull => Self::new(format!("OOM {error}")),
            ReplyError::Undecided => Self::UNKNOWN,
            ReplyError::AcrossGroups => Self::new(format!("CROSSSLOT {error}")),
            ReplyError::Elsewhere
            | ReplyError::Held
            | ReplyError::TooManyAnswers
            | ReplyError::TooManyLocks => Self::new(format!("TRYAGAIN {error}")),
            ReplyError::Fenced { .. } | ReplyError::UnknownToken => {
                Self::new(format!("FENCED {error}"))
            }
            // As Redis replies while loading its dataset, so that clients retry.
            ReplyError::Restoring => Self::new(format!("LOADING {error}")),
            ReplyError::VersionMismatch { .. }
            | ReplyError::ValueMismatch { .. }
            | ReplyError::Outdated { .. }
            | ReplyError::TokenReused
            | ReplyError::AnswerNotKept => Self::new(format!("ERR {error}")),
        }
    }

    /// Whether a full disk refused the command.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        self.text().starts_with("OOM ")
    }
}

impl From<CommandError> for String {
    fn from(error: CommandError) -> Self {
        error.0.into_owned()
    }
}
