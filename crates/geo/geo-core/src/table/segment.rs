//! An immutable, sorted run of rows in one allocation, with a hash index.
//!
//! A record has the lengths of name and value (16 bits each), the stamp's time and origin and the
//! time seen (64 bits each), then the name and the value. It is never stored or sent.

use core::hash::BuildHasher as _;
use core::ops::Bound;
use std::sync::OnceLock;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::change::{Change, Space};
use crate::stamp::{Origin, Stamp, Time};
use crate::table::row::{Row, Source};

const HEADER_BYTES: usize = 28;
const CACHE_LINE_BYTES: usize = 64;

/// A larger row stays a shared [`Change`]: copying it would cost more than packing saves.
const INLINE_BYTES_MAX: usize = 2 << 10;

/// Special lengths of a value. The time of a `LARGE` record is its index in `Segment::large`.
const TOMBSTONE: u16 = u16::MAX;
const LARGE: u16 = u16::MAX - 1;

#[derive(Debug)]
pub(super) struct Segment {
    space: Space,
    /// The inclusive lower bound of its key range.
    pub(super) start: Box<[u8]>,
    records: Box<[u8]>,
    /// The offset of each record, in key order.
    pub(super) offsets: Box<[u32]>,
    index: HashTable<u32>,
    large: Vec<Change>,
    /// The size of all rows, including large ones.
    pub(super) bytes: usize,
    unpacked: OnceLock<Box<[Change]>>,
}

impl Segment {
    /// Packs rows that are in key order.
    pub(super) fn new(hasher: &FixedState, space: Space, start: &[u8], rows: &[Row<'_>]) -> Self {
        let mut records = Vec::with_capacity(rows.iter().map(record_bytes).sum());
        let mut offsets = Vec::with_capacity(rows.len());
        let mut index = HashTable::with_capacity(rows.len());
        let mut large = Vec::new();
        for row in rows {
            let offset = u32::try_from(records.len()).expect("a segment is far below 4 GiB");
            offsets.push(offset);
            index.insert_unique(hasher.hash_one(row.name), offset, |_| {
                unreachable!("the index has room for every row")
            });
            if row.bytes() > INLINE_BYTES_MAX {
                records.extend_from_slice(&header([0, LARGE], [large.len() as u64, 0, 0]));
                large.push(row.to_change());
                continue;
            }
            let length = |bytes: &[u8]| u16::try_from(bytes.len()).expect("the row is small");
            let lengths = [length(row.name), row.value.map_or(TOMBSTONE, length)];
            let words = [row.stamp.time.raw(), row.stamp.origin.raw(), row.seen.raw()];
            records.extend_from_slice(&header(lengths, words));
            records.extend_from_slice(row.name);
            records.extend_from_slice(row.value.unwrap_or_default());
        }
        Self {
            space,
            start: start.into(),
            bytes: records.len() + large.iter().map(Change::bytes).sum::<usize>(),
            records: records.into(),
            offsets: offsets.into(),
            index,
            large,
            unpacked: OnceLock::new(),
        }
    }

    #[inline]
    pub(super) fn row(&self, offset: u32) -> Row<'_> {
        let (header, rest) = self.records[offset as usize..].split_at(HEADER_BYTES);
        let length = |at: usize| u16::from_le_bytes([header[at], header[at + 1]]);
        let word = |at: usize| u64::from_le_bytes(*header[at..].first_chunk().expect("8 bytes"));
        let (name, rest) = rest.split_at(length(0).into());
        let value = match length(2) {
            LARGE => return (&self.large[usize::try_from(word(4)).expect("an index")]).into(),
            TOMBSTONE => None,
            length => Some(&rest[..length.into()]),
        };
        Row {
            space: self.space,
            name,
            stamp: Stamp {
                time: Time::from_raw(word(4)),
                origin: Origin::from_raw(word(12)),
            },
            seen: Time::from_raw(word(20)),
            value,
            source: Source::Packed(self, offset),
        }
    }

    /// The offset of a name's record.
    #[inline]
    pub(super) fn find(&self, hash: u64, name: &[u8]) -> Option<u32> {
        let is_wanted = |offset: &u32| self.row(*offset).name == name;
        self.index.find(hash, is_wanted).copied()
    }

    /// The record that probably has this hash, without reading it.
    #[inline]
    pub(super) fn probe(&self, hash: u64) -> Option<Source<'_>> {
        let offset = self.index.find(hash, |_| true)?;
        Some(Source::Packed(self, *offset))
    }

    /// Reads the first two cache lines of a record.
    #[inline]
    pub(super) fn touch(&self, offset: u32) -> u64 {
        let byte = |at: usize| self.records.get(offset as usize + at).copied();
        u64::from(byte(0).unwrap_or_default() ^ byte(CACHE_LINE_BYTES).unwrap_or_default())
    }

    /// The number of records before a bound.
    pub(super) fn rank(&self, start: Bound<&[u8]>) -> usize {
        let name = |offset: &u32| self.row(*offset).name;
        match start {
            Bound::Included(start) => self.offsets.partition_point(|it| name(it) < start),
            Bound::Excluded(start) => self.offsets.partition_point(|it| name(it) <= start),
            Bound::Unbounded => 0,
        }
    }

    /// The number of records before an offset.
    pub(super) fn ordinal(&self, offset: u32) -> usize {
        self.offsets.partition_point(|it| *it < offset)
    }

    pub(super) fn unpack(&self, offset: u32) -> &Change {
        let changes = self.offsets.iter().map(|it| self.row(*it).to_change());
        &self.unpacked.get_or_init(|| changes.collect())[self.ordinal(offset)]
    }
}

/// The bytes that a row takes among a segment's records.
pub(super) fn record_bytes(row: &Row<'_>) -> usize {
    if row.bytes() > INLINE_BYTES_MAX {
        return HEADER_BYTES;
    }
    HEADER_BYTES + row.name.len() + row.value.map_or(0, <[u8]>::len)
}

fn header(lengths: [u16; 2], words: [u64; 3]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(lengths.map(u16::to_le_bytes).as_flattened());
    header[4..].copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
    header
}
