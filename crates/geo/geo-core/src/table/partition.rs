//! One key range of a table: a shared segment, and the private changes made since it was packed.

use core::cmp::Ordering;
use core::hash::BuildHasher as _;
use core::ops::{Bound, Range};
use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry as Slots;

use crate::change::{Change, Space};
use crate::names::Names;
use crate::stamp::Stamp;
use crate::table::Applied;
use crate::table::row::{Row, Source};
use crate::table::segment::Segment;

/// The approximate memory that an unpacked change takes beyond its name and value.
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
    /// The offsets of records whose keys were dropped.
    removed: BTreeSet<u32>,
    /// Changes that supersede a record, or have none.
    delta: HashTable<Slot>,
    /// The names in the delta that have no record, or a removed one.
    added: Names,
    /// Marks given to the delta, ascending, with their keys' hashes. Some are superseded.
    log: Vec<(u64, u64)>,
    /// An estimate of the bytes that packing would free. 0 if nothing has changed.
    pub(super) waste: usize,
    /// Ticks since the last change.
    pub(super) idle_ticks: u32,
}

#[derive(Clone, Debug)]
struct Slot {
    change: Change,
    mark: u64,
}

impl Partition {
    pub(super) fn empty(space: Space) -> Self {
        let segment = Segment::new(&FixedState::default(), space, b"", &[]);
        Self::new(Arc::new(segment), &[])
    }

    pub(super) fn new(segment: Arc<Segment>, marks: &[u64]) -> Self {
        Self {
            segment,
            marks: marks.into(),
            mark_max: marks.iter().copied().max().unwrap_or(0),
            removed: BTreeSet::new(),
            delta: HashTable::new(),
            added: Names::default(),
            log: Vec::new(),
            waste: 0,
            idle_ticks: 0,
        }
    }

    #[inline]
    pub(super) fn row(&self, hash: u64, name: &[u8]) -> Option<Row<'_>> {
        match self.slot(hash, name) {
            Some(slot) => Some((&slot.change).into()),
            None => Some(self.segment.row(self.record(hash, name)?)),
        }
    }

    pub(super) fn mark(&self, hash: u64, name: &[u8]) -> Option<u64> {
        match self.slot(hash, name) {
            Some(slot) => Some(slot.mark),
            None => Some(self.record_mark(self.segment.ordinal(self.record(hash, name)?))),
        }
    }

    /// The row that probably has this hash, without reading it.
    #[inline]
    pub(super) fn probe(&self, hash: u64) -> Option<Source<'_>> {
        let slot = self.delta.find(hash, |_| true);
        (slot.map(|slot| Source::Change(&slot.change))).or_else(|| self.segment.probe(hash))
    }

    /// Stores a change if it beats the key's entry, or if that is forced. Then it returns the
    /// change, and the result of `inspect` for it and the row that it replaced.
    #[inline]
    pub(super) fn store<T>(
        &mut self,
        hasher: &FixedState,
        change: Change,
        (mark, is_forced): (u64, bool),
        inspect: impl FnOnce(&Change, Option<Row<'_>>) -> T,
    ) -> Result<(&Change, T), Applied> {
        if self.log.len() > self.delta.len() * LOG_ITEMS_PER_KEY {
            let is_current = |&(mark, hash): &_| marked(&self.delta, mark, hash).is_some();
            self.log.retain(is_current);
        }
        let name = &change.key.name[..];
        let hash = hasher.hash_one(name);
        // Equal stamps are rare, and only they need the values.
        let loses = |before: &Row<'_>| match change.entry.stamp.cmp(&before.stamp) {
            _ if is_forced => false,
            Ordering::Equal => !change.entry.beats(&before.to_entry()),
            order => order.is_lt(),
        };
        let rehash = |slot: &Slot| hasher.hash_one(&slot.change.key.name[..]);
        let (inspected, slot) = match self.delta.entry(hash, |slot| slot.has(name), rehash) {
            Slots::Occupied(occupied) => {
                let slot = occupied.into_mut();
                let before = Row::from(&slot.change);
                if loses(&before) {
                    return Err(defeat(change, before.stamp));
                }
                let inspected = inspect(&change, Some(before));
                *slot = Slot { change, mark };
                (inspected, slot)
            }
            Slots::Vacant(vacant) => {
                let record = self.segment.find(hash, name);
                let record = record.filter(|offset| !self.removed.contains(offset));
                let before = record.map(|offset| self.segment.row(offset));
                match &before {
                    Some(before) if loses(before) => return Err(defeat(change, before.stamp)),
                    Some(_) => {}
                    None => self.added.insert(name),
                }
                let bytes = before.as_ref().map_or(0, Row::bytes).max(change.bytes());
                self.waste += CHANGE_OVERHEAD_BYTES + bytes;
                let inspected = inspect(&change, before);
                (inspected, vacant.insert(Slot { change, mark }).into_mut())
            }
        };
        if mark > 0 {
            self.log.push((mark, hash));
        }
        self.idle_ticks = 0;
        Ok((&slot.change, inspected))
    }

    pub(super) fn remove(&mut self, hash: u64, name: &[u8]) {
        if let Ok(slot) = self.delta.find_entry(hash, |slot| slot.has(name)) {
            slot.remove();
        }
        match self.record(hash, name) {
            Some(offset) => self.remove_record(offset),
            None => self.added.remove(name),
        }
    }

    pub(super) fn remove_record(&mut self, offset: u32) {
        self.removed.insert(offset);
        self.waste += CHANGE_OVERHEAD_BYTES;
        self.idle_ticks = 0;
    }

    /// The rows from a bound on, in order, with their marks.
    pub(super) fn rows<'a>(
        &'a self,
        hasher: &'a FixedState,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = (Row<'a>, u64)> + use<'a> {
        let records = self.segment.offsets.iter().enumerate();
        let records = records.skip(self.segment.rank(start));
        let records = records.filter(|(_, offset)| !self.removed.contains(offset));
        let mut records = (records.map(|(at, offset)| (at, self.segment.row(*offset)))).peekable();
        let mut added = self.added.listed(start).peekable();
        core::iter::from_fn(move || {
            let next = added.peek();
            let slot = match records.next_if(|(_, row)| next.is_none_or(|next| row.name < *next)) {
                Some((at, row)) => match self.superseding(hasher, row.name) {
                    Some(slot) => slot,
                    None => return Some((row, self.record_mark(at))),
                },
                None => (self.superseding(hasher, added.next()?)).expect("added to the delta"),
            };
            Some(((&slot.change).into(), slot.mark))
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
    pub(super) fn marked<'a>(
        &'a self,
        hasher: &FixedState,
        range: &Range<u64>,
        found: &mut Vec<(u64, Source<'a>)>,
    ) {
        if self.mark_max >= range.start {
            for (&mark, &offset) in self.marks.iter().zip(&self.segment.offsets) {
                let is_superseded = || {
                    let name = self.segment.row(offset).name;
                    self.removed.contains(&offset) || self.superseding(hasher, name).is_some()
                };
                if range.contains(&mark) && (self.waste == 0 || !is_superseded()) {
                    found.push((mark, Source::Packed(&self.segment, offset)));
                }
            }
        }
        let first = self.log.partition_point(|(mark, _)| *mark < range.start);
        let items = self.log[first..].iter();
        let items = items.take_while(|(mark, _)| *mark < range.end);
        found.extend(items.filter_map(|&(mark, hash)| {
            let slot = marked(&self.delta, mark, hash)?;
            Some((mark, Source::Change(&slot.change)))
        }));
    }

    #[inline]
    fn slot(&self, hash: u64, name: &[u8]) -> Option<&Slot> {
        self.delta.find(hash, |slot| slot.has(name))
    }

    fn superseding(&self, hasher: &FixedState, name: &[u8]) -> Option<&Slot> {
        if self.delta.is_empty() {
            return None;
        }
        self.slot(hasher.hash_one(name), name)
    }

    #[inline]
    fn record(&self, hash: u64, name: &[u8]) -> Option<u32> {
        let offset = self.segment.find(hash, name);
        offset.filter(|offset| !self.removed.contains(offset))
    }

    fn record_mark(&self, ordinal: usize) -> u64 {
        self.marks.get(ordinal).copied().unwrap_or(0)
    }
}

impl Slot {
    #[inline]
    fn has(&self, name: &[u8]) -> bool {
        self.change.key.name == name
    }
}

fn marked(delta: &HashTable<Slot>, mark: u64, hash: u64) -> Option<&Slot> {
    delta.find(hash, |slot| slot.mark == mark)
}

fn defeat(change: Change, winner: Stamp) -> Applied {
    if change.entry.stamp == winner {
        Applied::Same
    } else {
        Applied::Lost(change)
    }
}
