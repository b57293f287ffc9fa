//! Argument parsing that several commands share.

use kv_core::limits::KEY_BYTES_MAX;
use kv_core::types::locks;
use resp::{Request, parse_i64};

use crate::error::CommandError;

/// Bytes of an argument that an error quotes.
pub(crate) const QUOTED_BYTES_MAX: usize = 128;

/// Parses a 64-bit integer.
///
/// # Errors
///
/// When it is not one.
pub fn integer(text: &[u8]) -> Result<i64, CommandError> {
    parse_i64(text).ok_or(CommandError::NOT_AN_INTEGER)
}

/// A key that is short enough to be written.
pub(crate) fn key<'a>(request: &Request<'a>, index: usize) -> Result<&'a [u8], CommandError> {
    let key = request.get(index).unwrap_or_default();
    is_key(key).then_some(key).ok_or(CommandError::KEY_TOO_LONG)
}

/// Returns false for an argument that is too long to be a key. Such a key never exists.
#[must_use]
pub const fn is_key(argument: &[u8]) -> bool {
    argument.len() <= KEY_BYTES_MAX
}

/// Parses a number that is not negative: a fencing token, or milliseconds.
///
/// # Errors
///
/// When it is not one.
pub fn unsigned(text: &[u8]) -> Result<u64, CommandError> {
    u64::try_from(integer(text)?).map_err(|_| CommandError::NOT_AN_INTEGER)
}

/// Checks the name of a lock.
///
/// # Errors
///
/// When it is empty or too long.
pub fn lock_name(name: &[u8]) -> Result<&[u8], CommandError> {
    locks::check_name(name).map_err(CommandError::generic)?;
    Ok(name)
}

/// The argument as text, with invalid UTF-8 replaced.
#[must_use]
pub fn text(argument: &[u8]) -> String {
    String::from_utf8_lossy(argument).into_owned()
}

/// The beginning of an argument, for an error message.
#[must_use]
pub fn quoted(argument: &[u8]) -> String {
    text(&argument[..argument.len().min(QUOTED_BYTES_MAX)])
}

/// Returns true if the argument is this word, in any case.
#[inline]
#[must_use]
pub fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// The arguments from `index` on.
#[must_use]
pub fn from<'a>(
    request: &Request<'a>,
    index: usize,
) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
    request.iter().skip(index)
}
