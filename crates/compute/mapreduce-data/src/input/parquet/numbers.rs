//! The columns of a Parquet file as points: numbers, lists of numbers, and ids as text.
//!
//! A column is given by the index of its leaf.

use core::ops::Range;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;

use parquet::basic::Type as Physical;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::FileMetaData;
use parquet::file::reader::FileReader as _;
use parquet::schema::types::{ColumnDescriptor, SchemaDescriptor};
use serde_json::Value;

use crate::input::numbers::{NumberGroup, Table, TableColumn, VisitTexts};
use crate::input::parquet::arrays::Arrays;
use crate::input::parquet::column::Column;
use crate::input::parquet::{Chunks, TableFile, guarded, types};
use crate::table::{Array as _, Kind, Type};

pub(crate) fn inspect(chunks: Chunks) -> io::Result<Table> {
    guarded(|| {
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
    })
}

/// The reason why a column cannot be a coordinate.
fn objection(column: &ColumnDescriptor) -> Option<String> {
    if column.path().parts().len() > 1 || column.max_rep_level() > 0 {
        return Some("is nested: a coordinate needs a column of its own".to_owned());
    }
    (!has_numbers(column)).then(|| format!("({}) is not numeric", column.physical_type()))
}

fn has_numbers(column: &ColumnDescriptor) -> bool {
    use Physical::{BYTE_ARRAY, FIXED_LEN_BYTE_ARRAY, INT96};
    !matches!(column.physical_type(), BYTE_ARRAY | FIXED_LEN_BYTE_ARRAY | INT96)
        || matches!(types::leaf(column), Type::Float | Type::Decimal { .. })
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

/// The columns that are lists of numbers: index, name, and the length of the first non-empty list.
pub(crate) fn list_columns(chunks: Chunks) -> io::Result<Vec<(usize, String, usize)>> {
    guarded(|| {
        let file = TableFile::open(chunks, |_| true)?;
        let schema = file.metadata().file_metadata().schema_descr();
        let mut found = Vec::new();
        for leaf in (0..schema.num_columns()).filter(|&leaf| is_number_list(schema, leaf)) {
            let (mut values, mut groups) = (Vec::new(), 0..file.num_row_groups());
            while let Some(group) = groups.next().filter(|_| values.is_empty()) {
                let mut rows = Rows::new(&file, group, &[leaf])?;
                while values.is_empty() && rows.next_list(&mut values)? {}
            }
            found.push((leaf, schema.get_column_root(leaf).name().to_owned(), values.len()));
        }
        Ok(found)
    })
}

fn is_number_list(schema: &SchemaDescriptor, leaf: usize) -> bool {
    let (column, root) = (schema.column(leaf), schema.get_column_root_idx(leaf));
    let leaves = (0..schema.num_columns()).filter(|&at| schema.get_column_root_idx(at) == root);
    let is_number = column.physical_type() != Physical::BOOLEAN && has_numbers(&column);
    column.max_rep_level() == 1 && is_number && leaves.count() == 1
}

/// Some columns of one row group.
pub(crate) struct Rows {
    arrays: Arrays,
    /// For each chosen column, its index in a batch.
    places: Vec<usize>,
    /// The current batch, and its remaining rows.
    columns: Vec<Column>,
    rows: Range<usize>,
}

impl Rows {
    pub(crate) fn open(chunks: Chunks, group: u64, leaves: &[usize]) -> io::Result<Self> {
        guarded(|| Self::new(&TableFile::open(chunks, |_| true)?, usize::try_from(group)?, leaves))
    }

    fn new(file: &TableFile, group: usize, leaves: &[usize]) -> Result<Self> {
        let schema = file.metadata().file_metadata().schema_descr();
        if let Some(leaf) = leaves.iter().find(|leaf| **leaf >= schema.num_columns()) {
            return Err(ParquetError::General(format!("there is no column {leaf}")));
        }
        let roots = leaves.iter().map(|leaf| schema.get_column_root_idx(*leaf));
        let distinct: BTreeSet<usize> = roots.clone().collect();
        let sorted = Vec::from_iter(distinct.iter().copied());
        Ok(Self {
            arrays: Arrays::open(file, group, &distinct)?,
            places: roots.map(|root| sorted.partition_point(|it| *it < root)).collect(),
            columns: Vec::new(),
            rows: 0..0,
        })
    }

    /// Reads a batch if the current one has no rows left. Returns false at the end.
    fn has_rows(&mut self) -> Result<bool> {
        if self.rows.is_empty()
            && let Some((rows, columns)) = self.arrays.next()?
        {
            (self.rows, self.columns) = (0..rows, columns);
        }
        Ok(!self.rows.is_empty())
    }

    fn next_list(&mut self, values: &mut Vec<f64>) -> Result<bool> {
        if !self.has_rows()? {
            return Ok(false);
        }
        self.rows.start += 1;
        self.columns[0].numbers(self.rows.start - 1..self.rows.start, values).map(|()| true)
    }

    /// Appends the next row's list in the only column.
    pub(crate) fn append_list(&mut self, values: &mut Vec<f64>) -> io::Result<()> {
        let ended = || ParquetError::EOF("a column has fewer rows than its row group".to_owned());
        guarded(|| self.next_list(values)?.then_some(()).ok_or_else(ended))
    }

    /// Calls `visit` with the numbers of each row until it returns false.
    pub(crate) fn visit_numbers(mut self, visit: &mut dyn FnMut(&[f64]) -> bool) -> io::Result<()> {
        let (mut values, mut row) = (Vec::new(), vec![0.0; self.places.len()]);
        while guarded(|| self.has_rows())? {
            let rows = core::mem::take(&mut self.rows);
            values.clear();
            let mut columns = self.places.iter().map(|place| &self.columns[*place]);
            guarded(|| columns.try_for_each(|column| column.numbers(rows.clone(), &mut values)))?;
            if values.len() != rows.len() * row.len() {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a column is nested"));
            }
            for at in rows.clone() {
                let numbers = values.iter().skip(at).step_by(rows.len());
                row.iter_mut().zip(numbers).for_each(|(slot, number)| *slot = *number);
                if !visit(&row) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The same with the text that a table job sees, except that binary values are hexadecimal.
    pub(crate) fn visit_texts(mut self, visit: &mut VisitTexts<'_>) -> io::Result<()> {
        while guarded(|| self.has_rows())? {
            for row in core::mem::take(&mut self.rows) {
                let text = |column: &Column| match column.binary(row) {
                    Some(bytes) => hex::encode(bytes).into_bytes(),
                    None => column.get(row).cell(Kind::Text).text().to_vec(),
                };
                let texts = self.places.iter().map(|at| Cow::Owned(text(&self.columns[*at])));
                if !visit(&Vec::from_iter(texts)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
