//! One key range of a table: a shared segment, and the private changes made since it was packed.

use core::cmp::Ordering;
use core::hash::BuildHasher as _;
use core::hint::black_box;
use core::ops::{Bound, Range};
use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::fast::FixedState;

use crate::change::{Change, Space};
use crate::names::Names;
use crate::stamp::Stamp;
use crate::table::delta::{Delta, Slot};
use crate::table::row::{Row, Source};
use crate::table::segment::{Location, Segment};

/// The approximate memory that a changed key takes in the hub and one actor, beyond one copy of
/// its name and value.
const CHANGE_OVERHEAD_BYTES: usize = 192;

/// The log is trimmed when it has this many items for each key in the delta.
const LOG_ITEMS_PER_KEY: usize = 4;

/// A mark is a row's position in the change feed, or 0. Only a hub's table has marks.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) segment: Arc<Segment>,
    /// The marks of the segment's records, if they have any, and the largest.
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
    /// Marks given to the delta, ascending, with their keys' hashes. Some are superseded.
    log: Vec<(u64, u64)>,
    /// An estimate of the bytes that packing would free. 0 if nothing has changed.
    pub(super) waste: usize,
    /// Ticks since the last change.
    pub(super) idle_ticks: u32,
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
            log: Vec::new(),
            waste: 0,
            idle_ticks: 0,
        }
    }

    #[inline]
    pub(super) fn row(&self, hash: u64, name: &[u8]) -> Option<Row<'_>> {
        match self.delta.find(hash, name) {
            Some(slot) => Some(self.delta.row(slot)),
            None => Some(self.segment.row(self.record(hash, name)?)),
        }
    }

    pub(super) fn mark(&self, hash: u64, name: &[u8]) -> Option<u64> {
        match self.delta.find(hash, name) {
            Some(slot) => Some(slot.mark),
            None => Some(self.record_mark(self.record(hash, name)?.ordinal())),
        }
    }

    /// The row that probably has this hash, without reading it.
    #[inline]
    pub(super) fn probe(&self, hash: u64) -> Option<Source<'_>> {
        self.delta.probe(hash).or_else(|| self.segment.probe(hash))
    }

    /// Stores a change if it beats the key's entry, or if that is forced, and returns the result of
    /// `inspect` for the row that it replaced. Otherwise returns the stamp of the key's entry.
    #[inline]
    pub(super) fn store<T>(
        &mut self,
        hash: u64,
        change: &Change,
        (mark, is_forced): (u64, bool),
        inspect: impl FnOnce(Option<Row<'_>>) -> T,
    ) -> Result<T, Stamp> {
        if self.log.len() > self.delta.len() * LOG_ITEMS_PER_KEY {
            (self.log).retain(|&(mark, hash)| self.delta.marked(mark, hash).is_some());
        }
        let row = Row::from(change);
        let slot = self.delta.find(hash, row.name);
        let (before, location) = if let Some(slot) = slot {
            (Some(self.delta.row(slot)), None)
        } else {
            let location = self.record(hash, row.name);
            (location.map(|it| self.segment.row(it)), location)
        };
        // Equal stamps are rare, and only they need the values.
        let wins = |before: &Row<'_>| match row.stamp.cmp(&before.stamp) {
            Ordering::Equal => change.entry.beats(&before.to_entry()),
            order => order.is_gt(),
        };
        if let Some(before) = before.as_ref().filter(|it| !is_forced && !wins(it)) {
            return Err(before.stamp);
        }
        let freed = before.as_ref().map_or(0, Row::bytes);
        let inspected = inspect(before);
        if slot.is_some() {
            self.delta.replace(hash, &row, mark);
        } else {
            if location.is_none() {
                self.added.insert(row.name);
            }
            self.waste += freed.saturating_sub(row.bytes());
            self.insert(hash, &row, location.map(Location::ordinal), mark);
        }
        if mark > 0 {
            self.log.push((mark, hash));
        }
        self.idle_ticks = 0;
        Ok(inspected)
    }

    pub(super) fn remove(&mut self, hash: u64, name: &[u8]) {
        self.delta.remove(hash, name);
        match self.record(hash, name) {
            Some(location) => self.remove_record(location.ordinal()),
            None => self.added.remove(name),
        }
    }

    pub(super) fn remove_record(&mut self, ordinal: u16) {
        self.removed.insert(ordinal);
        self.waste += CHANGE_OVERHEAD_BYTES;
        self.idle_ticks = 0;
    }

    /// Packs the delta by patching the segment. Returns `None` if that is not possible, which
    /// includes keys that were added or dropped.
    pub(super) fn patched(&self) -> Option<Self> {
        if !self.removed.is_empty() {
            return None;
        }
        let mut marks = self.marks.to_vec();
        marks.resize(self.segment.len().into(), 0);
        let mut patches = Vec::with_capacity(self.delta.len());
        for slot in self.delta.slots() {
            let ordinal = slot.ordinal()?;
            patches.push((ordinal, self.delta.record(slot)?));
            marks[usize::from(ordinal)] = slot.mark;
        }
        patches.sort_unstable_by_key(|(ordinal, _)| *ordinal);
        let segment = self.segment.patch(&patches)?;
        Some(Self::new(Arc::new(segment), &marks))
    }

    /// The same rows on a segment that was recently patched from this one, and the number of rows
    /// compared. Returns `None` for any other segment.
    pub(super) fn rebased(&self, hasher: &FixedState, new: &Arc<Segment>) -> Option<(Self, usize)> {
        let patched = new.patched_since(&self.segment)?;
        let mut next = Self::new(Arc::clone(new), &[]);
        (self.removed.iter()).for_each(|ordinal| next.remove_record(*ordinal));
        next.added = self.added.clone();
        let slots: Vec<&Slot> = self.delta.slots().collect();
        let locations = slots
            .iter()
            .filter_map(|it| Some(new.location(it.ordinal()?)));
        black_box(locations.fold(0, |all, location| all ^ new.touch(location)));
        let mut count = slots.len();
        for slot in slots {
            let row = self.delta.row(slot);
            if !(slot.ordinal()).is_some_and(|it| row.has_entry_of(&new.row_at(it))) {
                next.insert(slot.hash, &row, slot.ordinal(), 0);
            }
        }
        for ordinal in patched {
            if self.is_current(ordinal) && next.is_current(ordinal) {
                let row = self.segment.row_at(ordinal);
                next.insert(hasher.hash_one(row.name), &row, Some(ordinal), 0);
                count += 1;
            }
        }
        Some((next, count))
    }

    /// The rows from a bound on, in order, with their marks.
    pub(super) fn rows<'a>(
        &'a self,
        hasher: &'a FixedState,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = (Row<'a>, u64)> + use<'a> {
        let ordinals = self.segment.rank(start)..self.segment.len();
        let mut ordinals = ordinals.filter(|it| !self.removed.contains(it)).peekable();
        let mut added = self.added.listed(start).peekable();
        core::iter::from_fn(move || {
            let record = ordinals.peek().map(|it| (*it, self.segment.row_at(*it)));
            let next = added.peek().copied();
            let name = match record.filter(|(_, row)| next.is_none_or(|next| row.name < next)) {
                Some((ordinal, row)) => {
                    ordinals.next();
                    if !self.is_superseded(ordinal) {
                        return Some((row, self.record_mark(ordinal)));
                    }
                    row.name
                }
                None => added.next()?,
            };
            let slot = self.delta.find(hasher.hash_one(name), name);
            let slot = slot.expect("the delta has superseding and added rows");
            Some((self.delta.row(slot), slot.mark))
        })
    }

    /// An upper bound for the number of rows whose marks are after a position.
    pub(super) fn count_after(&self, position: u64) -> usize {
        let logged = self.log.len() - self.log.partition_point(|(mark, _)| *mark <= position);
        let marks = Some(&self.marks[..]).filter(|_| self.mark_max > position);
        let packed = marks
            .unwrap_or_default()
            .iter()
            .filter(|it| **it > position);
        logged.min(self.delta.len()) + packed.count()
    }

    /// Appends the rows whose marks are in a range.
    pub(super) fn marked<'a>(&'a self, range: &Range<u64>, found: &mut Vec<(u64, Source<'a>)>) {
        if self.mark_max >= range.start {
            for (&mark, ordinal) in self.marks.iter().zip(0..) {
                if range.contains(&mark) && self.is_current(ordinal) {
                    let location = self.segment.location(ordinal);
                    found.push((mark, Source::Packed(&self.segment, location)));
                }
            }
        }
        let first = self.log.partition_point(|(mark, _)| *mark < range.start);
        let items = self.log[first..].iter();
        let items = items.take_while(|(mark, _)| *mark < range.end);
        found.extend(items.filter_map(|&(mark, hash)| {
            let slot = self.delta.marked(mark, hash)?;
            Some((mark, Source::Delta(&self.delta, slot)))
        }));
    }

    /// Adds a row to the delta, which has none of its name.
    #[inline]
    fn insert(&mut self, hash: u64, row: &Row<'_>, ordinal: Option<u16>, mark: u64) {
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

    #[inline]
    fn record(&self, hash: u64, name: &[u8]) -> Option<Location> {
        let location = self.segment.find(hash, name);
        location.filter(|it| !self.removed.contains(&it.ordinal()))
    }

    fn record_mark(&self, ordinal: u16) -> u64 {
        self.marks.get(usize::from(ordinal)).copied().unwrap_or(0)
    }
}
