//! The rows of a partition that have changed since its segment was packed.
//!
//! Small rows are copied into one buffer. Keeping each as a shared [`Change`] costs three
//! allocations that are read and freed in random order, and so about ten cache misses per write.
//!
//! Slots are ordered by mark (change feed position), so they are also the delta's part of the
//! change feed. A row that gets a new mark moves to the end and leaves a vacant slot.

use core::ops::Range;
use std::sync::OnceLock;

use crate::change::{Change, Space};
use crate::table::index::Index;
use crate::table::prefetch::{prefetch, prefetch_record};
use crate::table::record::{self, record_bytes};
use crate::table::row::{Row, Source};

/// The buffer is compacted when more than this, and more than half of it, is garbage.
const GARBAGE_BYTES_MIN: usize = 4 << 10;

/// Keeps offsets within 32 bits in a table that is never packed. Further rows stay shared.
const RECORDS_BYTES_MAX: usize = 1 << 30;

/// The capacity of the first index.
const SLOTS_MIN: usize = 10;

/// The ordinal of a row that supersedes no record.
const ADDED: u16 = u16::MAX;

#[derive(Clone, Debug)]
pub(super) struct Delta {
    space: Space,
    /// At most as many as the index has room for.
    slots: Vec<Slot>,
    vacant: usize,
    /// The position of the last slot that was added.
    position: u64,
    index: Index,
    records: Vec<u8>,
    /// The bytes of `records` that no slot refers to.
    garbage: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) hash: u32,
    state: State,
    /// At least that of the previous slot.
    position: u64,
    ordinal: u16,
    /// The row's record. With a length of 0 it has none, and `change` is set.
    offset: u32,
    length: u16,
    /// The row as a change, if it is large or has been unpacked.
    pub(super) change: OnceLock<Box<Change>>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// The slot's position is its row's mark.
    Marked,
    Unmarked,
    Vacant,
}

impl Delta {
    pub(super) fn new(space: Space) -> Self {
        Self {
            space,
            slots: Vec::new(),
            vacant: 0,
            position: 0,
            index: Index::default(),
            records: Vec::new(),
            garbage: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.vacant
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = &Slot> {
        self.slots.iter().filter(|it| it.state != State::Vacant)
    }

    #[inline]
    pub(super) fn slot(&self, number: usize) -> &Slot {
        &self.slots[number]
    }

    /// The number of a name's slot.
    #[inline(always)]
    pub(super) fn find(&self, hash: u32, name: &[u8]) -> Option<usize> {
        self.index.find(hash, |number| self.slots[number].has(&self.records, name))
    }

    /// Visits the rows that may have this hash.
    #[inline]
    pub(super) fn visit<'a>(&'a self, hash: u32, mut visit: impl FnMut(Row<'a>)) {
        self.index.visit(hash, |number| {
            let slot = &self.slots[number];
            if slot.state != State::Vacant {
                visit(self.row(slot));
            }
        });
    }

    /// The slots whose marks are in a range, in order.
    pub(super) fn marked(&self, range: Range<u64>) -> impl Iterator<Item = &Slot> {
        let first = self.slots.partition_point(|it| it.position < range.start);
        let slots = self.slots[first..].iter();
        let slots = slots.take_while(move |slot| slot.position < range.end);
        slots.filter(|slot| slot.state == State::Marked)
    }

    /// An upper bound for the number of rows whose marks are after a position.
    pub(super) fn count_after(&self, position: u64) -> usize {
        let before = self.slots.partition_point(|it| it.position <= position);
        self.len().min(self.slots.len() - before)
    }

    #[inline]
    pub(super) fn prefetch_index(&self, hash: u32) {
        self.index.prefetch(hash);
    }

    /// The row that probably has this hash. Prefetches its slot.
    #[inline]
    pub(super) fn probe(&self, hash: u32) -> Option<Source<'_>> {
        let slot = &self.slots[self.index.find(hash, |_| true)?];
        prefetch(slot);
        Some(Source::Delta(self, slot))
    }

    #[inline]
    pub(super) fn prefetch(&self, slot: &Slot) {
        prefetch_record(&self.records, slot.offset as usize);
    }

    #[inline(always)]
    pub(super) fn row<'a>(&'a self, slot: &'a Slot) -> Row<'a> {
        match self.record(slot) {
            Some(bytes) => record::read(self.space, bytes, Source::Delta(self, slot))
                .expect("a delta has no placeholders"),
            None => slot.shared().row(),
        }
    }

    /// A slot's record, unless its row is shared.
    #[inline]
    pub(super) fn record(&self, slot: &Slot) -> Option<&[u8]> {
        (slot.length > 0).then(|| &self.records[slot.extent()])
    }

    /// Adds a row whose name has no slot. `ordinal` is that of the record that it supersedes.
    #[inline]
    pub(super) fn insert(&mut self, hash: u32, row: &Row<'_>, ordinal: Option<u16>, mark: u64) {
        let mut slot = Slot {
            hash,
            state: State::of(mark),
            position: mark.max(self.position),
            ordinal: ordinal.unwrap_or(ADDED),
            offset: 0,
            length: 0,
            change: OnceLock::new(),
        };
        slot.append(&mut self.records, row);
        self.push(slot, None);
        // The next row is written there. Hundreds of deltas are too many streams for the CPU's own
        // prefetcher.
        prefetch_record(&self.records, self.records.len());
        prefetch(self.slots.as_ptr_range().end.wrapping_add(1));
    }

    /// Replaces the row of a slot.
    #[inline]
    pub(super) fn replace(&mut self, number: usize, row: &Row<'_>, mark: u64) {
        let (slot, mut garbage) = (&mut self.slots[number], 0);
        (slot.state, slot.change) = (State::of(mark), OnceLock::new());
        if record::is_inline(row) && usize::from(slot.length) == record_bytes(row) {
            record::overwrite(&mut self.records[slot.extent()], row);
        } else {
            garbage = slot.length;
            slot.append(&mut self.records, row);
        }
        if mark > 0 {
            let mut moved = self.vacate(number);
            moved.position = mark;
            self.push(moved, Some(number));
        }
        self.discard(garbage);
    }

    pub(super) fn remove(&mut self, hash: u32, name: &[u8]) {
        if let Some(number) = self.find(hash, name) {
            let slot = self.vacate(number);
            self.discard(slot.length);
        }
    }

    #[inline]
    fn vacate(&mut self, number: usize) -> Slot {
        self.vacant += 1;
        let slot = &mut self.slots[number];
        let vacant =
            Slot { state: State::Vacant, offset: 0, length: 0, change: OnceLock::new(), ..*slot };
        core::mem::replace(slot, vacant)
    }

    /// Appends a slot. `former` is the number that it has vacated.
    #[inline]
    fn push(&mut self, slot: Slot, mut former: Option<usize>) {
        if self.slots.len() == self.index.capacity() {
            self.rebuild();
            former = None;
        }
        match former {
            Some(former) => self.index.renumber(slot.hash, former, self.slots.len()),
            None => self.index.insert(slot.hash, self.slots.len()),
        }
        self.position = slot.position;
        self.slots.push(slot);
    }

    /// Drops the vacant slots, and makes room for as many again as remain.
    #[cold]
    fn rebuild(&mut self) {
        self.slots.retain(|slot| slot.state != State::Vacant);
        self.vacant = 0;
        self.index = Index::with_capacity(SLOTS_MIN.max(2 * self.slots.len()));
        self.slots.reserve_exact(self.index.capacity() - self.slots.len());
        for (number, slot) in self.slots.iter().enumerate() {
            self.index.insert(slot.hash, number);
        }
    }

    #[inline]
    fn discard(&mut self, length: u16) {
        self.garbage += usize::from(length);
        if self.garbage > GARBAGE_BYTES_MIN.max(self.records.len() / 2) {
            self.compact();
        }
    }

    #[cold]
    fn compact(&mut self) {
        let mut records = Vec::with_capacity(self.records.len() - self.garbage);
        for slot in &mut self.slots {
            let offset = u32::try_from(records.len()).expect("the buffer shrinks");
            records.extend_from_slice(&self.records[slot.extent()]);
            slot.offset = offset;
        }
        (self.records, self.garbage) = (records, 0);
    }
}

impl Slot {
    /// The ordinal of the record that its row supersedes.
    pub(super) fn ordinal(&self) -> Option<u16> {
        Some(self.ordinal).filter(|ordinal| *ordinal != ADDED)
    }

    pub(super) fn mark(&self) -> u64 {
        if self.state == State::Marked {
            return self.position;
        }
        0
    }

    #[inline]
    fn extent(&self) -> Range<usize> {
        self.offset as usize..self.offset as usize + usize::from(self.length)
    }

    fn shared(&self) -> &Change {
        self.change.get().expect("a slot has a record or a change")
    }

    #[inline]
    fn has(&self, records: &[u8], name: &[u8]) -> bool {
        match self.length {
            0 => self.state != State::Vacant && self.shared().key.name == name,
            _ => record::name(&records[self.extent()]) == name,
        }
    }

    #[inline]
    fn append(&mut self, records: &mut Vec<u8>, row: &Row<'_>) {
        if record::is_inline(row) && records.len() < RECORDS_BYTES_MAX {
            self.offset = u32::try_from(records.len()).expect("it is below the limit");
            self.length = u16::try_from(record_bytes(row)).expect("the row is small");
            record::append(records, row);
        } else {
            (self.offset, self.length) = (0, 0);
            self.change = Box::new(row.to_change()).into();
        }
    }
}

impl State {
    const fn of(mark: u64) -> Self {
        match mark {
            0 => Self::Unmarked,
            _ => Self::Marked,
        }
    }
}
