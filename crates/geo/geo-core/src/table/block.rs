//! Consecutive small changes in one allocation.
//!
//! A standalone change takes three allocations, which the hub reads and frees a tick later, on
//! another CPU. A pipeline of writes shares a block instead, and the hub reads it sequentially.

use std::sync::{Arc, OnceLock};

use crate::change::{Change, Space, Write};
use crate::table::prefetch::prefetch_record;
use crate::table::record::{self, record_bytes};
use crate::table::row::{Row, Source};

const BLOCK_BYTES_MAX: usize = 16 << 10;

/// Fewer rows become changes of their own, which native operations dereference without unpacking.
const BLOCK_ROWS_MIN: usize = 4;

/// Collects changes in order, and packs runs of small ones into shared blocks.
///
/// Such a change keeps its block in memory, and dereferencing it unpacks the whole block. Read it
/// with [`Change::row`], and keep it with [`Row::to_change`].
#[derive(Debug, Default)]
pub struct WriteBuffer {
    changes: Vec<Change>,
    /// The records and positions of the rows that follow `changes`.
    records: Vec<u8>,
    positions: Vec<Position>,
}

#[derive(Debug)]
pub(crate) struct Block {
    records: Box<[u8]>,
    positions: Box<[Position]>,
    unpacked: OnceLock<Box<[Write]>>,
}

/// One row of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    number: u16,
    offset: u16,
    space: Space,
}

impl WriteBuffer {
    /// An empty buffer.
    #[must_use]
    pub const fn new() -> Self {
        Self { changes: Vec::new(), records: Vec::new(), positions: Vec::new() }
    }

    /// Appends a change as it is.
    pub fn push(&mut self, change: Change) {
        self.seal();
        self.changes.push(change);
    }

    /// Appends a copy of a row.
    #[inline]
    pub fn copy(&mut self, row: &Row<'_>) {
        if !record::is_inline(row) {
            return self.push(row.to_change());
        }
        if self.records.len() + record_bytes(row) > BLOCK_BYTES_MAX {
            self.seal();
        }
        let (number, offset) = (short(self.positions.len()), short(self.records.len()));
        self.positions.push(Position { number, offset, space: row.space });
        record::append(&mut self.records, row);
    }

    /// The changes so far. Later rows start a new block.
    pub fn changes(&mut self) -> &[Change] {
        self.seal();
        &self.changes
    }

    /// All changes.
    #[must_use]
    pub fn into_changes(mut self) -> Vec<Change> {
        self.take()
    }

    /// Removes all changes, and keeps the memory in which it builds blocks.
    pub(super) fn take(&mut self) -> Vec<Change> {
        self.seal();
        core::mem::take(&mut self.changes)
    }

    pub(super) const fn len(&self) -> usize {
        self.changes.len() + self.positions.len()
    }

    #[inline]
    pub(super) fn row(&self, at: usize) -> Row<'_> {
        match self.changes.get(at) {
            Some(change) => change.row(),
            None => self.positions[at - self.changes.len()].row(&self.records, Source::Borrowed),
        }
    }

    pub(super) fn truncate(&mut self, count: usize) {
        self.seal();
        self.changes.truncate(count);
    }

    fn seal(&mut self) {
        let (records, positions) = (&self.records[..], &self.positions[..]);
        if positions.len() < BLOCK_ROWS_MIN {
            let rows = positions.iter().map(|it| it.row(records, Source::Borrowed));
            self.changes.extend(rows.map(|row| row.to_change()));
        } else {
            let unpacked = OnceLock::new();
            let block =
                Arc::new(Block { records: records.into(), positions: positions.into(), unpacked });
            let change = |position: &Position| Change::in_block(Arc::clone(&block), *position);
            self.changes.extend(positions.iter().map(change));
        }
        self.records.clear();
        self.positions.clear();
    }
}

impl Block {
    /// The row of one of its changes.
    #[inline(always)]
    pub(crate) fn row_of<'a>(&'a self, position: Position, change: &'a Change) -> Row<'a> {
        position.row(&self.records, Source::Block(change))
    }

    #[inline]
    pub(crate) fn prefetch(&self, position: Position) {
        prefetch_record(&self.records, position.offset.into());
    }

    #[cold]
    pub(crate) fn unpack(&self, position: Position) -> &Write {
        let rows = self.positions.iter().map(|it| it.row(&self.records, Source::Borrowed));
        let writes = rows.map(|row| Write { key: row.to_key(), entry: row.to_entry() });
        &self.unpacked.get_or_init(|| writes.collect())[usize::from(position.number)]
    }
}

impl Position {
    #[inline(always)]
    fn row<'a>(self, records: &'a [u8], source: Source<'a>) -> Row<'a> {
        let record = &records[self.offset.into()..];
        record::read(self.space, record, source).expect("a block has no placeholders")
    }
}

#[inline]
fn short(count: usize) -> u16 {
    u16::try_from(count).expect("a block is below 64 KiB")
}
