//! An immutable, sorted run of rows in one allocation, with a hash index.
//!
//! A row's *ordinal* is its position in the segment. A segment whose keys have only been
//! overwritten is *patched*: the new one has the same ordinals, so it is made by copying runs of
//! records, and an actor adopts it by comparing only the patched rows.

use core::hash::BuildHasher as _;
use core::ops::{Bound, Range};
use std::sync::{Arc, OnceLock, Weak};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::change::{Change, Space};
use crate::table::record::{self, record_bytes};
use crate::table::row::{Row, Source};

/// The bits of a [`Location`] that hold the offset. The other 12 hold the ordinal.
const OFFSET_BITS: u32 = 20;

/// A segment that would grow beyond this is split instead of patched.
const PATCHED_BYTES_MAX: usize = 768 << 10;

/// An actor that has missed more patches of a segment compares all its rows.
const ANCESTORS_MAX: usize = 4;

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) space: Space,
    /// The inclusive lower bound of its key range.
    pub(super) start: Box<[u8]>,
    records: Box<[u8]>,
    /// The offset of each record, in key order.
    offsets: Box<[u32]>,
    index: HashTable<Location>,
    large: Vec<Change>,
    /// The size of all rows, including large ones.
    pub(super) bytes: usize,
    /// The segments that it was patched from, newest first, and the ordinals of each patch.
    ancestors: Vec<(Weak<Self>, Arc<[u16]>)>,
    unpacked: OnceLock<Box<[Change]>>,
}

/// A record's ordinal and offset. With both in the index, a lookup has one cache miss less.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location(u32);

impl Segment {
    /// Packs rows that are in key order.
    pub(super) fn new(hasher: &FixedState, space: Space, start: &[u8], rows: &[Row<'_>]) -> Self {
        let mut records = Vec::with_capacity(rows.iter().map(record_bytes).sum());
        let mut offsets = Vec::with_capacity(rows.len());
        let mut index = HashTable::with_capacity(rows.len());
        let mut large = Vec::new();
        for (row, ordinal) in rows.iter().zip(0..) {
            let offset = end_of(&records);
            offsets.push(offset);
            let location = Location::new(ordinal, offset);
            index.insert_unique(hasher.hash_one(row.name), location, |_| {
                unreachable!("the index has room for every row")
            });
            if record::is_inline(row) {
                record::append(&mut records, row);
            } else {
                record::append_placeholder(&mut records, large.len());
                large.push(row.to_change());
            }
        }
        Self {
            space,
            start: start.into(),
            bytes: records.len() + large.iter().map(Change::bytes).sum::<usize>(),
            records: records.into(),
            offsets: offsets.into(),
            index,
            large,
            ancestors: Vec::new(),
            unpacked: OnceLock::new(),
        }
    }

    /// A copy with some records replaced, given in the order of their ordinals. Returns `None` if
    /// one of them was a large row, or if the copy would be too large.
    pub(super) fn patch(self: &Arc<Self>, patches: &[(u16, &[u8])]) -> Option<Self> {
        let mut length = self.records.len();
        for &(ordinal, record) in patches {
            if !self.large.is_empty() && !record::is_inline(&self.row_at(ordinal)) {
                return None;
            }
            length = length + record.len() - self.extent(ordinal..ordinal + 1).len();
        }
        if length > PATCHED_BYTES_MAX {
            return None;
        }
        let mut records = Vec::with_capacity(length);
        let (mut offsets, mut next) = (Vec::with_capacity(self.offsets.len()), 0);
        for &(ordinal, record) in patches {
            self.copy_run(next..ordinal, &mut records, &mut offsets);
            offsets.push(end_of(&records));
            records.extend_from_slice(record);
            next = ordinal + 1;
        }
        self.copy_run(next..self.len(), &mut records, &mut offsets);
        let mut index = self.index.clone();
        for location in &mut index {
            let ordinal = location.ordinal();
            *location = Location::new(ordinal, offsets[usize::from(ordinal)]);
        }
        let ordinals = patches.iter().map(|(ordinal, _)| *ordinal);
        let mut ancestors = vec![(Arc::downgrade(self), ordinals.collect())];
        ancestors.extend(self.ancestors.iter().take(ANCESTORS_MAX - 1).cloned());
        Some(Self {
            space: self.space,
            start: self.start.clone(),
            bytes: self.bytes + length - self.records.len(),
            records: records.into(),
            offsets: offsets.into(),
            index,
            large: self.large.clone(),
            ancestors,
            unpacked: OnceLock::new(),
        })
    }

    /// The ordinals that were patched since a recent ancestor, possibly repeated.
    pub(super) fn patched_since(&self, old: &Self) -> Option<impl Iterator<Item = u16> + use<'_>> {
        let is_old = |(segment, _): &(Weak<Self>, _)| core::ptr::eq(segment.as_ptr(), old);
        let patches = &self.ancestors[..=self.ancestors.iter().position(is_old)?];
        Some(patches.iter().flat_map(|(_, it)| it.iter().copied()))
    }

    /// The number of rows.
    pub(super) fn len(&self) -> u16 {
        u16::try_from(self.offsets.len()).expect("a segment has a few thousand rows")
    }

    #[inline]
    pub(super) fn location(&self, ordinal: u16) -> Location {
        Location::new(ordinal, self.offsets[usize::from(ordinal)])
    }

    #[inline]
    pub(super) fn row(&self, location: Location) -> Row<'_> {
        let records = &self.records[location.offset() as usize..];
        let row = record::read(self.space, records, Source::Packed(self, location));
        row.unwrap_or_else(|index| (&self.large[index]).into())
    }

    #[inline]
    pub(super) fn row_at(&self, ordinal: u16) -> Row<'_> {
        self.row(self.location(ordinal))
    }

    #[inline]
    pub(super) fn find(&self, hash: u64, name: &[u8]) -> Option<Location> {
        let is_wanted = |location: &Location| self.row(*location).name == name;
        self.index.find(hash, is_wanted).copied()
    }

    /// The record that probably has this hash, without reading it.
    #[inline]
    pub(super) fn probe(&self, hash: u64) -> Option<Source<'_>> {
        let location = self.index.find(hash, |_| true)?;
        Some(Source::Packed(self, *location))
    }

    /// Brings a record into the cache.
    #[inline]
    pub(super) fn touch(&self, location: Location) -> u64 {
        record::touch(&self.records, location.offset())
    }

    /// The number of records before a bound.
    pub(super) fn rank(&self, start: Bound<&[u8]>) -> u16 {
        // Only the name is used, so the ordinal does not matter.
        let name = |offset: &u32| self.row(Location::new(0, *offset)).name;
        let rank = match start {
            Bound::Included(start) => self.offsets.partition_point(|it| name(it) < start),
            Bound::Excluded(start) => self.offsets.partition_point(|it| name(it) <= start),
            Bound::Unbounded => 0,
        };
        u16::try_from(rank).expect("it is at most the number of rows")
    }

    pub(super) fn unpack(&self, location: Location) -> &Change {
        let changes = (0..self.len()).map(|it| self.row_at(it).to_change());
        &self.unpacked.get_or_init(|| changes.collect())[usize::from(location.ordinal())]
    }

    /// The bytes of some consecutive records.
    fn extent(&self, ordinals: Range<u16>) -> Range<usize> {
        let start = |ordinal: u16| {
            let offset = self.offsets.get(usize::from(ordinal));
            offset.map_or(self.records.len(), |it| *it as usize)
        };
        start(ordinals.start)..start(ordinals.end)
    }

    fn copy_run(&self, ordinals: Range<u16>, records: &mut Vec<u8>, offsets: &mut Vec<u32>) {
        let run = &self.offsets[usize::from(ordinals.start)..usize::from(ordinals.end)];
        if let Some(first) = run.first() {
            let base = end_of(records);
            offsets.extend(run.iter().map(|offset| offset - first + base));
            records.extend_from_slice(&self.records[self.extent(ordinals)]);
        }
    }
}

impl Location {
    #[inline]
    fn new(ordinal: u16, offset: u32) -> Self {
        assert!(ordinal >> (u32::BITS - OFFSET_BITS) == 0 && offset >> OFFSET_BITS == 0);
        Self(u32::from(ordinal) << OFFSET_BITS | offset)
    }

    #[inline]
    pub(super) const fn ordinal(self) -> u16 {
        (self.0 >> OFFSET_BITS) as u16
    }

    #[inline]
    const fn offset(self) -> u32 {
        self.0 & ((1 << OFFSET_BITS) - 1)
    }
}

fn end_of(records: &[u8]) -> u32 {
    u32::try_from(records.len()).expect("a segment is below 1 MiB")
}
