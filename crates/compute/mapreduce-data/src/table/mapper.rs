//! Mappers of table rows. They get each row without an allocation, and pay only for the columns
//! that they use.

use core::ops::Range;

use crate::error::UserError;
use crate::function::{Emit, Mapper, Record};
use crate::table::batch::{Batch, Vector};
use crate::table::{Cell, Decoder, Row, Value, delimiters};

/// A row of a table, in whatever form its file gave it.
pub(crate) trait RowView {
    /// The value of a column of the schema, which the mapper must have asked for.
    fn get(&self, column: usize) -> Value<'_>;

    /// The row, if it was decoded in full. Only such a row can have values outside the schema.
    fn decoded(&self) -> Option<&Row<'_>> {
        None
    }
}

/// Makes pairs of rows.
pub(crate) trait RowMapper {
    /// Called for each row, with its position in the split.
    fn map_row(
        &mut self,
        position: u64,
        row: &impl RowView,
        out: &mut dyn Emit,
    ) -> Result<(), UserError>;

    /// Maps some rows of a batch. After an error, `rows` starts behind the row that failed.
    fn map_batch(
        &mut self,
        batch: BatchView<'_>,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        for at in rows {
            self.map_row(batch.batch.position + at as u64, &batch.row(at), out)?;
        }
        Ok(())
    }

    /// Called after the last row.
    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError>;
}

/// Runs a [`RowMapper`] on the records or batches of one split.
pub(crate) struct TableMapper<M> {
    mapper: M,
    decoder: Decoder,
    /// The names of the columns that the mapper uses.
    names: Vec<String>,
    /// For each column of the schema, its index among a record's fields or a batch's columns.
    sources: Vec<usize>,
    /// For each column of the schema, its value where the file lacks it: null, or a partition's.
    defaults: Vec<Cell<'static>>,
    starts: Vec<usize>,
}

impl<M: RowMapper> TableMapper<M> {
    /// `used` tells which columns the mapper reads.
    pub(crate) fn new(mapper: M, decoder: Decoder, used: impl Fn(usize) -> bool) -> Self {
        let names = decoder.schema().names().enumerate();
        let (used, names): (Vec<usize>, Vec<String>) = names
            .filter(|(at, _)| used(*at))
            .map(|(at, name)| (at, name.to_owned()))
            .unzip();
        let defaults = decoder.defaults();
        let mut sources = vec![usize::MAX; defaults.len()];
        let stored = decoder.fields().map_or(&used[..], |(_, targets)| targets);
        for (source, column) in stored.iter().enumerate() {
            sources[*column] = source;
        }
        Self {
            mapper,
            decoder,
            names,
            sources,
            defaults,
            starts: Vec::new(),
        }
    }
}

impl<M: RowMapper> Mapper for TableMapper<M> {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        // Anything unusual, and every error, is left to the decoder.
        if let Some((delimiter, targets)) = self.decoder.fields()
            && !self.decoder.is_header(record.position)
            && delimiters::find(record.bytes, delimiter, &mut self.starts)
            && self.starts.len() == targets.len() + 1
            && (targets.len() > 1 || !record.bytes.trim_ascii().is_empty())
        {
            let row = Fields {
                record: record.bytes,
                starts: &self.starts,
                delimiter,
                null: self.decoder.schema().null.as_deref(),
                sources: &self.sources,
                defaults: &self.defaults,
            };
            return self.mapper.map_row(record.position, &row, out);
        }
        let row = self.decoder.decode(record.position, record.bytes);
        match row.map_err(UserError::Failed)? {
            Some(row) => self.mapper.map_row(record.position, &row, out),
            None => Ok(()),
        }
    }

    fn batch_columns(&self) -> Option<&[String]> {
        Some(&self.names)
    }

    fn map_batch(
        &mut self,
        batch: &Batch,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let batch = BatchView {
            batch,
            sources: &self.sources,
            defaults: &self.defaults,
        };
        self.mapper.map_batch(batch, rows, out)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.mapper.finish(out)
    }
}

impl RowView for Row<'_> {
    #[inline]
    fn get(&self, column: usize) -> Value<'_> {
        self.cells.get(column).map_or(Value::Null, Value::Cell)
    }

    fn decoded(&self) -> Option<&Row<'_>> {
        Some(self)
    }
}

/// A CSV record with the expected number of fields.
struct Fields<'a> {
    record: &'a [u8],
    starts: &'a [usize],
    delimiter: u8,
    null: Option<&'a str>,
    sources: &'a [usize],
    defaults: &'a [Cell<'static>],
}

impl RowView for Fields<'_> {
    #[inline(always)]
    fn get(&self, column: usize) -> Value<'_> {
        match self.starts.get(self.sources[column]..) {
            Some([start, next, ..]) => {
                Value::of_field(&self.record[*start..*next - 1], self.delimiter, self.null)
            }
            _ => Value::Cell(&self.defaults[column]),
        }
    }
}

/// A batch with the columns of the schema.
#[derive(Clone, Copy)]
pub(crate) struct BatchView<'a> {
    batch: &'a Batch,
    sources: &'a [usize],
    defaults: &'a [Cell<'static>],
}

impl<'a> BatchView<'a> {
    pub(crate) const fn row_group(self) -> usize {
        self.batch.row_group
    }

    #[inline(always)]
    pub(crate) fn vector(self, column: usize) -> &'a Vector {
        &self.batch.columns[self.sources[column]]
    }

    #[inline(always)]
    pub(crate) fn get(self, row: usize, column: usize) -> Value<'a> {
        match self.vector(column).get(row) {
            Some(value) => value,
            None => Value::Cell(&self.defaults[column]),
        }
    }

    pub(crate) fn row(self, row: usize) -> impl RowView + use<'a> {
        BatchRow(self, row)
    }
}

struct BatchRow<'a>(BatchView<'a>, usize);

impl RowView for BatchRow<'_> {
    #[inline(always)]
    fn get(&self, column: usize) -> Value<'_> {
        self.0.get(self.1, column)
    }
}
