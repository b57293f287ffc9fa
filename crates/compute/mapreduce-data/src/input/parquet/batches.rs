//! Reading chosen columns of a Parquet split in batches.

use core::ops::Range;
use std::collections::BTreeSet;
use std::io;

use parquet::basic::Repetition;
use parquet::column::reader::ColumnReader;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::{FileReader as _, RowGroupReader};
use parquet::file::statistics::Statistics;
use parquet::schema::types::ColumnDescPtr;

use crate::digest::StreamDigest;
use crate::error::InputError;
use crate::input::Contents;
use crate::input::parquet::pages::Pages;
use crate::input::parquet::{Chunks, TableFile, chosen, entries, guarded};
use crate::input::small_files::ROW_POSITIONS;
use crate::split::Split;
use crate::table::{Batch, Dictionary, Entries, Vector};

/// The rows of one batch. Its columns stay in the CPU's cache.
const BATCH_ROWS: usize = 1_024;
/// Stored bytes are hashed in pieces of this size.
const PIECE_BYTES: usize = 128 << 10;

/// A row group that has rows, and the statistics of one column in it.
pub(crate) struct Zone {
    group: usize,
    first_row: u64,
    /// A lower and an upper bound on its integers or unscaled decimals.
    pub(crate) bounds: Option<[i64; 2]>,
}

/// Reads the batches of one split.
pub(crate) struct Batches {
    location: String,
    file: TableFile,
    /// For each chosen column, its index among the file's leaf columns.
    leaves: Vec<Option<usize>>,
    /// For each leaf column of the file, whether the digest covers it.
    hashed: Vec<bool>,
    /// The row groups that have not been opened.
    groups: Range<usize>,
    /// The rows left in the current row group.
    left: usize,
    /// See [`crate::Mapper::needed_batches`].
    pub(crate) needed: Option<BTreeSet<u64>>,
    readers: Vec<Option<Reader>>,
    batch: Batch,
    piece: Vec<u8>,
    digest: StreamDigest,
    contents: Contents,
}

impl Batches {
    /// Opens the columns with these names; `None` if one of them is nested.
    pub(crate) fn open(split: &Split, names: &[String]) -> Result<Option<Self>, InputError> {
        let chunks = Chunks::open(&split.location, split.file_len)?;
        let opened = Self::over(chunks, &split.location, chosen(split), names);
        opened.map_err(|error| InputError::io(&split.location, error))
    }

    /// Opens a split to hash these columns, or all, without decoding them.
    pub(crate) fn undecoded(split: &Split, names: Option<&[String]>) -> Result<Self, InputError> {
        let mut batches = Self::open(split, &[])?.expect("no column is chosen, so none is nested");
        let schema = batches.file.metadata().file_metadata().schema_descr();
        for (leaf, is_hashed) in batches.hashed.iter_mut().enumerate() {
            let root = schema.get_column_root(leaf).name();
            *is_hashed = names.is_none_or(|names| names.iter().any(|name| name == root));
        }
        Ok(batches)
    }

    /// The [`Self::contents`] of a split after reading these columns, or all.
    pub(crate) fn stored_contents(
        split: &Split,
        names: Option<&[String]>,
    ) -> Result<Contents, InputError> {
        let mut batches = Self::undecoded(split, names)?;
        while batches.next()?.is_some() {}
        Ok(batches.contents())
    }

    pub(super) fn over(
        chunks: Chunks,
        location: &str,
        chosen: impl Fn(usize) -> bool,
        names: &[String],
    ) -> io::Result<Option<Self>> {
        let file = guarded(|| TableFile::open(chunks, chosen))?;
        let schema = file.metadata().file_metadata().schema_descr();
        let mut leaves = vec![None; names.len()];
        let mut hashed = vec![false; schema.num_columns()];
        for (leaf, is_hashed) in hashed.iter_mut().enumerate() {
            let root = schema.get_column_root(leaf);
            let Some(at) = names.iter().position(|name| name == root.name()) else {
                continue;
            };
            if root.is_group() || root.get_basic_info().repetition() == Repetition::REPEATED {
                return Ok(None);
            }
            (leaves[at], *is_hashed) = (Some(leaf), true);
        }
        Ok(Some(Self {
            location: location.to_owned(),
            groups: 0..file.num_row_groups(),
            file,
            leaves,
            hashed,
            left: 0,
            needed: None,
            readers: Vec::new(),
            batch: Batch::default(),
            piece: vec![0; PIECE_BYTES],
            digest: StreamDigest::new(),
            contents: Contents::default(),
        }))
    }

    /// The zone map of the first chosen column.
    pub(crate) fn zones(&self) -> Vec<Zone> {
        let (mut zones, mut first_row) = (Vec::new(), 0_u64);
        for (group, metadata) in self.file.metadata().row_groups().iter().enumerate() {
            let chunk = self.leaves[0].and_then(|leaf| metadata.columns().get(leaf));
            if metadata.num_rows() != 0 {
                zones.push(Zone { group, first_row, bounds: chunk.and_then(bounds) });
            }
            first_row = first_row.saturating_add(metadata.num_rows().unsigned_abs());
        }
        zones
    }

    /// Limits the next batches to one row group. [`Self::contents`] then has no meaning.
    pub(crate) fn seek(&mut self, zone: &Zone) {
        self.hashed.fill(false);
        self.groups = zone.group..zone.group + 1;
        (self.left, self.contents.records) = (0, zone.first_row);
    }

    /// The next rows; `None` after the last.
    pub(crate) fn next(&mut self) -> Result<Option<&Batch>, InputError> {
        let has_rows = guarded(|| self.advance());
        let has_rows = has_rows.map_err(|error| InputError::io(&self.location, error))?;
        Ok(has_rows.then_some(&self.batch))
    }

    /// Moves past the next row group that has rows. Returns their number, and the stored bytes of
    /// these columns.
    pub(crate) fn next_row_group(
        &mut self,
        names: &[String],
    ) -> Result<Option<(u64, u64)>, InputError> {
        let next = guarded(|| {
            while self.left == 0 {
                let Some(group) = self.groups.next() else { return Ok(None) };
                self.open_group(group)?;
            }
            let rows = self.left as u64;
            self.skip_rest();
            let columns = self.file.metadata().row_group(self.groups.start - 1).columns().iter();
            let read = columns.filter(|it| names.contains(&it.column_path().parts()[0]));
            Ok(Some((rows, read.map(|it| it.byte_range().1).sum())))
        });
        next.map_err(|error| InputError::io(&self.location, error))
    }

    /// Writes these columns of the last [row group](Self::next_row_group) as a Parquet file.
    pub(crate) fn extract(
        &self,
        names: &[String],
        out: &mut (dyn io::Write + Send),
    ) -> Result<(), InputError> {
        let written = guarded(|| self.file.extract(self.groups.start - 1, names, out));
        written.map_err(|error| InputError::io(&self.location, error))
    }

    /// The stored bytes of all row groups of the split.
    pub(crate) fn stored_bytes(&self) -> u64 {
        let chunks = self.file.metadata().row_groups().iter().flat_map(RowGroupMetaData::columns);
        chunks.fold(0, |sum, it| sum.saturating_add(it.compressed_size().unsigned_abs()))
    }

    /// The rows so far, and the stored bytes of their row groups.
    pub(crate) const fn totals(&self) -> (u64, u64) {
        (self.contents.records, self.contents.bytes)
    }

    /// The rows so far, the size of their row groups, and the digest of the chosen columns in them.
    pub(crate) fn contents(&self) -> Contents {
        Contents { digest: self.digest.finish(), ..self.contents }
    }

    /// The rows before the next needed batch, if the current row group has one.
    fn unneeded_rows(&self) -> Option<usize> {
        let first = ROW_POSITIONS + self.contents.records;
        let next = match &self.needed {
            Some(needed) => *needed.range(first..).next()?,
            None => first,
        };
        usize::try_from(next - first).ok().filter(|rows| *rows < self.left)
    }

    fn skip_rest(&mut self) {
        self.contents.records += core::mem::take(&mut self.left) as u64;
    }

    fn advance(&mut self) -> Result<bool> {
        let skipped = loop {
            if let Some(rows) = self.unneeded_rows() {
                break rows;
            }
            self.skip_rest();
            let Some(group) = self.groups.next() else { return Ok(false) };
            self.open_group(group)?;
        };
        self.left -= skipped;
        self.contents.records += skipped as u64;
        let batch = &mut self.batch;
        batch.position = ROW_POSITIONS + self.contents.records;
        batch.rows = self.left.min(BATCH_ROWS);
        self.left -= batch.rows;
        self.contents.records += batch.rows as u64;
        for (reader, vector) in self.readers.iter_mut().zip(&mut batch.columns) {
            if let (Some(reader), Some(vector)) = (reader, vector) {
                reader.skip(skipped, vector)?;
                reader.read(batch.rows, vector)?;
            }
        }
        Ok(true)
    }

    fn open_group(&mut self, index: usize) -> Result<()> {
        let group = self.file.get_row_group(index)?;
        self.left = usize::try_from(group.metadata().num_rows())?;
        for (chunk, is_hashed) in group.metadata().columns().iter().zip(&self.hashed) {
            let (start, len) = chunk.byte_range();
            self.contents.bytes += len;
            if !is_hashed {
                continue;
            }
            for at in (0..len).step_by(PIECE_BYTES) {
                let piece = &mut self.piece[..PIECE_BYTES.min(usize::try_from(len - at)?)];
                self.file.chunks().read_at(start + at, piece)?;
                self.digest.update(piece);
            }
        }
        (self.readers, self.batch.columns) = (Vec::new(), Vec::new());
        for leaf in &self.leaves {
            let opened = leaf.map(|leaf| Reader::open(&*group, index + 1, leaf));
            let (reader, vector) = opened.transpose()?.unzip();
            self.readers.push(reader);
            self.batch.columns.push(vector);
        }
        Ok(())
    }
}

/// Only for signed integers: statistics leave out NaN, and old writers misordered other types.
fn bounds(chunk: &ColumnChunkMetaData) -> Option<[i64; 2]> {
    let entries = entries::for_column(&chunk.column_descr_ptr());
    if !matches!(entries, Entries::Integers(_) | Entries::Decimals(..)) {
        return None;
    }
    match chunk.statistics()? {
        Statistics::Int32(values) => Some([*values.min_opt()?, *values.max_opt()?].map(i64::from)),
        Statistics::Int64(values) => Some([*values.min_opt()?, *values.max_opt()?]),
        _ => None,
    }
}

/// Reads one column chunk.
enum Reader {
    Pages(Box<Pages>),
    Library(Box<ColumnReader>, ColumnDescPtr),
}

impl Reader {
    /// Returns the reader, and the empty vector that it fills.
    fn open(group: &dyn RowGroupReader, row_group: usize, leaf: usize) -> Result<(Self, Vector)> {
        let chunk = group.metadata().column(leaf);
        let column = chunk.column_descr_ptr();
        let vector = Vector {
            entries: entries::for_column(&column),
            dictionary: Dictionary { row_group, len: 0 },
            indexes: Vec::new(),
        };
        let reader = if Pages::can_read(chunk) {
            let pages = group.get_column_page_reader(leaf)?;
            Self::Pages(Box::new(Pages::new(pages, column)))
        } else {
            Self::Library(Box::new(group.get_column_reader(leaf)?), column)
        };
        Ok((reader, vector))
    }

    /// Skips `count` rows, which must not be the last.
    fn skip(&mut self, mut count: usize, vector: &mut Vector) -> Result<()> {
        if let (Self::Pages(pages), 1..) = (&mut *self, count) {
            count = pages.skip_pages(count, vector)?;
        }
        let mut starts = (0..count).step_by(BATCH_ROWS);
        starts.try_for_each(|start| self.read(BATCH_ROWS.min(count - start), vector))
    }

    /// Replaces the rows of `vector` with the next `count`.
    fn read(&mut self, count: usize, vector: &mut Vector) -> Result<()> {
        vector.entries.truncate(vector.dictionary.len);
        vector.indexes.clear();
        match self {
            Self::Pages(pages) => pages.read(count, vector),
            Self::Library(reader, column) => {
                entries::read_with_library(reader, column, count, vector)
            }
        }
    }
}
