//! Decoding some columns of a row group with the library's Arrow reader.

use core::ops::Range;
use std::collections::BTreeSet;

use arrow_array::RecordBatchReader as _;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, RowGroups, RowSelection};
use parquet::arrow::{ProjectionMask, parquet_to_arrow_field_levels};
use parquet::column::page::{PageIterator, PageReader};
use parquet::errors::Result;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::reader::FileReader as _;
use parquet::schema::types::ColumnDescPtr;

use crate::input::parquet::column::Column;
use crate::input::parquet::pages::damaged;
use crate::input::parquet::{TableFile, types};

/// The most rows of one batch. Its columns stay in the CPU's cache.
pub(super) const BATCH_ROWS: usize = 1_024;
/// Batches of wide rows are smaller, to stay near this size.
const BATCH_BYTES: usize = 1 << 20;

/// Reads batches of top-level columns, which are given by their indexes.
pub(super) struct Arrays {
    reader: ParquetRecordBatchReader,
    leaves: Vec<ColumnDescPtr>,
    batch_rows: usize,
    left: usize,
}

impl Arrays {
    /// Opens all rows of a row group.
    pub(super) fn open(file: &TableFile, group: usize, roots: &BTreeSet<usize>) -> Result<Self> {
        let metadata = file.row_group(group)?;
        let all = 0..usize::try_from(metadata.num_rows())?;
        Self::select(file, group, roots, &[all], batch_rows(metadata, roots))
    }

    /// Opens ascending ranges of a row group's rows.
    pub(super) fn select(
        file: &TableFile,
        group: usize,
        roots: &BTreeSet<usize>,
        ranges: &[Range<usize>],
        batch_rows: usize,
    ) -> Result<Self> {
        let schema = file.metadata().file_metadata().schema_descr();
        let plain = types::plain(schema)?;
        let mask = ProjectionMask::roots(&plain, roots.iter().copied());
        let leaves = (0..schema.num_columns()).filter(|leaf| mask.leaf_included(*leaf));
        let leaves = leaves.map(|leaf| schema.column(leaf)).collect();
        let levels = parquet_to_arrow_field_levels(&plain, mask, None)?;
        let rows = usize::try_from(file.row_group(group)?.num_rows())?;
        let left = ranges.iter().map(Range::len).sum();
        let selection = (left < rows)
            .then(|| RowSelection::from_consecutive_ranges(ranges.iter().cloned(), rows));
        let source = Group { file, index: group, rows };
        let reader = ParquetRecordBatchReader::try_new_with_row_groups(
            &levels, &source, batch_rows, selection,
        )?;
        Ok(Self { reader, leaves, batch_rows, left })
    }

    /// The names of the columns, in the file's order.
    pub(super) fn names(&self) -> Vec<String> {
        self.reader.schema().fields().iter().map(|field| field.name().clone()).collect()
    }

    /// The number of the next rows, and their columns in the file's order; `None` after the last.
    pub(super) fn next(&mut self) -> Result<Option<(usize, Vec<Column>)>> {
        let rows = self.left.min(self.batch_rows);
        self.left -= rows;
        if rows == 0 || self.leaves.is_empty() {
            return Ok((rows > 0).then(|| (rows, Vec::new())));
        }
        let batch = self.reader.next().transpose()?.filter(|batch| batch.num_rows() >= rows);
        let batch = batch.ok_or_else(|| damaged("a column has fewer values than its row group"))?;
        let mut leaves = self.leaves.iter();
        let columns = batch.columns().iter().map(|it| Column::new(&it.slice(0, rows), &mut leaves));
        Ok(Some((rows, columns.collect::<Result<_>>()?)))
    }
}

/// The rows in one batch of these columns: a power of two.
pub(super) fn batch_rows(group: &RowGroupMetaData, roots: &BTreeSet<usize>) -> usize {
    let chunks = group.columns().iter().enumerate();
    let read =
        chunks.filter(|(at, _)| roots.contains(&group.schema_descr().get_column_root_idx(*at)));
    // Dictionaries and runs store many values in few bytes.
    let bytes = read.map(|(_, it)| it.uncompressed_size().max(it.num_values().saturating_mul(4)));
    let row_bytes = bytes.fold(0, i64::saturating_add) / group.num_rows().max(1);
    let rows = BATCH_BYTES / usize::try_from(row_bytes).unwrap_or(usize::MAX).max(1);
    rows.next_power_of_two().min(BATCH_ROWS)
}

/// A row group, as the reader's source of pages.
struct Group<'a> {
    file: &'a TableFile,
    index: usize,
    rows: usize,
}

impl RowGroups for Group<'_> {
    fn num_rows(&self) -> usize {
        self.rows
    }

    fn column_chunks(&self, leaf: usize) -> Result<Box<dyn PageIterator>> {
        let pages = self.file.get_row_group(self.index)?.get_column_page_reader(leaf)?;
        Ok(Box::new(OneChunk(Some(pages))))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(core::iter::once(self.metadata().row_group(self.index)))
    }

    fn metadata(&self) -> &ParquetMetaData {
        self.file.metadata()
    }
}

struct OneChunk(Option<Box<dyn PageReader>>);

impl Iterator for OneChunk {
    type Item = Result<Box<dyn PageReader>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.take().map(Ok)
    }
}

impl PageIterator for OneChunk {}
