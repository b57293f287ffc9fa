//! The layout of records in the storage engine.
//!
//! | Key field | Bytes | Purpose |
//! | --- | --- | --- |
//! | group | u32 BE | a group's data is one range |
//! | slot | u16 BE | so is a hash slot's, the unit of migration |
//! | kind | u8 | 0 reserved, 1 records, 2 deadlines, 3 summary, 255 the group's own state |
//! | key | the rest | ordered within a slot |
//!
//! | Value field | Bytes |
//! | --- | --- |
//! | header version | u8, 1 |
//! | type | u8, [`Kind`] |
//! | version | LEB128 |
//! | deadline in ms, 0 = never | LEB128 |
//! | value | the rest |
//!
//! All other kinds are stored at slot 65,535, after all records.

use bytes::BufMut;

use crate::value::{Kind, Meta};

/// The bytes before the user's key.
pub const PREFIX_BYTES: usize = 7;

/// The kind of a record's key.
pub const KIND_RECORD: u8 = 1;

/// The kind of an entry of the deadline index. Its key is the deadline, u64 BE, and a record's key.
pub const KIND_DEADLINE: u8 = 2;

/// The kind of the stored counts, which let the engine open without scanning the records.
pub const KIND_SUMMARY: u8 = 3;

/// The kind of the group's own state.
pub const KIND_STATE: u8 = 255;

/// The slot under which the group's own state is stored.
pub const STATE_SLOT: u16 = u16::MAX;

/// The version of the value header.
pub const HEADER_VERSION: u8 = 1;

/// The longest header.
pub const HEADER_BYTES_MAX: usize = 2 + 2 * 10;

/// The first bytes of every key of a slot.
#[must_use]
pub fn prefix(group: u32, slot: u16, kind: u8) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = group.to_be_bytes();
    let [e, f] = slot.to_be_bytes();
    [a, b, c, d, e, f, kind]
}

/// Splits a stored key into group, slot, kind and the user's key.
#[must_use]
pub fn split_key(stored: &[u8]) -> Option<(u32, u16, u8, &[u8])> {
    let ([a, b, c, d, e, f, kind], key) = stored.split_first_chunk::<PREFIX_BYTES>()?;
    Some((u32::from_be_bytes([*a, *b, *c, *d]), u16::from_be_bytes([*e, *f]), *kind, key))
}

/// Appends a value's header.
pub fn put_header(buf: &mut impl BufMut, meta: Meta) {
    buf.put_u8(HEADER_VERSION);
    buf.put_u8(meta.kind as u8);
    put_varint(buf, meta.version);
    put_varint(buf, meta.expires_ms);
}

/// The length of a value's header.
#[must_use]
pub fn header_len(meta: Meta) -> usize {
    2 + varint_len(meta.version) + varint_len(meta.expires_ms)
}

/// Splits a stored value into its header and the user's value; `None` if the header is
/// malformed or of a newer version.
#[inline]
#[must_use]
pub fn split_value(stored: &[u8]) -> Option<(Meta, &[u8])> {
    let [HEADER_VERSION, kind, rest @ ..] = stored else {
        return None;
    };
    let kind = Kind::from_u8(*kind)?;
    let (version, rest) = split_varint(rest)?;
    let (expires_ms, value) = split_varint(rest)?;
    Some((Meta { kind, version, expires_ms }, value))
}

/// Appends a record as snapshots hold them: the key's length u32 LE, the stored value's length u32
/// LE, key, stored value.
///
/// # Panics
///
/// When a key or a value has 4 GiB, which the limits forbid.
pub fn put_record(buf: &mut impl BufMut, key: &[u8], meta: Meta, value: &[u8]) {
    let length = |bytes: usize| u32::try_from(bytes).expect("records are below 4 GiB");
    buf.put_u32_le(length(key.len()));
    buf.put_u32_le(length(header_len(meta) + value.len()));
    buf.put_slice(key);
    put_header(buf, meta);
    buf.put_slice(value);
}

/// Takes a record that [`put_record`] wrote off the front of several. `None` at the end, and where
/// they are malformed.
#[must_use]
pub fn take_record<'a>(input: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (key_len, rest) = input.split_first_chunk::<4>()?;
    let (value_len, rest) = rest.split_first_chunk::<4>()?;
    let length = |bytes| usize::try_from(u32::from_le_bytes(bytes)).ok();
    let (key, rest) = rest.split_at_checked(length(*key_len)?)?;
    let (value, rest) = rest.split_at_checked(length(*value_len)?)?;
    *input = rest;
    Some((key, value))
}

/// Splits records into pieces of at most `bytes_max`; a larger record is a piece of its own.
/// Malformed bytes end the last piece.
pub fn split_records(mut records: &[u8], bytes_max: usize) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        let (mut rest, mut end) = (records, 0);
        while records.len() > bytes_max && take_record(&mut rest).is_some() {
            let next = records.len() - rest.len();
            if end > 0 && next > bytes_max {
                return records.split_off(..end);
            }
            end = next;
        }
        Some(core::mem::take(&mut records)).filter(|piece| !piece.is_empty())
    })
}

/// Appends a number in LEB128.
pub fn put_varint(buf: &mut impl BufMut, number: u64) {
    stdx::leb128::write(number, |byte| buf.put_u8(byte));
}

fn varint_len(number: u64) -> usize {
    let bits = 64 - (number | 1).leading_zeros();
    usize::try_from(bits.div_ceil(7)).expect("at most ten bytes")
}

/// Splits a number in LEB128 off the input; `None` if it is malformed.
#[inline]
#[must_use]
pub fn split_varint(input: &[u8]) -> Option<(u64, &[u8])> {
    let (&first, rest) = input.split_first()?;
    if first < 0x80 {
        return Some((u64::from(first), rest));
    }
    match rest {
        [second @ ..0x80, rest @ ..] => {
            Some((u64::from(first & 0x7f) | u64::from(*second) << 7, rest))
        }
        _ => split_long_varint(input),
    }
}

/// A separate function, so that the inlined short cases stay small.
fn split_long_varint(input: &[u8]) -> Option<(u64, &[u8])> {
    stdx::leb128::split(input).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_split_before_one_that_does_not_fit() {
        let meta = Meta { kind: Kind::String, version: 1, expires_ms: 0 };
        let mut records = Vec::new();
        for bytes in [20, 30, 500, 60, 40, 20] {
            put_record(&mut records, b"", meta, &vec![0; bytes - 8 - header_len(meta)]);
        }
        let pieces: Vec<_> = split_records(&records, 100).map(<[u8]>::len).collect();
        assert_eq!(pieces, [50, 500, 100, 20]);
        assert_eq!(split_records(&[], 100).count(), 0);
    }

    #[test]
    fn values_round_trip_and_their_headers_say_their_length() {
        for version in [1, 127, 128, 16_384, u64::MAX] {
            for expires_ms in [0, 1, 1_700_000_000_000, u64::MAX] {
                let meta = Meta { kind: Kind::String, version, expires_ms };
                let mut stored = Vec::new();
                put_header(&mut stored, meta);
                assert_eq!(stored.len(), header_len(meta));
                assert!(stored.len() <= HEADER_BYTES_MAX);
                for end in 0..stored.len() {
                    assert_eq!(split_value(&stored[..end]), None);
                }
                stored.extend_from_slice(b"value");
                assert_eq!(split_value(&stored), Some((meta, &b"value"[..])));
            }
        }
    }

    #[test]
    fn the_longest_header_is_as_long_as_its_limit() {
        let meta = Meta { kind: Kind::String, version: u64::MAX, expires_ms: u64::MAX };
        assert_eq!(header_len(meta), HEADER_BYTES_MAX);
    }

    #[test]
    fn headers_of_other_versions_types_and_numbers_are_refused() {
        assert!(split_value(b"\x01\x01\x01\0").is_some());
        assert_eq!(split_value(b"\x02\x01\x01\0"), None);
        assert_eq!(split_value(b"\x01\x7f\x01\0"), None);
        // 2^64, and an unterminated varint.
        let number = b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x02";
        assert_eq!(split_varint(number), None);
        assert_eq!(split_varint(&[0x80; 11]), None);
        assert_eq!(split_varint(b"\x80\x80\x01x"), Some((16_384, &b"x"[..])));
    }

    #[test]
    fn keys_sort_by_group_then_slot_then_key() {
        let key =
            |group, slot, key: &str| [&prefix(group, slot, KIND_RECORD), key.as_bytes()].concat();
        let sorted = [key(0, 1, "b"), key(0, 2, "a"), key(0, 256, ""), key(1, 0, "a")];
        assert!(sorted.is_sorted());
        assert_eq!(split_key(&sorted[0]), Some((0, 1, KIND_RECORD, &b"b"[..])));
        assert_eq!(split_key(b"short"), None);
        assert!(prefix(0, STATE_SLOT, KIND_STATE) > prefix(0, 16_383, KIND_RECORD));
    }
}
