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

/// Fewer rows become changes of their own: they are usually followed by a read, which unpacks them.
const BLOCK_ROWS_MIN: u16 = 4;

/// Collects changes in order, and packs runs of small ones into shared blocks.
///
/// Such a change keeps its block in memory, and dereferencing it unpacks the whole block. Read it
/// with [`Change::row`], and keep it with [`Row::to_change`].
#[derive(Debug, Default)]
pub struct WriteBuffer {
    changes: Vec<Change>,
    /// The rows that follow `changes`.
    open: Option<Block>,
}

#[derive(Debug)]
pub(crate) struct Block {
    space: Space,
    records: Vec<u8>,
    rows: u16,
    unpacked: OnceLock<Box<[Write]>>,
}

/// One row of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    number: u16,
    offset: u16,
}

impl WriteBuffer {
    /// An empty buffer.
    #[must_use]
    pub const fn new() -> Self {
        Self { changes: Vec::new(), open: None }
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
        let fits = |block: &Block| {
            block.space == row.space && block.records.len() + record_bytes(row) <= BLOCK_BYTES_MAX
        };
        if !self.open.as_ref().is_none_or(fits) {
            self.seal();
        }
        let block = self.open.get_or_insert_with(|| Block {
            space: row.space,
            records: Vec::with_capacity(BLOCK_BYTES_MAX),
            rows: 0,
            unpacked: OnceLock::new(),
        });
        record::append(&mut block.records, row);
        block.rows += 1;
    }

    /// The changes so far. Later rows start a new block.
    pub fn changes(&mut self) -> &[Change] {
        self.seal();
        &self.changes
    }

    /// All changes.
    #[must_use]
    pub fn into_changes(mut self) -> Vec<Change> {
        self.seal();
        self.changes
    }

    #[inline]
    fn seal(&mut self) {
        let Some(mut block) = self.open.take() else {
            return;
        };
        if block.rows < BLOCK_ROWS_MIN {
            let rows = block.positions().map(|it| block.row(it, Source::Borrowed));
            return self.changes.extend(rows.map(|row| row.to_change()));
        }
        block.records.shrink_to_fit();
        let block = Arc::new(block);
        let change = |position| Change::in_block(Arc::clone(&block), position);
        self.changes.extend(block.positions().map(change));
    }
}

impl Block {
    /// The row of one of its changes.
    #[inline(always)]
    pub(crate) fn row_of<'a>(&'a self, position: Position, change: &'a Change) -> Row<'a> {
        self.row(position, Source::Block(change))
    }

    #[inline]
    pub(crate) fn prefetch(&self, position: Position) {
        prefetch_record(&self.records, position.offset.into());
    }

    #[cold]
    pub(crate) fn unpack(&self, position: Position) -> &Write {
        let rows = self.positions().map(|it| self.row(it, Source::Borrowed));
        let writes = rows.map(|row| Write { key: row.to_key(), entry: row.to_entry() });
        &self.unpacked.get_or_init(|| writes.collect())[usize::from(position.number)]
    }

    #[inline(always)]
    fn row<'a>(&'a self, position: Position, source: Source<'a>) -> Row<'a> {
        let record = &self.records[position.offset.into()..];
        record::read(self.space, record, source).expect("a block has no placeholders")
    }

    fn positions(&self) -> impl Iterator<Item = Position> {
        let mut end = 0;
        (0..self.rows).map(move |number| {
            let offset = u16::try_from(end).expect("a block is below 64 KiB");
            let position = Position { number, offset };
            end += record_bytes(&self.row(position, Source::Borrowed));
            position
        })
    }
}
