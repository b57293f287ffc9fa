//! A Parquet file reader that first repairs known metadata defects, and adds a [`RangeIndex`].

use std::io::Write;
use std::sync::Arc;

use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::properties::{ReaderProperties, ReaderPropertiesPtr, WriterProperties};
use parquet::file::reader::{ChunkReader as _, FileReader, Length as _, RowGroupReader};
use parquet::file::serialized_reader::SerializedRowGroupReader;
use parquet::file::writer::SerializedFileWriter;
use parquet::record::reader::RowIter;
use parquet::schema::types::Type;

use crate::input::parquet::chunks::Chunks;
use crate::input::parquet::footer::without_extras;
use crate::input::parquet::range_index::RangeIndex;

pub(super) struct TableFile {
    chunks: Arc<Chunks>,
    metadata: ParquetMetaData,
    properties: ReaderPropertiesPtr,
}

impl TableFile {
    /// Opens the row groups that are chosen.
    pub(super) fn open(
        chunks: Chunks,
        chosen: impl Fn(usize) -> bool,
    ) -> Result<Self, ParquetError> {
        let metadata = match ParquetMetaDataReader::new().parse_and_finish(&chunks) {
            Ok(metadata) => metadata,
            Err(error) => read_mended(&chunks).ok_or(error)?,
        };
        let mut index = RangeIndex::of(metadata.file_metadata(), chunks.len());
        let mut metadata = metadata.into_builder();
        let (mut groups, mut before) = (Vec::new(), 0_i64);
        for (number, group) in metadata.take_row_groups().into_iter().enumerate() {
            let rows = group.num_rows();
            if chosen(number) {
                let group = mend(group)?;
                groups.push(match &mut index {
                    Some(index) => index.add_to(&group, before)?,
                    None => group,
                });
            }
            before = before.saturating_add(rows);
        }
        let (metadata, chunks) = match index {
            Some(index) => (
                ParquetMetaData::new(index.file.clone(), groups),
                chunks.extend(index.into_pages()?),
            ),
            None => (metadata.set_row_groups(groups).build(), chunks),
        };
        Ok(Self {
            chunks: Arc::new(chunks),
            metadata,
            properties: Arc::new(ReaderProperties::builder().build()),
        })
    }

    pub(super) fn row_group(&self, index: usize) -> Result<&RowGroupMetaData, ParquetError> {
        let missing = || ParquetError::General(format!("there is no row group {index}"));
        self.metadata.row_groups().get(index).ok_or_else(missing)
    }

    /// Writes a file with some top-level columns of one row group. Their pages are copied as they are.
    pub(super) fn extract(
        &self,
        group: usize,
        names: &[String],
        out: &mut (dyn Write + Send),
    ) -> Result<(), ParquetError> {
        let (file, group) = (self.metadata.file_metadata(), self.metadata.row_group(group));
        let is_chosen = |node: &Type| names.iter().any(|name| name == node.name());
        let fields = file.schema().get_fields().iter().filter(|node| is_chosen(node)).cloned();
        let root = Type::group_type_builder("schema").with_fields(fields.collect()).build()?;
        // Readers work around the defects of known writers, and find time zones in the metadata.
        let properties = WriterProperties::builder()
            .set_created_by(file.created_by().unwrap_or_default().to_owned())
            .set_key_value_metadata(file.key_value_metadata().cloned());
        let mut writer =
            SerializedFileWriter::new(out, Arc::new(root), Arc::new(properties.build()))?;
        let mut copy = writer.next_row_group()?;
        for (leaf, chunk) in group.columns().iter().enumerate() {
            if is_chosen(file.schema_descr().get_column_root(leaf)) {
                let column = ColumnCloseResult {
                    bytes_written: chunk.compressed_size().try_into()?,
                    rows_written: group.num_rows().try_into()?,
                    metadata: chunk.clone(),
                    bloom_filter: None,
                    column_index: None,
                    offset_index: None,
                };
                copy.append_column(self.chunks(), column)?;
            }
        }
        copy.close()?;
        writer.close().map(drop)
    }

    pub(super) fn chunks(&self) -> &Chunks {
        &self.chunks
    }
}

/// Reads the footer without the nonstandard fields that some writers add.
fn read_mended(chunks: &Chunks) -> Option<ParquetMetaData> {
    /// The trailer: the footer's length and the magic number.
    const TAIL_BYTES: u64 = 8;
    let end = chunks.len().checked_sub(TAIL_BYTES)?;
    let tail = chunks.get_bytes(end, 8).ok()?;
    let length = u32::from_le_bytes(*tail.first_chunk()?);
    let start = end.checked_sub(u64::from(length))?;
    let footer = chunks.get_bytes(start, usize::try_from(length).ok()?).ok()?;
    ParquetMetaDataReader::decode_metadata(&without_extras(&footer)?).ok()
}

/// Clears a dictionary offset of 0, which is impossible, and by which some writers mean that there
/// is no dictionary.
fn mend(group: RowGroupMetaData) -> Result<RowGroupMetaData, ParquetError> {
    let wrong = |offset: Option<i64>| offset == Some(0);
    let mut columns = group.columns().iter();
    if !columns.any(|column| wrong(column.dictionary_page_offset())) {
        return Ok(group);
    }
    let mut group = group.into_builder();
    for column in group.take_columns() {
        let column = if wrong(column.dictionary_page_offset()) {
            let column = column.into_builder().set_dictionary_page_offset(None);
            column.build()?
        } else {
            column
        };
        group = group.add_column_metadata(column);
    }
    group.build()
}

impl FileReader for TableFile {
    fn metadata(&self) -> &ParquetMetaData {
        &self.metadata
    }

    fn num_row_groups(&self) -> usize {
        self.metadata.num_row_groups()
    }

    fn get_row_group(&self, index: usize) -> Result<Box<dyn RowGroupReader + '_>, ParquetError> {
        Ok(Box::new(SerializedRowGroupReader::new(
            Arc::clone(&self.chunks),
            self.metadata.row_group(index),
            self.metadata.page_index_for_row_group(index),
            Arc::clone(&self.properties),
        )?))
    }

    fn get_row_iter(&self, projection: Option<Type>) -> Result<RowIter<'_>, ParquetError> {
        RowIter::from_file(projection, self)
    }
}
