//! Writes the packed rows of a reducer as one Parquet file.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::{RecordBatch, RecordBatchOptions, make_array};
use arrow_schema::{Schema, SchemaRef};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::Compression;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;

use crate::builtin::parquet::builder::Builder;
use crate::error::{Stopped, UserError};
use crate::function::{Output, Reducer, Values};
use crate::input::arrow_schema as footer;
use crate::table::packed::{self, Item};
use crate::table::{Field, Kind};

/// The packed rows of one batch, whose arrays stay in the CPU's cache.
const BATCH_BYTES: usize = 256 << 10;
/// The packed rows of one row group. It is held in memory.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// A column whose distinct values exceed this gives up its dictionary for the rest of a row group.
const DICTIONARY_BYTES_MAX: usize = 128 << 10;

/// Runs a reducer whose lines are packed rows.
pub(super) struct Writer {
    reducer: Box<dyn Reducer>,
    table: Table,
}

struct Table {
    file: ArrowWriter<Vec<u8>>,
    schema: SchemaRef,
    columns: Vec<(Field, Builder)>,
    /// The rows in the builders, their packed size, and that of the row group's earlier batches.
    rows: usize,
    bytes: usize,
    group_bytes: usize,
    line: Vec<u8>,
    failure: Option<UserError>,
}

impl Writer {
    pub(super) fn new(
        reducer: Box<dyn Reducer>,
        fields: Vec<Field>,
        metadata: &BTreeMap<String, String>,
    ) -> Result<Self, UserError> {
        let schema = Arc::new(Schema::new(Vec::from_iter(fields.iter().map(footer::field))));
        let needs_schema = fields.iter().any(|field| !field.temporals.is_empty())
            && !metadata.contains_key(footer::KEY);
        let pairs = metadata.iter().map(|(key, value)| KeyValue::new(key.clone(), value.clone()));
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
            .set_key_value_metadata((!metadata.is_empty()).then(|| pairs.collect()));
        let options = ArrowWriterOptions::new()
            .with_properties(properties.build())
            .with_schema_root("schema".to_owned())
            .with_skip_arrow_metadata(!needs_schema);
        let file = ArrowWriter::try_new_with_options(Vec::new(), Arc::clone(&schema), options);
        let builders = fields.iter().zip(schema.fields());
        let builders =
            Vec::from_iter(builders.map(|(own, it)| Builder::new(&own.data_type, it.data_type())));
        let table = Table {
            file: file.map_err(failed)?,
            columns: fields.into_iter().zip(builders).collect(),
            schema,
            rows: 0,
            bytes: 0,
            group_bytes: 0,
            line: Vec::new(),
            failure: None,
        };
        Ok(Self { reducer, table })
    }
}

impl Reducer for Writer {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        let reduced = self.reducer.reduce(key, values, &mut Rows { table: &mut self.table, out });
        self.table.failure.take().map_or(reduced, Err)
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        let table = &mut self.table;
        let finished = self.reducer.finish(&mut Rows { table, out });
        table.failure.take().map_or(finished, Err)?;
        table.write_batch(out)?;
        table.file.finish().map_err(failed)?;
        Ok(out.write_binary(table.file.inner(), 0)?)
    }
}

impl Table {
    /// Appends one row or several.
    fn push(&mut self, mut rows: &[u8], out: &mut dyn Output) -> Result<(), UserError> {
        self.bytes += rows.len();
        while !rows.is_empty() && !self.columns.is_empty() {
            for (field, builder) in &mut self.columns {
                let value = rows;
                builder.push_packed(&mut rows).ok_or_else(|| misfit(field, value))?;
            }
            self.rows += 1;
        }
        if self.bytes >= BATCH_BYTES { self.write_batch(out) } else { Ok(()) }
    }

    /// Encodes the builders' rows, and passes on the bytes that the library has produced so far.
    fn write_batch(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        let rows = core::mem::take(&mut self.rows);
        let arrays = self.columns.iter_mut().map(|(_, builder)| builder.finish().map(make_array));
        let arrays = arrays.collect::<Result<_, _>>().map_err(failed)?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options);
        self.file.write(&batch.map_err(failed)?).map_err(failed)?;
        self.group_bytes += core::mem::take(&mut self.bytes);
        if self.group_bytes >= ROW_GROUP_BYTES {
            self.file.flush().map_err(failed)?;
            self.group_bytes = 0;
        }
        out.write_binary(self.file.inner(), rows as u64)?;
        self.file.inner_mut().clear();
        Ok(())
    }
}

/// What the reducer writes to.
struct Rows<'a> {
    table: &'a mut Table,
    out: &'a mut dyn Output,
}

impl Output for Rows<'_> {
    fn write(&mut self, key: &[u8], value: &[u8]) -> Result<(), Stopped> {
        self.write_parts(&[key, value])
    }

    fn write_line(&mut self, line: &[u8]) -> Result<(), Stopped> {
        self.table.push(line, self.out).map_err(|error| {
            self.table.failure = Some(error);
            Stopped
        })
    }

    fn write_parts(&mut self, parts: &[&[u8]]) -> Result<(), Stopped> {
        let mut line = core::mem::take(&mut self.table.line);
        line.clear();
        parts.iter().for_each(|part| line.extend_from_slice(part));
        let written = self.write_line(&line);
        self.table.line = line;
        written
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        self.out.count(group, name, amount);
    }

    fn status(&mut self, text: &str) {
        self.out.status(text);
    }
}

#[cold]
fn misfit(Field { name, data_type, .. }: &Field, mut packed: &[u8]) -> UserError {
    let shown = match packed::read(&mut packed) {
        Some(Item::Value(value)) => {
            format!("`{:.80}`", String::from_utf8_lossy(value.cell(Kind::Text).text()))
        }
        _ => "a value".to_owned(),
    };
    UserError::Input(format!(
        "cannot write Parquet: {shown} does not fit the column `{name}` of type {data_type}: declare \
         another type with --schema"
    ))
}

fn failed(error: impl core::fmt::Display) -> UserError {
    UserError::Failed(format!("cannot write Parquet: {error}"))
}
