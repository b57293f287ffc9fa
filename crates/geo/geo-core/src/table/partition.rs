//! One key range of a table: a shared segment, and the private changes made since it was packed.

use core::cmp::Ordering;
use core::ops::{Bound, Range};
use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::fast::FixedState;

use crate::change::Space;
use crate::names::{Listed, Names};
use crate::stamp::Stamp;
use crate::table::delta::{Delta, Slot};
use crate::table::index;
use crate::table::prefetch::prefetch_item;
use crate::table::row::{Row, Source};
use crate::table::segment::Segment;

/// The approximate memory that a changed key takes in the hub and one actor, beyond one copy of
/// its name and value.
const CHANGE_OVERHEAD_BYTES: usize = 192;

/// While rows are compared with a new segment, the record of the row this far ahead is prefetched.
const LOOKAHEAD_ROWS: usize = 16;

/// A mark is a row's position in the change feed, or 0. Only a hub's table has marks.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) segment: Arc<Segment>,
    /// The marks of the segment's records, if they have any, and an upper bound for them.
    marks: Arc<[u64]>,
    mark_max: u64,
    /// The ordinals of records whose keys were dropped.
    removed: BTreeSet<u16>,
    /// A bitmap of the ordinals that the delta supersedes. It spares a scan most lookups.
    superseded: Vec<u64>,
    /// Rows that supersede a record, or have none.
    delta: Delta,
    /// The names in the delta that have no record, or a removed one.
    added: Names,
    /// An estimate of the bytes that packing would free. 0 if nothing has changed.
    pub(super) waste: usize,
}

/// The rows of a partition in order, with their marks.
#[derive(Debug)]
pub(super) struct Rows<'a> {
    partition: &'a Partition,
    pub(super) hasher: &'a FixedState,
    /// That of the next record, or the segment's length.
    ordinal: u16,
    added: Listed<'a>,
}

impl Partition {
    pub(super) fn empty(space: Space) -> Self {
        let segment = Segment::new(&FixedState::default(), space, b"", &[]);
        Self::new(Arc::new(segment), &[])
    }

    pub(super) fn new(segment: Arc<Segment>, marks: &[u64]) -> Self {
        Self {
            delta: Delta::new(segment.space),
            segment,
            marks: marks.into(),
            mark_max: marks.iter().copied().max().unwrap_or(0),
            removed: BTreeSet::new(),
            superseded: Vec::new(),
            added: Names::default(),
            waste: 0,
        }
    }

    #[inline(always)]
    pub(super) fn row(&self, hash: u32, name: &[u8]) -> Option<Row<'_>> {
        match self.delta.find(hash, name) {
            Some(number) => Some(self.delta.row(self.delta.slot(number))),
            None => Some(self.segment.row(self.record(hash, name)?)),
        }
    }

    /// Visits the rows that may have this hash.
    #[inline]
    pub(super) fn visit<'a>(&'a self, hash: u32, mut visit: impl FnMut(Row<'a>)) {
        self.delta.visit(hash, &mut visit);
        self.segment.visit(hash, |ordinal| {
            if self.is_current(ordinal) {
                visit(self.segment.row(ordinal));
            }
        });
    }

    pub(super) fn mark(&self, hash: u32, name: &[u8]) -> Option<u64> {
        match self.delta.find(hash, name) {
            Some(number) => Some(self.delta.slot(number).mark()),
            None => Some(self.record_mark(self.record(hash, name)?)),
        }
    }

    #[inline]
    pub(super) fn prefetch_indexes(&self, hash: u32) {
        self.delta.prefetch_index(hash);
        self.segment.prefetch_index(hash);
    }

    /// The row that probably has this hash, without reading it.
    #[inline]
    pub(super) fn probe(&self, hash: u32) -> Option<Source<'_>> {
        self.delta.probe(hash).or_else(|| {
            let ordinal = self.segment.probe(hash)?;
            if !self.superseded.is_empty() {
                prefetch_item(&self.superseded, usize::from(ordinal / 64));
            }
            Some(Source::Packed(&self.segment, ordinal))
        })
    }

    /// Stores a row if it beats the key's entry, or if that is forced, and returns the result of
    /// `inspect` for the row that it replaced. Otherwise returns the stamp of the key's entry.
    #[inline]
    pub(super) fn store<T>(
        &mut self,
        hash: u32,
        row: &Row<'_>,
        (mark, is_forced): (u64, bool),
        inspect: impl FnOnce(Option<Row<'_>>) -> T,
    ) -> Result<T, Stamp> {
        let number = self.delta.find(hash, row.name);
        let (before, ordinal) = if let Some(number) = number {
            (Some(self.delta.row(self.delta.slot(number))), None)
        } else {
            let ordinal = self.record(hash, row.name);
            (ordinal.map(|it| self.segment.row(it)), ordinal)
        };
        // Equal stamps are rare, and only they need the values.
        let wins = |before: &Row<'_>| match row.stamp.cmp(&before.stamp) {
            Ordering::Equal => row.to_entry().beats(&before.to_entry()),
            order => order.is_gt(),
        };
        if let Some(before) = before.as_ref().filter(|it| !is_forced && !wins(it)) {
            return Err(before.stamp);
        }
        let freed = before.as_ref().map_or(0, Row::bytes);
        let inspected = inspect(before);
        if let Some(number) = number {
            self.delta.replace(number, row, mark);
        } else {
            if ordinal.is_none() {
                self.added.insert(row.name);
            }
            self.waste += freed.saturating_sub(row.bytes());
            self.insert(hash, row, ordinal, mark);
        }
        Ok(inspected)
    }

    pub(super) fn remove(&mut self, hash: u32, name: &[u8]) {
        self.delta.remove(hash, name);
        match self.record(hash, name) {
            Some(ordinal) => self.remove_record(ordinal),
            None => self.added.remove(name),
        }
    }

    pub(super) fn remove_record(&mut self, ordinal: u16) {
        self.removed.insert(ordinal);
        self.waste += CHANGE_OVERHEAD_BYTES;
    }

    /// Packs the delta by patching the segment. Returns `None` if that is not possible, which
    /// includes keys that were added or dropped.
    pub(super) fn patch(&mut self) -> Option<()> {
        if !self.removed.is_empty() {
            return None;
        }
        let mut patches = Vec::with_capacity(self.delta.len());
        for slot in self.delta.slots() {
            patches.push((slot.ordinal()?, self.delta.record(slot)?));
        }
        let segment = self.segment.patch(&mut patches)?;
        let old = core::mem::replace(self, Self::new(Arc::new(segment), &[]));
        (self.marks, self.mark_max) = (old.marks, old.mark_max);
        if self.marks.is_empty() {
            self.marks = vec![0; self.segment.len().into()].into();
        }
        let marks = Arc::make_mut(&mut self.marks);
        for slot in old.delta.slots() {
            marks[usize::from(slot.ordinal().expect("it was patched"))] = slot.mark();
            self.mark_max = self.mark_max.max(slot.mark());
        }
        Some(())
    }

    /// The same rows on a segment that was recently patched from this one, and the number of rows
    /// compared. Returns `None` for any other segment.
    pub(super) fn rebased(&self, hasher: &FixedState, new: &Arc<Segment>) -> Option<(Self, usize)> {
        let patched = new.patched_since(&self.segment)?;
        let mut next = Self::new(Arc::clone(new), &[]);
        self.removed.iter().for_each(|ordinal| next.remove_record(*ordinal));
        next.added = self.added.clone();
        let mut ahead = self.delta.slots().skip(LOOKAHEAD_ROWS).map(Slot::ordinal);
        let mut count = self.delta.len();
        for slot in self.delta.slots() {
            if let Some(Some(ordinal)) = ahead.next() {
                new.prefetch(ordinal);
            }
            let row = self.delta.row(slot);
            if !(slot.ordinal()).is_some_and(|it| row.has_entry_of(&new.row(it))) {
                next.insert(slot.hash, &row, slot.ordinal(), 0);
            }
        }
        for ordinal in patched {
            if self.is_current(ordinal) && next.is_current(ordinal) {
                let row = self.segment.row(ordinal);
                next.insert(index::hash(hasher, row.space, row.name), &row, Some(ordinal), 0);
                count += 1;
            }
        }
        Some((next, count))
    }

    /// The rows from a bound on, in order, with their marks.
    pub(super) fn rows<'a>(&'a self, hasher: &'a FixedState, start: Bound<&[u8]>) -> Rows<'a> {
        let ordinal = self.present_from(self.segment.rank(start));
        Rows { partition: self, hasher, ordinal, added: self.added.listed(start) }
    }

    /// As [`rows`](Self::rows) from the prefix of a set or hash, without a search among the
    /// records. Rows that follow the collection may be left out.
    pub(super) fn collection<'a>(&'a self, hasher: &'a FixedState, prefix: &[u8]) -> Rows<'a> {
        let first = self.segment.first_of(hasher, prefix);
        let ordinal = first.map_or(self.segment.len(), |it| self.present_from(it));
        Rows { partition: self, hasher, ordinal, added: self.added.listed(Bound::Included(prefix)) }
    }

    /// False only if that has no row.
    #[inline]
    pub(super) fn may_have_collection(&self, hasher: &FixedState, prefix: &[u8]) -> bool {
        self.segment.first_of(hasher, prefix).is_some()
            || self
                .added
                .listed(Bound::Included(prefix))
                .peek()
                .is_some_and(|it| it.starts_with(prefix))
    }

    /// The rows of the delta.
    pub(super) fn changed(&self) -> impl Iterator<Item = Row<'_>> {
        self.delta.slots().map(|slot| self.delta.row(slot))
    }

    /// An upper bound for the number of rows whose marks are after a position.
    pub(super) fn count_after(&self, position: u64) -> usize {
        let marks = Some(&self.marks[..]).filter(|_| self.mark_max > position);
        let packed = marks.unwrap_or_default().iter().filter(|it| **it > position);
        self.delta.count_after(position) + packed.count()
    }

    /// Appends the rows whose marks are in a range.
    pub(super) fn marked<'a>(&'a self, range: &Range<u64>, found: &mut Vec<(u64, Source<'a>)>) {
        if self.mark_max >= range.start {
            for (&mark, ordinal) in self.marks.iter().zip(0..) {
                if range.contains(&mark) && self.is_current(ordinal) {
                    found.push((mark, Source::Packed(&self.segment, ordinal)));
                }
            }
        }
        let slots = self.delta.marked(range.clone());
        found.extend(slots.map(|slot| (slot.mark(), Source::Delta(&self.delta, slot))));
    }

    /// Adds a row to the delta, which has none of its name.
    #[inline]
    fn insert(&mut self, hash: u32, row: &Row<'_>, ordinal: Option<u16>, mark: u64) {
        if let Some(ordinal) = ordinal {
            if self.superseded.is_empty() {
                self.superseded = vec![0; self.segment.len().div_ceil(64).into()];
            }
            self.superseded[usize::from(ordinal / 64)] |= 1 << (ordinal % 64);
        }
        self.waste += CHANGE_OVERHEAD_BYTES + row.bytes();
        self.delta.insert(hash, row, ordinal, mark);
    }

    #[inline]
    fn is_superseded(&self, ordinal: u16) -> bool {
        let word = self.superseded.get(usize::from(ordinal / 64));
        word.is_some_and(|word| word >> (ordinal % 64) & 1 == 1)
    }

    /// Whether a record is its key's row.
    fn is_current(&self, ordinal: u16) -> bool {
        !self.is_superseded(ordinal) && !self.removed.contains(&ordinal)
    }

    /// The ordinal of a name's record, unless its key was dropped.
    #[inline(always)]
    fn record(&self, hash: u32, name: &[u8]) -> Option<u16> {
        let ordinal = self.segment.find(hash, name);
        ordinal.filter(|it| !self.removed.contains(it))
    }

    /// The first ordinal from this one on whose key was not dropped.
    #[inline]
    fn present_from(&self, mut ordinal: u16) -> u16 {
        while self.removed.contains(&ordinal) {
            ordinal += 1;
        }
        ordinal
    }

    fn record_mark(&self, ordinal: u16) -> u64 {
        self.marks.get(usize::from(ordinal)).copied().unwrap_or(0)
    }
}

impl<'a> Rows<'a> {
    /// The name of the next row.
    #[inline]
    pub(super) fn first_name(&self) -> Option<&'a [u8]> {
        self.record().map(|row| row.name).into_iter().chain(self.added.peek()).min()
    }

    #[inline]
    fn record(&self) -> Option<Row<'a>> {
        let segment = &self.partition.segment;
        (self.ordinal < segment.len()).then(|| segment.row(self.ordinal))
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = (Row<'a>, u64);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let Self { partition, hasher, ordinal, .. } = *self;
        let added = self.added.peek();
        let name = match self.record().filter(|row| added.is_none_or(|it| row.name < it)) {
            Some(row) => {
                self.ordinal = partition.present_from(ordinal + 1);
                if !partition.is_superseded(ordinal) {
                    return Some((row, partition.record_mark(ordinal)));
                }
                row.name
            }
            None => self.added.next()?,
        };
        let delta = &partition.delta;
        let number = delta.find(index::hash(hasher, partition.segment.space, name), name);
        let slot = delta.slot(number.expect("the delta has superseding and added rows"));
        Some((delta.row(slot), slot.mark()))
    }
}
