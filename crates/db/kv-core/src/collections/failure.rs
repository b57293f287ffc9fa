//! The errors of a collection command, and the argument parsing that all of them share.

use std::borrow::Cow;

use crate::number::parse_i64;
use crate::reply::ReplyError;

/// The result of a command, or of a step that returns nothing.
pub type Done = Result<(), Failure>;

/// The reason why a command changed nothing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Failure {
    /// An error reply, beginning with its code.
    Text(Cow<'static, str>),
    /// An error that other commands have, too.
    Reply(ReplyError),
    /// Storage could not be read. The caller of the command has the cause.
    Storage,
}

impl Failure {
    /// The arguments do not fit the command.
    pub const SYNTAX: Self = Self::fixed("ERR syntax error");
    /// An argument or value is not a 64-bit integer.
    pub const NOT_AN_INTEGER: Self = Self::Reply(ReplyError::NotAnInteger);
    /// An argument or value is not a decimal number.
    pub const NOT_A_FLOAT: Self = Self::Reply(ReplyError::NotAFloat);
    /// The key holds another type.
    pub const WRONG_TYPE: Self = Self::Reply(ReplyError::WrongType);
    /// The key does not exist.
    pub(crate) const NO_SUCH_KEY: Self = Self::Reply(ReplyError::NoSuchKey);
    /// The command exceeds the entry's [allowance](crate::allowance).
    pub(crate) const CREATES_TOO_MUCH: Self = Self::fixed(
        "ERR the writes of one transaction or log entry would create more than 1 GiB; send fewer at once",
    );
    /// A head or page does not have the stored format.
    pub(crate) const CORRUPT: Self = Self::fixed("ERR the stored collection is corrupt");

    /// An error with a constant text, which must begin with a code.
    #[must_use]
    pub const fn fixed(text: &'static str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }

    /// An error with any text, which must begin with a code.
    pub fn new(text: impl Into<String>) -> Self {
        Self::Text(Cow::Owned(text.into()))
    }

    /// The command `name` got too many or too few arguments.
    #[must_use]
    pub fn wrong_arity(name: &str) -> Self {
        Self::new(format!("ERR wrong number of arguments for '{name}' command"))
    }
}

/// Parses a 64-bit integer.
///
/// # Errors
///
/// When it is not one.
pub fn integer(text: &[u8]) -> Result<i64, Failure> {
    parse_i64(text).ok_or(Failure::NOT_AN_INTEGER)
}

/// Returns true if the argument is this word, in any case.
#[must_use]
pub fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}
