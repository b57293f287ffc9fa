//! Finding damaged pages before a job starts.

use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::{ParquetError, Result};
use parquet::file::reader::FileReader as _;

use crate::error::InputError;
use crate::input::parquet::{Chunks, TableFile, chosen, guarded};
use crate::split::Split;

/// The rows that are decoded at a time.
const ROWS: usize = 256;

/// Decodes every page of a split. Reading its rows would also refuse types that no job can use,
/// although the job at hand may not read their columns.
pub(in crate::input) fn check_pages(split: &Split) -> Result<(), InputError> {
    let chunks = Chunks::open(&split.location, split.file_len)?;
    let checked = guarded(|| {
        let file = TableFile::open(chunks, chosen(split))?;
        for index in 0..file.num_row_groups() {
            let group = file.get_row_group(index)?;
            let expected = group.metadata().num_rows();
            for leaf in (0..group.num_columns()).filter(|_| expected > 0) {
                let rows = count_rows(group.get_column_reader(leaf)?)?;
                if i64::try_from(rows)? < expected {
                    let column = group.metadata().column(leaf).column_path();
                    let text = format!("the column {column} has {rows} of {expected} rows");
                    return Err(ParquetError::General(text));
                }
            }
        }
        Ok(())
    });
    checked.map_err(|error| InputError::io(&split.location, error))
}

fn count_rows(reader: ColumnReader) -> Result<usize> {
    match reader {
        ColumnReader::BoolColumnReader(reader) => decode(reader),
        ColumnReader::Int32ColumnReader(reader) => decode(reader),
        ColumnReader::Int64ColumnReader(reader) => decode(reader),
        ColumnReader::Int96ColumnReader(reader) => decode(reader),
        ColumnReader::FloatColumnReader(reader) => decode(reader),
        ColumnReader::DoubleColumnReader(reader) => decode(reader),
        ColumnReader::ByteArrayColumnReader(reader) => decode(reader),
        ColumnReader::FixedLenByteArrayColumnReader(reader) => decode(reader),
    }
}

fn decode<T: DataType>(mut reader: ColumnReaderImpl<T>) -> Result<usize> {
    let (mut definitions, mut repetitions, mut values) = (Vec::new(), Vec::new(), Vec::new());
    let mut rows = 0;
    loop {
        let (read, ..) = reader.read_records(
            ROWS,
            Some(&mut definitions),
            Some(&mut repetitions),
            &mut values,
        )?;
        if read == 0 {
            return Ok(rows);
        }
        rows += read;
        definitions.clear();
        repetitions.clear();
        values.clear();
    }
}
