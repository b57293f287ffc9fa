//! The primitives of the binary form, and the codecs of an opcode's fields. See [`crate::codec`].

use bytes::{BufMut, BytesMut};
use stdx::leb128::{self, Malformed};

use crate::limits::{COMMAND_KEYS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::slot::SLOT_COUNT;

/// Malformed input.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The input is truncated.
    #[error("the input ends inside {what}")]
    Truncated {
        /// What was being read.
        what: &'static str,
    },
    /// An unknown tag or number, perhaps of a newer version.
    #[error("unknown {what} {value}")]
    Unknown {
        /// What was being read.
        what: &'static str,
        /// The number.
        value: u64,
    },
    /// A length or count beyond its limit.
    #[error("{what} of {length} exceeds {length_max}")]
    TooLong {
        /// What was being read.
        what: &'static str,
        /// Its length or count.
        length: u64,
        /// The limit.
        length_max: usize,
    },
    /// Bytes after the end.
    #[error("{count} trailing bytes")]
    Trailing {
        /// Their number.
        count: usize,
    },
}

/// `put_u8` is not inlined, and would call `memcpy` for each byte.
#[inline]
pub(crate) fn put_number(buf: &mut BytesMut, number: u64) {
    leb128::write(number, |byte| buf.extend_from_slice(&[byte]));
}

#[inline]
pub(crate) fn put_string(buf: &mut BytesMut, bytes: &[u8]) {
    put_number(buf, bytes.len() as u64);
    buf.extend_from_slice(bytes);
}

#[inline]
pub(crate) fn take_u8(input: &mut &[u8], what: &'static str) -> Result<u8, DecodeError> {
    let Some((&first, rest)) = input.split_first() else {
        return Err(DecodeError::Truncated { what });
    };
    *input = rest;
    Ok(first)
}

pub(crate) fn take_i64(input: &mut &[u8], what: &'static str) -> Result<i64, DecodeError> {
    let Some((bytes, rest)) = input.split_first_chunk::<8>() else {
        return Err(DecodeError::Truncated { what });
    };
    *input = rest;
    Ok(i64::from_le_bytes(*bytes))
}

#[inline]
pub(crate) fn take_number(input: &mut &[u8], what: &'static str) -> Result<u64, DecodeError> {
    if let [first @ ..0x80, rest @ ..] = *input {
        *input = rest;
        return Ok(u64::from(*first));
    }
    take_long_number(input, what)
}

fn take_long_number(input: &mut &[u8], what: &'static str) -> Result<u64, DecodeError> {
    let (number, rest) = leb128::split(input).map_err(|error| match error {
        Malformed::Truncated => DecodeError::Truncated { what },
        Malformed::Overflow(value) => DecodeError::Unknown { what: "number", value },
    })?;
    *input = rest;
    Ok(number)
}

#[inline]
pub(crate) fn take_string<'a>(
    input: &mut &'a [u8],
    what: &'static str,
    length_max: usize,
) -> Result<&'a [u8], DecodeError> {
    let length = take_number(input, what)?;
    match usize::try_from(length) {
        Ok(bytes) if bytes <= length_max => {
            let Some((string, rest)) = input.split_at_checked(bytes) else {
                return Err(DecodeError::Truncated { what });
            };
            *input = rest;
            Ok(string)
        }
        _ => Err(DecodeError::TooLong { what, length, length_max }),
    }
}

#[inline]
pub(crate) fn take_key<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    take_string(input, "a key", KEY_BYTES_MAX)
}

#[inline]
pub(crate) fn take_value<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    take_string(input, "a value", VALUE_BYTES_MAX)
}

pub(crate) fn put_bool(buf: &mut BytesMut, flag: bool) {
    buf.put_u8(u8::from(flag));
}

pub(crate) fn take_bool(input: &mut &[u8]) -> Result<bool, DecodeError> {
    match take_u8(input, "a flag")? {
        0 => Ok(false),
        1 => Ok(true),
        value => Err(DecodeError::Unknown { what: "flag", value: u64::from(value) }),
    }
}

/// Decodes a count of items that take at least one byte each, so that a false count cannot allocate
/// more than the input's length.
#[inline]
pub(crate) fn take_count(input: &mut &[u8], what: &'static str) -> Result<usize, DecodeError> {
    take_count_up_to(input, what, COMMAND_KEYS_MAX)
}

#[inline]
pub(crate) fn take_count_up_to(
    input: &mut &[u8],
    what: &'static str,
    length_max: usize,
) -> Result<usize, DecodeError> {
    let count = take_number(input, what)?;
    match usize::try_from(count) {
        Ok(items) if items > length_max => {
            Err(DecodeError::TooLong { what, length: count, length_max })
        }
        Ok(items) if items <= input.len() => Ok(items),
        _ => Err(DecodeError::Truncated { what }),
    }
}

pub(crate) fn take_slot(input: &mut &[u8]) -> Result<u16, DecodeError> {
    let Some((slot, rest)) = input.split_first_chunk::<2>() else {
        return Err(DecodeError::Truncated { what: "a slot" });
    };
    *input = rest;
    match u16::from_le_bytes(*slot) {
        slot if slot < SLOT_COUNT => Ok(slot),
        slot => Err(DecodeError::Unknown { what: "slot", value: u64::from(slot) }),
    }
}

/// The error for an unknown tag or opcode.
pub(crate) fn unknown(what: &'static str, value: u8) -> DecodeError {
    let value = u64::from(value);
    DecodeError::Unknown { what, value }
}

/// The codec of one field of an opcode.
pub(crate) trait Field<'a> {
    type Value;

    fn put(&self, buf: &mut BytesMut, value: &Self::Value);

    fn take(&self, input: &mut &'a [u8]) -> Result<Self::Value, DecodeError>;
}

/// A byte string: its name in errors, and its greatest length.
pub(crate) struct Text(pub(crate) &'static str, pub(crate) usize);

pub(crate) const KEY: Text = Text("a key", KEY_BYTES_MAX);
pub(crate) const VALUE: Text = Text("a value", VALUE_BYTES_MAX);

impl<'a> Field<'a> for Text {
    type Value = &'a [u8];

    fn put(&self, buf: &mut BytesMut, value: &&'a [u8]) {
        put_string(buf, value);
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
        take_string(input, self.0, self.1)
    }
}

/// An unsigned number, and its name in errors.
pub(crate) struct Number(pub(crate) &'static str);

impl Field<'_> for Number {
    type Value = u64;

    fn put(&self, buf: &mut BytesMut, value: &u64) {
        put_number(buf, *value);
    }

    fn take(&self, input: &mut &[u8]) -> Result<u64, DecodeError> {
        take_number(input, self.0)
    }
}

/// A signed number, and its name in errors.
pub(crate) struct Signed(pub(crate) &'static str);

impl Field<'_> for Signed {
    type Value = i64;

    fn put(&self, buf: &mut BytesMut, value: &i64) {
        buf.put_i64_le(*value);
    }

    fn take(&self, input: &mut &[u8]) -> Result<i64, DecodeError> {
        take_i64(input, self.0)
    }
}

/// A boolean.
pub(crate) struct Flag;

impl Field<'_> for Flag {
    type Value = bool;

    fn put(&self, buf: &mut BytesMut, value: &bool) {
        put_bool(buf, *value);
    }

    fn take(&self, input: &mut &[u8]) -> Result<bool, DecodeError> {
        take_bool(input)
    }
}

/// An enum without data: its name in errors, and its variants, whose tags count from 1.
pub(crate) struct Tags<T: 'static>(pub(crate) &'static str, pub(crate) &'static [T]);

impl<T: Copy + Eq> Field<'_> for Tags<T> {
    type Value = T;

    fn put(&self, buf: &mut BytesMut, value: &T) {
        let tagged = self.1.iter().zip(1..).find(|(it, _)| *it == value);
        buf.put_u8(tagged.expect("every variant is listed").1);
    }

    fn take(&self, input: &mut &[u8]) -> Result<T, DecodeError> {
        let tag = take_u8(input, self.0)?;
        let variant = self.1.get(usize::from(tag).wrapping_sub(1));
        variant.copied().ok_or_else(|| unknown(self.0, tag))
    }
}

/// A counted list: its name in errors, and the codec of its items.
pub(crate) struct List<F>(pub(crate) &'static str, pub(crate) F);

impl<'a, F: Field<'a>> Field<'a> for List<F> {
    type Value = Vec<F::Value>;

    fn put(&self, buf: &mut BytesMut, items: &Self::Value) {
        put_number(buf, items.len() as u64);
        items.iter().for_each(|item| self.1.put(buf, item));
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<Self::Value, DecodeError> {
        let count = take_count(input, self.0)?;
        (0..count).map(|_| self.1.take(input)).collect()
    }
}

impl<'a, A: Field<'a>, B: Field<'a>> Field<'a> for (A, B) {
    type Value = (A::Value, B::Value);

    fn put(&self, buf: &mut BytesMut, value: &Self::Value) {
        self.0.put(buf, &value.0);
        self.1.put(buf, &value.1);
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<Self::Value, DecodeError> {
        Ok((self.0.take(input)?, self.1.take(input)?))
    }
}
