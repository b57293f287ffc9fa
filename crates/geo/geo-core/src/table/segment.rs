//! An immutable, sorted run of rows in one allocation, with a hash index.
//!
//! A row's *ordinal* is its position in the segment. A segment whose keys have only been
//! overwritten is *patched*: the new one has the same ordinals, so it is made by copying the
//! records and the index, and an actor adopts it by comparing only the patched rows.

use core::ops::{Bound, Range};
use std::sync::{Arc, OnceLock, Weak};

use foldhash::fast::FixedState;

use crate::change::{Change, Space};
use crate::family::collection_of;
use crate::table::index::{self, Index};
use crate::table::prefetch::{prefetch_item, prefetch_record};
use crate::table::record::{self, record_bytes};
use crate::table::row::{Row, Source};

/// A segment that would grow beyond this is split instead of patched.
const PATCHED_BYTES_MAX: usize = 2 << 20;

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
    /// Maps hashes to ordinals.
    index: Index,
    /// The ordinal of the first row of each set or hash, and an index of those by its prefix.
    firsts: Box<[u16]>,
    collections: Index,
    large: Vec<Change>,
    /// The size of all rows, including large ones.
    pub(super) bytes: usize,
    /// The segments that it was patched from, newest first, and the ordinals of each patch.
    ancestors: Vec<(Weak<Self>, Arc<[u16]>)>,
    unpacked: OnceLock<Box<[Change]>>,
}

impl Segment {
    /// Packs rows that are in key order.
    pub(super) fn new(hasher: &FixedState, space: Space, start: &[u8], rows: &[Row<'_>]) -> Self {
        let mut records = Vec::with_capacity(rows.iter().map(record_bytes).sum());
        let mut offsets = Vec::with_capacity(rows.len());
        let mut index = Index::with_capacity(rows.len());
        let mut large = Vec::new();
        for (ordinal, row) in rows.iter().enumerate() {
            offsets.push(end_of(&records));
            index.insert(index::hash(hasher, space, row.name), ordinal);
            if record::is_inline(row) {
                record::append(&mut records, row);
            } else {
                record::append_placeholder(&mut records, large.len());
                large.push(row.to_change());
            }
        }
        let (firsts, collections) = index_collections(hasher, rows);
        Self {
            space,
            start: start.into(),
            bytes: records.len() + large.iter().map(Change::bytes).sum::<usize>(),
            records: records.into(),
            offsets: offsets.into(),
            index,
            firsts,
            collections,
            large,
            ancestors: Vec::new(),
            unpacked: OnceLock::new(),
        }
    }

    /// A copy with the records of some ordinals replaced. Returns `None` if one of them was a large
    /// row, or if the copy would be too large.
    pub(super) fn patch(self: &Arc<Self>, patches: &mut [(u16, &[u8])]) -> Option<Self> {
        let (mut length, mut keeps_offsets) = (self.records.len(), true);
        for &(ordinal, record) in &*patches {
            if !self.large.is_empty() && !record::is_inline(&self.row(ordinal)) {
                return None;
            }
            let before = self.extent(ordinal..ordinal + 1).len();
            length = length + record.len() - before;
            keeps_offsets &= record.len() == before;
        }
        if length > PATCHED_BYTES_MAX {
            return None;
        }
        let (records, offsets) = if keeps_offsets {
            (self.overwritten(patches), self.offsets.to_vec())
        } else {
            self.spliced(patches, length)
        };
        let ordinals = patches.iter().map(|(ordinal, _)| *ordinal);
        let mut ancestors = vec![(Arc::downgrade(self), ordinals.collect())];
        ancestors.extend(self.ancestors.iter().take(ANCESTORS_MAX - 1).cloned());
        Some(Self {
            space: self.space,
            start: self.start.clone(),
            bytes: self.bytes + length - self.records.len(),
            records: records.into(),
            offsets: offsets.into(),
            index: self.index.clone(),
            firsts: self.firsts.clone(),
            collections: self.collections.clone(),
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
        ordinal_of(self.offsets.len())
    }

    #[inline(always)]
    pub(super) fn row(&self, ordinal: u16) -> Row<'_> {
        self.row_from(self.offsets[usize::from(ordinal)], ordinal)
    }

    /// The ordinal of a name's record.
    #[inline(always)]
    pub(super) fn find(&self, hash: u32, name: &[u8]) -> Option<u16> {
        let is_wanted = |number| self.row(ordinal_of(number)).name == name;
        self.index.find(hash, is_wanted).map(ordinal_of)
    }

    #[inline]
    pub(super) fn prefetch_index(&self, hash: u32) {
        self.index.prefetch(hash);
    }

    /// Visits the ordinals that may have this hash.
    #[inline]
    pub(super) fn visit(&self, hash: u32, mut visit: impl FnMut(u16)) {
        self.index.visit(hash, |number| visit(ordinal_of(number)));
    }

    /// The ordinal that probably has this hash. Prefetches its offset.
    #[inline]
    pub(super) fn probe(&self, hash: u32) -> Option<u16> {
        let number = self.index.find(hash, |_| true)?;
        prefetch_item(&self.offsets, number);
        Some(ordinal_of(number))
    }

    #[inline]
    pub(super) fn prefetch(&self, ordinal: u16) {
        prefetch_record(&self.records, self.offsets[usize::from(ordinal)] as usize);
    }

    /// The ordinal of the first record of the set or hash that has a prefix.
    #[inline]
    pub(super) fn first_of(&self, hasher: &FixedState, prefix: &[u8]) -> Option<u16> {
        let is_wanted = |number: usize| self.row(self.firsts[number]).name.starts_with(prefix);
        let number = self.collections.find(index::hash(hasher, self.space, prefix), is_wanted)?;
        Some(self.firsts[number])
    }

    #[inline]
    pub(super) fn prefetch_collection(&self, hash: u32) {
        self.collections.prefetch(hash);
    }

    /// As [`probe`](Self::probe), for the first record of a set or hash.
    #[inline]
    pub(super) fn probe_collection(&self, hash: u32) -> Option<u16> {
        let ordinal = self.firsts[self.collections.find(hash, |_| true)?];
        prefetch_item(&self.offsets, ordinal.into());
        Some(ordinal)
    }

    /// The number of records before a bound.
    pub(super) fn rank(&self, start: Bound<&[u8]>) -> u16 {
        // Only the name is used, so the ordinal does not matter.
        let name = |offset: &u32| self.row_from(*offset, 0).name;
        let rank = match start {
            Bound::Included(start) => self.offsets.partition_point(|it| name(it) < start),
            Bound::Excluded(start) => self.offsets.partition_point(|it| name(it) <= start),
            Bound::Unbounded => 0,
        };
        u16::try_from(rank).expect("it is at most the number of rows")
    }

    pub(super) fn unpack(&self, ordinal: u16) -> &Change {
        let changes = (0..self.len()).map(|it| self.row(it).to_change());
        &self.unpacked.get_or_init(|| changes.collect())[usize::from(ordinal)]
    }

    #[inline(always)]
    fn row_from(&self, offset: u32, ordinal: u16) -> Row<'_> {
        let records = &self.records[offset as usize..];
        match record::read(self.space, records, Source::Packed(self, ordinal)) {
            Ok(row) => row,
            Err(index) => self.large_row(index),
        }
    }

    #[cold]
    fn large_row(&self, index: usize) -> Row<'_> {
        self.large[index].row()
    }

    /// The records after patches that keep their sizes. One long copy is faster than many runs.
    fn overwritten(&self, patches: &[(u16, &[u8])]) -> Vec<u8> {
        let mut records = self.records.to_vec();
        for &(ordinal, record) in patches {
            records[self.extent(ordinal..ordinal + 1)].copy_from_slice(record);
        }
        records
    }

    /// The records and offsets after any patches. `length` is the size of the records.
    fn spliced(&self, patches: &mut [(u16, &[u8])], length: usize) -> (Vec<u8>, Vec<u32>) {
        patches.sort_unstable_by_key(|(ordinal, _)| *ordinal);
        let mut records = Vec::with_capacity(length);
        let (mut offsets, mut next) = (Vec::with_capacity(self.offsets.len()), 0);
        for &(ordinal, record) in &*patches {
            self.copy_run(next..ordinal, &mut records, &mut offsets);
            offsets.push(end_of(&records));
            records.extend_from_slice(record);
            next = ordinal + 1;
        }
        self.copy_run(next..self.len(), &mut records, &mut offsets);
        (records, offsets)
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

fn index_collections(hasher: &FixedState, rows: &[Row<'_>]) -> (Box<[u16]>, Index) {
    let (mut found, mut previous) = (Vec::new(), None);
    for (ordinal, row) in rows.iter().enumerate() {
        let prefix = collection_of(row.space, row.name);
        if let Some(prefix) = prefix.filter(|_| prefix != previous) {
            found.push((ordinal_of(ordinal), index::hash(hasher, row.space, prefix)));
        }
        previous = prefix;
    }
    let mut index = Index::with_capacity(found.len());
    found.iter().enumerate().for_each(|(number, (_, hash))| index.insert(*hash, number));
    (found.into_iter().map(|(ordinal, _)| ordinal).collect(), index)
}

#[inline]
fn ordinal_of(number: usize) -> u16 {
    u16::try_from(number).expect("a segment has at most 16,384 rows")
}

fn end_of(records: &[u8]) -> u32 {
    u32::try_from(records.len()).expect("a segment is below 4 GiB")
}
