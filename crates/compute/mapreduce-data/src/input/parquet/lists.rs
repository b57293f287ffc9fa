//! Parquet columns that are not plain numbers: lists of numbers (embeddings), and ids as text.

use std::borrow::Cow;
use std::io;

use parquet::basic::Type as Physical;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::reader::FileReader as _;
use parquet::record::Field;
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor, Type};

use crate::input::numbers::VisitTexts;
use crate::input::parquet::numbers::no_numbers;
use crate::input::parquet::stored::Stored;
use crate::input::parquet::{Chunks, TableFile, guarded, json};
use crate::table::json_cell;

/// The columns that are lists of numbers: index, name, and the length of the first non-empty list.
pub(crate) fn list_columns(chunks: Chunks) -> io::Result<Vec<(usize, String, usize)>> {
    guarded(|| {
        let file = TableFile::open(chunks, |_| true)?;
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
            found.push((leaf, schema.get_column_root(leaf).name().to_owned(), values.len()));
        }
        Ok(found)
    })
}

fn is_number_list(schema: &SchemaDescriptor, leaf: usize) -> bool {
    let (column, root) = (schema.column(leaf), schema.get_column_root_idx(leaf));
    let leaves = (0..schema.num_columns()).filter(|&at| schema.get_column_root_idx(at) == root);
    let is_number = column.physical_type() != Physical::BOOLEAN && Stored::of(&column).is_some();
    column.max_rep_level() == 1 && is_number && leaves.count() == 1
}

/// The lists of one column in one row group.
pub(crate) struct Lists {
    reader: ColumnReader,
    stored: Stored,
    levels: Levels,
}

struct Levels {
    column: ColumnDescPtr,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl Lists {
    pub(crate) fn open(chunks: Chunks, group: u64, leaf: usize) -> io::Result<Self> {
        guarded(|| Self::new(&TableFile::open(chunks, |_| true)?, usize::try_from(group)?, leaf))
    }

    /// Appends the next row's list. A null element is NaN; a null list is empty.
    pub(crate) fn next_into(&mut self, values: &mut Vec<f64>) -> io::Result<()> {
        guarded(|| match self.read(values)? {
            true => Ok(()),
            false => {
                Err(ParquetError::EOF("a column has fewer rows than its row group".to_owned()))
            }
        })
    }

    fn new(file: &TableFile, group: usize, leaf: usize) -> Result<Self, ParquetError> {
        let group = file.get_row_group(group)?;
        let reader = group.get_column_reader(leaf)?;
        let column = group.metadata().schema_descr().column(leaf);
        Ok(Self {
            reader,
            stored: Stored::of(&column).ok_or_else(no_numbers)?,
            levels: Levels { column, definitions: Vec::new(), repetitions: Vec::new() },
        })
    }

    /// Returns false at the end of the row group.
    fn read(&mut self, values: &mut Vec<f64>) -> Result<bool, ParquetError> {
        let (levels, stored) = (&mut self.levels, self.stored);
        match &mut self.reader {
            ColumnReader::FloatColumnReader(reader) => levels.read(reader, values, f64::from),
            ColumnReader::DoubleColumnReader(reader) => levels.read(reader, values, |value| value),
            ColumnReader::Int32ColumnReader(reader) => {
                levels.read(reader, values, |it| stored.int32(it))
            }
            ColumnReader::Int64ColumnReader(reader) => {
                levels.read(reader, values, |it| stored.int64(it))
            }
            ColumnReader::ByteArrayColumnReader(reader) => {
                levels.read(reader, values, |it| stored.bytes(it.data()))
            }
            ColumnReader::FixedLenByteArrayColumnReader(reader) => {
                levels.read(reader, values, |it| stored.bytes(it.data()))
            }
            ColumnReader::BoolColumnReader(_) | ColumnReader::Int96ColumnReader(_) => {
                Err(no_numbers())
            }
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
pub(crate) fn read_text(
    chunks: Chunks,
    group: u64,
    leaves: &[usize],
    visit: &mut VisitTexts<'_>,
) -> io::Result<()> {
    guarded(|| {
        let file = TableFile::open(chunks, |_| true)?;
        let schema = file.metadata().file_metadata().schema_descr();
        let fields = leaves.iter().map(|&leaf| schema.get_column_root_ptr(leaf));
        let nodes: Vec<_> = fields.collect();
        let projection = Type::group_type_builder(schema.name()).with_fields(nodes.clone());
        let group = file.get_row_group(usize::try_from(group)?)?;
        for row in group.get_row_iter(Some(projection.build()?))? {
            let fields = row?.into_columns().into_iter().zip(&nodes);
            let texts = fields.map(|((_, field), node)| text(&field, node).map(Cow::Owned));
            if !visit(&texts.collect::<io::Result<Vec<_>>>()?) {
                break;
            }
        }
        Ok(())
    })
}

/// The text that a table job sees, except that plain binary values are hexadecimal.
fn text(field: &Field, node: &Type) -> io::Result<Vec<u8>> {
    if let (Field::Bytes(bytes), None) = (field, node.get_basic_info().logical_type_ref()) {
        return Ok(hex::encode(bytes.data()).into_bytes());
    }
    let mut text = Vec::new();
    json::write_value(field, Some(node), &mut text)?;
    let cell = json_cell(&text).expect("it was just written as JSON");
    Ok(cell.text().to_vec())
}
