//! The in-memory layout of a small row in segments, deltas and blocks. It is never stored or sent.
//!
//! A record has the lengths of name and value (16 bits each), the stamp's time and origin and the
//! time seen (64 bits each), then the name and the value.

use crate::change::Space;
use crate::stamp::{Origin, Stamp, Time};
use crate::table::row::{Row, Source};

const HEADER_BYTES: usize = 28;

/// A larger row stays a shared [`Change`](crate::Change): copying it would cost more than it saves.
const INLINE_BYTES_MAX: usize = 2 << 10;

/// Special lengths of a value. A `LARGE` record is a placeholder, whose time is an index.
const TOMBSTONE: u16 = u16::MAX;
const LARGE: u16 = u16::MAX - 1;

#[inline]
pub(super) fn is_inline(row: &Row<'_>) -> bool {
    row.bytes() <= INLINE_BYTES_MAX
}

/// The size of a row's record, or of its placeholder.
#[inline]
pub(super) fn record_bytes(row: &Row<'_>) -> usize {
    if !is_inline(row) {
        return HEADER_BYTES;
    }
    HEADER_BYTES + row.name.len() + row.value.map_or(0, <[u8]>::len)
}

/// Appends the record of an inline row.
#[inline]
pub(super) fn append(records: &mut Vec<u8>, row: &Row<'_>) {
    records.extend_from_slice(&header_of(row));
    records.extend_from_slice(row.name);
    records.extend_from_slice(row.value.unwrap_or_default());
}

/// Overwrites a record of the same name and size.
#[inline]
pub(super) fn overwrite(record: &mut [u8], row: &Row<'_>) {
    record[..HEADER_BYTES].copy_from_slice(&header_of(row));
    record[HEADER_BYTES + row.name.len()..].copy_from_slice(row.value.unwrap_or_default());
}

pub(super) fn append_placeholder(records: &mut Vec<u8>, index: usize) {
    records.extend_from_slice(&header([0, LARGE], [index as u64, 0, 0]));
}

/// The row at the start of `records`, or the index that a placeholder holds.
#[inline(always)]
pub(super) fn read<'a>(
    space: Space,
    records: &'a [u8],
    source: Source<'a>,
) -> Result<Row<'a>, usize> {
    let (header, rest) = (records.split_first_chunk::<HEADER_BYTES>()).expect("a whole record");
    let length = |at: usize| u16::from_le_bytes([header[at], header[at + 1]]);
    let word = |at: usize| u64::from_le_bytes(*header[at..].first_chunk().expect("8 bytes"));
    let (name, rest) = rest.split_at(length(0).into());
    let value = match length(2) {
        LARGE => return Err(usize::try_from(word(4)).expect("an index")),
        TOMBSTONE => None,
        length => Some(&rest[..length.into()]),
    };
    Ok(Row {
        space,
        name,
        stamp: Stamp { time: Time::from_raw(word(4)), origin: Origin::from_raw(word(12)) },
        seen: Time::from_raw(word(20)),
        value,
        source,
    })
}

/// The name in a record that is not a placeholder.
#[inline]
pub(super) fn name(record: &[u8]) -> &[u8] {
    &record[HEADER_BYTES..][..u16::from_le_bytes([record[0], record[1]]).into()]
}

#[inline]
fn header_of(row: &Row<'_>) -> [u8; HEADER_BYTES] {
    let length = |bytes: &[u8]| u16::try_from(bytes.len()).expect("the row is small");
    let lengths = [length(row.name), row.value.map_or(TOMBSTONE, length)];
    let words = [row.stamp.time.raw(), row.stamp.origin.raw(), row.seen.raw()];
    header(lengths, words)
}

#[inline]
fn header(lengths: [u16; 2], words: [u64; 3]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(lengths.map(u16::to_le_bytes).as_flattened());
    header[4..].copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
    header
}
