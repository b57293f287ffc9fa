//! Reading numeric columns in batches.

use std::io;

use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::metadata::FileMetaData;
use parquet::file::reader::{FileReader as _, RowGroupReader};
use parquet::schema::types::ColumnDescriptor;
use serde_json::Value;

use crate::error::InputError;
use crate::input::numbers::{NumberGroup, Table, TableColumn};
use crate::input::parquet::chunks::Chunks;
use crate::input::parquet::stored::Stored;
use crate::input::parquet::{TableFile, guarded};

/// Rows that are read at once.
const BATCH_ROWS: usize = 1024;

pub(crate) fn inspect(location: &str, chunks: Chunks) -> Result<Table, InputError> {
    let table = guarded(|| {
        let reader = TableFile::open(chunks, |_| true)?;
        let metadata = reader.metadata();
        let file = metadata.file_metadata();
        let indexes = index_columns(file);
        let columns = file.schema_descr().columns().iter().map(|column| {
            let name = column.path().string();
            TableColumn { objection: objection(column), is_index: indexes.contains(&name), name }
        });
        let groups = metadata.row_groups().iter().map(|group| NumberGroup {
            rows: u64::try_from(group.num_rows()).unwrap_or(0),
            bytes: u64::try_from(group.compressed_size()).unwrap_or(0),
        });
        Ok(Table { columns: columns.collect(), groups: groups.collect() })
    });
    table.map_err(|error| InputError::io(location, error))
}

/// The reason why a column cannot be a coordinate.
fn objection(column: &ColumnDescriptor) -> Option<String> {
    let kind = column.physical_type();
    if column.path().parts().len() > 1 || column.max_rep_level() > 0 {
        return Some("is nested: a coordinate needs a column of its own".to_owned());
    }
    Stored::of(column).is_none().then(|| format!("({kind}) is not numeric"))
}

/// The columns that pandas wrote for its index.
fn index_columns(file: &FileMetaData) -> Vec<String> {
    let pairs = file.key_value_metadata().into_iter().flatten();
    let said = pairs
        .filter(|pair| pair.key == "pandas")
        .find_map(|pair| serde_json::from_str::<Value>(pair.value.as_deref()?).ok());
    let columns = said.as_ref().and_then(|said| said["index_columns"].as_array());
    let names = columns.into_iter().flatten().filter_map(Value::as_str);
    names.map(str::to_owned).collect()
}

/// Calls `visit` with some columns of the rows of one row group until it returns false.
pub(crate) fn read_group(
    chunks: Chunks,
    group: u64,
    columns: &[usize],
    visit: &mut dyn FnMut(&[f64]) -> bool,
) -> io::Result<()> {
    let reader = guarded(|| TableFile::open(chunks, |_| true))?;
    let damaged = || io::Error::from(io::ErrorKind::InvalidData);
    let group = usize::try_from(group).map_err(|_| damaged())?;
    if group >= reader.num_row_groups() {
        return Err(damaged());
    }
    let group = guarded(|| reader.get_row_group(group))?;
    let rows = usize::try_from(group.metadata().num_rows()).map_err(|_| damaged())?;
    let mut columns = guarded(|| open(&*group, columns))?;
    let mut row = vec![0.0; columns.len()];
    let mut done = 0;
    while done < rows {
        let count = BATCH_ROWS.min(rows - done);
        for column in &mut columns {
            guarded(|| column.fill(count))?;
        }
        for at in 0..count {
            for (to, column) in row.iter_mut().zip(&columns) {
                *to = column.values[at];
            }
            if !visit(&row) {
                return Ok(());
            }
        }
        done += count;
    }
    Ok(())
}

fn open(group: &dyn RowGroupReader, columns: &[usize]) -> Result<Vec<Column>, ParquetError> {
    let schema = group.metadata().schema_descr();
    let open = |&at: &usize| {
        if at >= group.num_columns() {
            return Err(ParquetError::General(format!("there is no column {at}")));
        }
        let column = schema.column(at);
        Ok(Column {
            reader: group.get_column_reader(at)?,
            optional: column.max_def_level() > 0,
            stored: Stored::of(&column).ok_or_else(no_numbers)?,
            present: Vec::new(),
            values: Vec::new(),
        })
    };
    columns.iter().map(open).collect()
}

struct Column {
    reader: ColumnReader,
    optional: bool,
    stored: Stored,
    /// Definition levels: 1 for a value, 0 for null.
    present: Vec<i16>,
    /// The batch.
    values: Vec<f64>,
}

impl Column {
    /// Reads the next `count` values.
    fn fill(&mut self, count: usize) -> Result<(), ParquetError> {
        self.values.clear();
        self.present.clear();
        let levels = self.optional.then_some(&mut self.present);
        let values = &mut self.values;
        let stored = self.stored;
        match &mut self.reader {
            ColumnReader::BoolColumnReader(r) => {
                read(r, count, levels, values, |v| f64::from(u8::from(v)))
            }
            ColumnReader::Int32ColumnReader(r) => {
                read(r, count, levels, values, |v| stored.int32(v))
            }
            ColumnReader::Int64ColumnReader(r) => {
                read(r, count, levels, values, |v| stored.int64(v))
            }
            ColumnReader::FloatColumnReader(r) => read(r, count, levels, values, f64::from),
            ColumnReader::DoubleColumnReader(r) => read(r, count, levels, values, |v| v),
            ColumnReader::ByteArrayColumnReader(r) => {
                read(r, count, levels, values, |v| stored.bytes(v.data()))
            }
            ColumnReader::FixedLenByteArrayColumnReader(r) => {
                read(r, count, levels, values, |v| stored.bytes(v.data()))
            }
            ColumnReader::Int96ColumnReader(_) => Err(no_numbers()),
        }
    }
}

pub(super) fn no_numbers() -> ParquetError {
    ParquetError::General("a column holds no numbers".to_owned())
}

/// Non-null values are stored densely; the definition levels give the positions of the nulls.
fn read<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    count: usize,
    mut levels: Option<&mut Vec<i16>>,
    values: &mut Vec<f64>,
    number: impl Fn(T::T) -> f64,
) -> Result<(), ParquetError> {
    let mut found = Vec::with_capacity(count);
    let (records, _, _) = reader.read_records(count, levels.as_deref_mut(), None, &mut found)?;
    let mut found = found.into_iter().map(number);
    match levels {
        None => values.extend(found),
        Some(levels) => values.extend(levels.iter().map(|&level| {
            let there = (level > 0).then(|| found.next()).flatten();
            there.unwrap_or(f64::NAN)
        })),
    }
    if records == count && values.len() == count {
        return Ok(());
    }
    Err(ParquetError::EOF("a column has fewer values than its row group has rows".to_owned()))
}
