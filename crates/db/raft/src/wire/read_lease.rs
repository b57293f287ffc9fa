//! Encoding of read lease messages.
//!
//! ```text
//! message  version u8 | kind u8 | term u64 | serial or grant u64 | fields
//! fields   1 request: has reads u8
//!          2 grant: grant u64 | nanos u64 | floor u64
//!          3 revoke, 4 revoked: none
//! ```

use core::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use stdx::Term;

use super::input::Input;
use super::{DecodeError, VERSION, put_duration};
use crate::limits::LEASE_MAX;
use crate::read_lease::ReadLeaseMessage;

/// Appends the bytes of a read lease message.
pub fn encode_read_lease(message: ReadLeaseMessage, buffer: &mut BytesMut) {
    let mut head = |kind: u8, term: Term, number: u64| {
        buffer.put_slice(&[VERSION, kind]);
        buffer.put_u64_le(term.get());
        buffer.put_u64_le(number);
    };
    match message {
        ReadLeaseMessage::Request { term, serial, has_reads } => {
            head(1, term, serial);
            buffer.put_u8(has_reads.into());
        }
        ReadLeaseMessage::Grant { term, serial, grant, duration, floor } => {
            head(2, term, serial);
            buffer.put_u64_le(grant);
            put_duration(buffer, duration);
            buffer.put_u64_le(floor.get());
        }
        ReadLeaseMessage::Revoke { term, grant } => head(3, term, grant),
        ReadLeaseMessage::Revoked { term, grant } => head(4, term, grant),
    }
}

/// Reads a read lease message, which must fill `bytes`.
///
/// # Errors
///
/// When the bytes are not such a message.
pub fn decode_read_lease(bytes: &mut Bytes) -> Result<ReadLeaseMessage, DecodeError> {
    let input = &mut Input(bytes);
    let version = input.u8()?;
    if version != VERSION {
        return Err(DecodeError::Version { found: version });
    }
    let (kind, term, number) = (input.u8()?, input.term()?, input.u64()?);
    let message = match kind {
        1 => ReadLeaseMessage::Request { term, serial: number, has_reads: input.flag()? },
        2 => ReadLeaseMessage::Grant {
            term,
            serial: number,
            grant: input.u64()?,
            duration: lease_length(input.u64()?)?,
            floor: input.index()?,
        },
        3 => ReadLeaseMessage::Revoke { term, grant: number },
        4 => ReadLeaseMessage::Revoked { term, grant: number },
        found => {
            let what = "read lease message";
            return Err(DecodeError::Unknown { what, found });
        }
    };
    input.finish()?;
    Ok(message)
}

fn lease_length(nanos: u64) -> Result<Duration, DecodeError> {
    let length = Duration::from_nanos(nanos);
    if length > LEASE_MAX {
        let what = "read lease";
        return Err(DecodeError::TooLarge { what, found: nanos });
    }
    Ok(length)
}
