//! Parquet columns that are not plain numbers: lists of numbers (embeddings), and ids as text.

use std::borrow::Cow;
use std::io::{self, BufReader, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{ConvertedType, Type as Physical};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::reader::{ChunkReader, FileReader as _, Length, SerializedFileReader};
use parquet::record::Field;
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor, Type};

use crate::input::VisitIds;

/// The longest page header that is read. Statistics in it can hold whole values.
const PAGE_HEADER_BYTES_MAX: u64 = 1 << 20;

/// A file or an object, read in ranges.
struct Ranges {
    location: String,
    size: u64,
}

impl Ranges {
    fn open(&self, start: u64, length: u64) -> Result<Box<dyn Read>, ParquetError> {
        let end = start.saturating_add(length).min(self.size);
        let reader = mapreduce_data::open_range(&self.location, start.min(end)..end);
        reader.map_err(|error| ParquetError::External(Box::new(error)))
    }
}

impl Length for Ranges {
    fn len(&self) -> u64 {
        self.size
    }
}

impl ChunkReader for Ranges {
    type T = BufReader<Box<dyn Read>>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        self.open(start, PAGE_HEADER_BYTES_MAX).map(BufReader::new)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let mut bytes = Vec::new();
        self.open(start, length as u64)?.read_to_end(&mut bytes)?;
        if bytes.len() < length {
            return Err(ParquetError::EOF("the file ends inside a page".to_owned()));
        }
        Ok(bytes.into())
    }
}

/// The library panics on some damaged files.
fn guarded<T>(read: impl FnOnce() -> Result<T, ParquetError>) -> io::Result<T> {
    let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    let result = catch_unwind(AssertUnwindSafe(read));
    let result = result.map_err(|_| invalid("the file is damaged".to_owned()))?;
    result.map_err(|error| invalid(error.to_string()))
}

fn open(location: &str, size: u64) -> Result<SerializedFileReader<Ranges>, ParquetError> {
    let location = location.to_owned();
    SerializedFileReader::new(Ranges { location, size })
}

/// The columns that are lists of numbers: place, name, and the length of the first non-empty list.
pub(super) fn lists(location: &str, size: u64) -> io::Result<Vec<(usize, String, usize)>> {
    guarded(|| {
        let file = open(location, size)?;
        let schema = file.metadata().file_metadata().schema_descr();
        let mut found = Vec::new();
        for leaf in (0..schema.num_columns()).filter(|&leaf| is_number_list(schema, leaf)) {
            let mut values = Vec::new();
            for group in 0..file.num_row_groups() {
                let mut lists = Lists::new(&file, group, leaf)?;
                while values.is_empty() && lists.read(&mut values)? {}
                if !values.is_empty() {
                    break;
                }
            }
            found.push((
                leaf,
                schema.get_column_root(leaf).name().to_owned(),
                values.len(),
            ));
        }
        Ok(found)
    })
}

fn is_number_list(schema: &SchemaDescriptor, leaf: usize) -> bool {
    let (column, root) = (schema.column(leaf), schema.get_column_root_idx(leaf));
    let leaves = (0..schema.num_columns()).filter(|&at| schema.get_column_root_idx(at) == root);
    let is_number = matches!(
        column.physical_type(),
        Physical::FLOAT | Physical::DOUBLE | Physical::INT32 | Physical::INT64
    ) && !matches!(
        column.converted_type(),
        ConvertedType::DECIMAL | ConvertedType::UINT_32 | ConvertedType::UINT_64
    );
    column.max_rep_level() == 1 && is_number && leaves.count() == 1
}

/// The lists of one column in one row group.
pub(super) struct Lists {
    reader: ColumnReader,
    levels: Levels,
}

struct Levels {
    column: ColumnDescPtr,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl Lists {
    pub(super) fn open(location: &str, size: u64, group: u64, leaf: usize) -> io::Result<Self> {
        guarded(|| Self::new(&open(location, size)?, usize::try_from(group)?, leaf))
    }

    /// Appends the next row's list. A null element is NaN; a null list is empty.
    pub(super) fn next_into(&mut self, values: &mut Vec<f64>) -> io::Result<()> {
        guarded(|| match self.read(values)? {
            true => Ok(()),
            false => Err(ParquetError::EOF(
                "a column has fewer rows than its row group".to_owned(),
            )),
        })
    }

    fn new(
        file: &SerializedFileReader<Ranges>,
        group: usize,
        leaf: usize,
    ) -> Result<Self, ParquetError> {
        let group = file.get_row_group(group)?;
        Ok(Self {
            reader: group.get_column_reader(leaf)?,
            levels: Levels {
                column: group.metadata().schema_descr().column(leaf),
                definitions: Vec::new(),
                repetitions: Vec::new(),
            },
        })
    }

    /// Returns false at the end of the row group.
    fn read(&mut self, values: &mut Vec<f64>) -> Result<bool, ParquetError> {
        let levels = &mut self.levels;
        match &mut self.reader {
            ColumnReader::FloatColumnReader(reader) => levels.read(reader, values, f64::from),
            ColumnReader::DoubleColumnReader(reader) => levels.read(reader, values, |value| value),
            ColumnReader::Int32ColumnReader(reader) => levels.read(reader, values, f64::from),
            ColumnReader::Int64ColumnReader(reader) => {
                levels.read(reader, values, |value| value as f64)
            }
            _ => Err(ParquetError::General("a list holds no numbers".to_owned())),
        }
    }
}

impl Levels {
    fn read<T: DataType>(
        &mut self,
        reader: &mut ColumnReaderImpl<T>,
        values: &mut Vec<f64>,
        number: impl Fn(T::T) -> f64,
    ) -> Result<bool, ParquetError> {
        let mut present = Vec::with_capacity(self.definitions.len());
        self.definitions.clear();
        self.repetitions.clear();
        let (definitions, repetitions) = (Some(&mut self.definitions), Some(&mut self.repetitions));
        let (rows, _, _) = reader.read_records(1, definitions, repetitions, &mut present)?;
        // A lower definition level than this stands for a null or empty list, not for an element.
        let element = self.column.repeated_ancestor_def_level();
        let defined = self.column.max_def_level();
        let mut present = present.into_iter().map(number);
        let elements = self.definitions.iter().filter(|&&level| level >= element);
        values.extend(elements.map(|&level| {
            let value = (level == defined).then(|| present.next());
            value.flatten().unwrap_or(f64::NAN)
        }));
        Ok(rows == 1)
    }
}

/// Calls `visit` with some columns of every row of a row group, as text, until it returns false.
pub(super) fn read_text(
    location: &str,
    size: u64,
    group: u64,
    leaves: &[usize],
    visit: &mut VisitIds<'_>,
) -> io::Result<()> {
    guarded(|| {
        let file = open(location, size)?;
        let schema = file.metadata().file_metadata().schema_descr();
        let fields = leaves.iter().map(|&leaf| schema.get_column_root_ptr(leaf));
        let fields: Vec<Arc<Type>> = fields.collect();
        let projection = Type::group_type_builder(schema.name()).with_fields(fields);
        let group = file.get_row_group(usize::try_from(group)?)?;
        for row in group.get_row_iter(Some(projection.build()?))? {
            let fields = row?.into_columns().into_iter();
            let texts = fields.map(|(_, field)| Cow::Owned(text(field).into_bytes()));
            if !visit(&texts.collect::<Vec<_>>()) {
                break;
            }
        }
        Ok(())
    })
}

fn text(field: Field) -> String {
    match field {
        Field::Null => String::new(),
        Field::Str(text) => text,
        Field::Bytes(bytes) => bytes
            .data()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect(),
        other => other.to_string(),
    }
}
