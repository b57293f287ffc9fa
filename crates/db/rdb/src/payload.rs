//! The payloads of `DUMP` and `FUNCTION DUMP`: a body, a version and a checksum.

use crate::codes::{self, Dialect};
use crate::error::{Error, Result, check};
use crate::event::{Event, Visit};
use crate::input::{CRC, Input};
use crate::parser::Parser;
use crate::writer::encoding::{put_string, seal};

/// Reads the value in a payload of `DUMP`. The version and the checksum are verified first.
///
/// # Errors
///
/// When the payload is malformed, or `visit` returns false.
pub fn read_payload(payload: &[u8], string_bytes_max: usize, visit: Visit<'_>) -> Result {
    let (mut body, dialect) = verify(payload)?;
    let length = body.len() as u64;
    let mut parser = Parser::new(Input::new(&mut body, string_bytes_max), dialect, visit);
    let mut code = parser.input.byte()?;
    if (code, dialect) == (codes::KEY_METADATA, Dialect::Redis) {
        let reason = parser.skip_key_metadata()?;
        parser.emit(Event::Skipped(reason))?;
        code = parser.input.byte()?;
    }
    parser.value(code)?;
    check(parser.input.offset == length, "payload length")
}

/// Reads the libraries in a payload of `FUNCTION DUMP`, as [`Event::Library`] or
/// [`Event::Skipped`].
///
/// # Errors
///
/// As [`read_payload`].
pub fn read_functions(payload: &[u8], string_bytes_max: usize, visit: Visit<'_>) -> Result {
    let (mut body, _) = verify(payload)?;
    let length = body.len() as u64;
    let mut input = Input::new(&mut body, string_bytes_max);
    while input.offset < length {
        let goes_on = match input.byte()? {
            codes::FUNCTION => match input.string()? {
                Ok(source) => visit(Event::Library(&source)),
                Err(reason) => visit(Event::Skipped(reason)),
            },
            code => return Err(Error::UnknownType(code)),
        };
        goes_on.then_some(()).ok_or(Error::Stopped)?;
    }
    Ok(())
}

/// The payload of `FUNCTION DUMP` for the source code of these libraries.
pub fn write_functions<'a>(sources: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut body = Vec::new();
    for source in sources {
        body.push(codes::FUNCTION);
        put_string(&mut body, source);
    }
    seal(body, codes::REDIS_7_0)
}

fn verify(payload: &[u8]) -> Result<(&[u8], Dialect)> {
    let (covered, checksum) = payload.split_last_chunk().ok_or(Error::Checksum)?;
    let (body, version) = covered.split_last_chunk().ok_or(Error::Checksum)?;
    if CRC.checksum(covered) != u64::from_le_bytes(*checksum) {
        return Err(Error::Checksum);
    }
    let version = u16::from_le_bytes(*version);
    Ok((body, Dialect::of(version).ok_or(Error::Version(version))?))
}
