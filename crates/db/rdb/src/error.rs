//! The reasons why input cannot be read.

use thiserror::Error;

/// A dump or payload cannot be read any further.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// The file has another format, which the text describes.
    #[error("not an RDB file: {0}")]
    NotRdb(&'static str),
    /// A newer server wrote it.
    #[error("RDB version {0} is not supported; versions 1 to 15 and Valkey's 80 are")]
    Version(u16),
    /// The length of such a record is unknown, so it cannot be skipped.
    #[error("unknown value type or opcode {0}")]
    UnknownType(u8),
    /// The input ends inside a record.
    #[error("the data is truncated")]
    Truncated,
    /// This part is malformed.
    #[error("the data is corrupt: invalid {0}")]
    Corrupt(&'static str),
    /// The checksum differs from that of the content.
    #[error("the data is corrupt: wrong checksum")]
    Checksum,
    /// More bytes follow the checksum.
    #[error("data follows the end of the dump, as in an append-only file")]
    Trailing,
    /// The visitor returned false.
    #[error("reading was stopped")]
    Stopped,
    /// The underlying reader returned an I/O error.
    #[error(transparent)]
    Io(std::io::Error),
}

/// An error, and its position in a file.
#[derive(Debug, Error)]
#[error("{cause} (at byte {offset})")]
#[non_exhaustive]
pub struct FileError {
    /// The number of bytes that had been read.
    pub offset: u64,
    /// The error.
    pub cause: Error,
}

pub(crate) type Result<T = ()> = core::result::Result<T, Error>;

/// Fails unless the condition holds for this part of the input.
pub(crate) fn check(holds: bool, part: &'static str) -> Result {
    holds.then_some(()).ok_or(Error::Corrupt(part))
}
