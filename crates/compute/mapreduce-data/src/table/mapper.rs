//! Mappers of table rows. They get each row without an allocation, and pay only for the columns
//! that they use.

use core::ops::Range;
use std::collections::BTreeSet;

use crate::error::UserError;
use crate::function::{Emit, Mapper, Record};
use crate::table::batch::{Batch, Vector};
use crate::table::cast::{self, Cast};
use crate::table::{Cell, Decoder, Row, Value, delimiters, json};

/// A row of a table, in whatever form its file gave it.
pub(crate) trait RowView {
    /// The value of a column of the schema, which the mapper must have asked for.
    fn get(&self, column: usize) -> Value<'_>;

    /// The row, if it was decoded in full. Only such a row can have values outside the schema.
    fn decoded(&self) -> Option<&Row<'_>> {
        None
    }
}

/// Consecutive rows of a table.
pub(crate) trait Rows {
    /// The position of a row in its split.
    fn position(&self, row: usize) -> u64;

    /// A value in a column of the schema, which the mapper must have asked for.
    fn get(&self, row: usize, column: usize) -> Value<'_>;

    /// Whether the rows are stored by column. A column without a vector is then a constant.
    const IS_COLUMNAR: bool = false;

    /// A whole column, if the file stores it as one.
    fn vector(&self, _column: usize) -> Option<&Vector> {
        None
    }
}

/// Maps rows to pairs.
pub(crate) trait RowMapper {
    /// Whether it writes its rows as they were spelled, also with their decimal commas.
    const COPIES_ROWS: bool = false;

    /// Maps one row, given its position in the split.
    fn map_row(
        &mut self,
        position: u64,
        row: &impl RowView,
        out: &mut dyn Emit,
    ) -> Result<(), UserError>;

    /// Maps some rows of a batch. After an error, `rows` starts behind the row that failed.
    fn map_rows<R: Rows>(
        &mut self,
        batch: &R,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        rows.try_for_each(|at| self.map_row(batch.position(at), &RowOf(batch, at), out))
    }

    /// See [`Mapper::needed_batches`].
    fn needed_batches(&self) -> Option<BTreeSet<u64>> {
        None
    }

    /// Called after the last row.
    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError>;
}

/// Runs a [`RowMapper`] on the records or batches of one split.
pub(crate) struct TableMapper<M> {
    pub(crate) mapper: M,
    decoder: Decoder,
    /// See [`Decoder::json_keys`].
    json_keys: Option<Vec<Vec<u8>>>,
    /// The names of the columns that the mapper uses.
    names: Vec<String>,
    /// For each column of the schema, its index among a record's fields or a batch's columns.
    sources: Vec<usize>,
    /// For each column of the schema, its value where the file lacks it: null, or a partition's.
    defaults: Vec<Cell<'static>>,
    /// Those of the decoder's casts that concern the mapper's columns.
    casts: Vec<Cast>,
    starts: Vec<usize>,
    /// Whether the last CSV row so far has only delimiters, as spreadsheets write below a table.
    ends_empty: bool,
}

impl<M: RowMapper> TableMapper<M> {
    /// `used` tells which columns the mapper reads.
    pub(crate) fn new(mapper: M, decoder: Decoder, used: impl Fn(usize) -> bool) -> Self {
        let casts = decoder.casts.iter().filter(|cast| used(cast.column)).cloned().collect();
        let names = decoder.schema().names().enumerate();
        let (used, names): (Vec<usize>, Vec<String>) =
            names.filter(|(at, _)| used(*at)).map(|(at, name)| (at, name.to_owned())).unzip();
        let defaults = decoder.defaults();
        let mut sources = vec![usize::MAX; defaults.len()];
        let stored = decoder.fields().map_or(&used[..], |(_, targets)| targets);
        for (source, column) in stored.iter().enumerate() {
            sources[*column] = source;
        }
        Self {
            mapper,
            json_keys: decoder.json_keys(),
            decoder,
            names,
            sources,
            defaults,
            casts,
            starts: Vec::new(),
            ends_empty: false,
        }
    }

    /// Looks at the first value of the last row that has one.
    fn check_last_row(&mut self, records: &[Record<'_>]) {
        let Some((delimiter, _)) = self.decoder.fields() else {
            return;
        };
        if let Some(last) = records.iter().rfind(|record| !record.bytes.trim_ascii().is_empty()) {
            self.ends_empty = last.bytes.iter().all(|byte| *byte == delimiter);
        }
        for record in records.iter().rev() {
            if self.decoder.observe(record.position, record.bytes) {
                break;
            }
        }
    }

    /// Maps the JSON Lines at the front of `rows` that [`json::flat_members`] can read.
    fn map_flat(
        &mut self,
        records: &[Record<'_>],
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let Some(keys) = &self.json_keys else {
            return Ok(());
        };
        let (records, mut cells, mut flat) = (&records[rows.clone()], Vec::new(), 0..0);
        for record in records {
            let first = cells.len();
            cells.extend(self.defaults.iter().map(Cell::borrowed));
            if json::flat_members(record.bytes, keys, &mut cells[first..]).is_none() {
                break;
            }
            flat.end += 1;
        }
        let objects = Objects { records, cells: &cells, width: keys.len() };
        let mapped = self.mapper.map_rows(&objects, &mut flat, out);
        rows.start += flat.start;
        mapped
    }

    /// Maps the CSV records at the front of `rows` that have the expected number of fields.
    fn map_regular(
        &mut self,
        records: &[Record<'_>],
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let keeps_commas = M::COPIES_ROWS && self.casts.iter().any(|it| it.decimal.is_some());
        let Some((delimiter, targets)) = self.decoder.fields().filter(|_| !keeps_commas) else {
            return Ok(());
        };
        let (records, width) = (&records[rows.clone()], targets.len());
        self.starts.clear();
        let is_regular = |record: &&Record<'_>| {
            let before = self.starts.len();
            !self.decoder.is_header(record.position)
                && !self.decoder.may_have_literals(record.bytes)
                && !self.decoder.is_skipped(record.bytes, delimiter)
                && delimiters::find(record.bytes, delimiter, &mut self.starts)
                && self.starts.len() == before + width + 1
                && (width > 1 || !record.bytes.trim_ascii().is_empty())
        };
        let mut regular = 0..records.iter().take_while(is_regular).count();
        if regular.is_empty() {
            return Ok(());
        }
        let fields = Fields {
            records,
            starts: &self.starts,
            width,
            delimiter,
            null: self.decoder.schema().null.as_deref(),
            sources: &self.sources,
            defaults: &self.defaults,
        };
        let mapped = cast::map_rows(&mut self.mapper, &self.casts, &fields, &mut regular, out);
        rows.start += regular.start;
        mapped
    }
}

impl<M: RowMapper> Mapper for TableMapper<M> {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        self.map_records(core::slice::from_ref(record), &mut (0..1), out)
    }

    fn map_records(
        &mut self,
        records: &[Record<'_>],
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        self.check_last_row(&records[rows.clone()]);
        loop {
            self.map_regular(records, rows, out)?;
            self.map_flat(records, rows, out)?;
            // Anything unusual, and every error, is left to the decoder.
            let Some(record) = rows.next().map(|at| &records[at]) else {
                return Ok(());
            };
            let row = self.decoder.decode(record.position, record.bytes);
            if let Some(row) = row.map_err(UserError::Failed)? {
                self.mapper.map_row(record.position, &row, out)?;
            }
        }
    }

    fn batch_columns(&self) -> Option<&[String]> {
        Some(&self.names)
    }

    fn needed_batches(&self) -> Option<BTreeSet<u64>> {
        self.mapper.needed_batches()
    }

    fn map_batch(
        &mut self,
        batch: &Batch,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let batch = Columns { batch, sources: &self.sources, defaults: &self.defaults };
        cast::map_rows(&mut self.mapper, &self.casts, &batch, rows, out)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        if self.ends_empty {
            out.count(
                "table",
                "splits that end in rows of bare delimiters, which count as data",
                1,
            );
        }
        self.decoder.finish(out)?;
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

/// CSV records with the expected number of fields.
struct Fields<'a> {
    records: &'a [Record<'a>],
    /// For each record, the offsets of its `width` fields, then its length plus one.
    starts: &'a [usize],
    width: usize,
    delimiter: u8,
    null: Option<&'a str>,
    sources: &'a [usize],
    defaults: &'a [Cell<'static>],
}

impl Rows for Fields<'_> {
    #[inline(always)]
    fn position(&self, row: usize) -> u64 {
        self.records[row].position
    }

    #[inline(always)]
    fn get(&self, row: usize, column: usize) -> Value<'_> {
        let field = self.sources[column];
        if field >= self.width {
            return Value::Cell(&self.defaults[column]);
        }
        let at = row * (self.width + 1) + field;
        let text = &self.records[row].bytes[self.starts[at]..self.starts[at + 1] - 1];
        Value::of_field(text, self.delimiter, self.null)
    }
}

/// JSON objects, each as `width` cells.
struct Objects<'a> {
    records: &'a [Record<'a>],
    cells: &'a [Cell<'a>],
    width: usize,
}

impl Rows for Objects<'_> {
    fn position(&self, row: usize) -> u64 {
        self.records[row].position
    }

    #[inline(always)]
    fn get(&self, row: usize, column: usize) -> Value<'_> {
        Value::Cell(&self.cells[row * self.width + column])
    }
}

/// A Parquet batch with the columns of the schema.
struct Columns<'a> {
    batch: &'a Batch,
    sources: &'a [usize],
    defaults: &'a [Cell<'static>],
}

impl Rows for Columns<'_> {
    const IS_COLUMNAR: bool = true;

    #[inline(always)]
    fn position(&self, row: usize) -> u64 {
        self.batch.position + row as u64
    }

    #[inline(always)]
    fn get(&self, row: usize, column: usize) -> Value<'_> {
        match self.vector(column) {
            Some(vector) => vector.get(row),
            None => Value::Cell(&self.defaults[column]),
        }
    }

    #[inline(always)]
    fn vector(&self, column: usize) -> Option<&Vector> {
        self.batch.columns[self.sources[column]].as_ref()
    }
}

/// One row of a batch.
pub(crate) struct RowOf<'a, R>(pub(crate) &'a R, pub(crate) usize);

impl<R: Rows> RowView for RowOf<'_, R> {
    #[inline(always)]
    fn get(&self, column: usize) -> Value<'_> {
        self.0.get(self.1, column)
    }
}

/// A row and its position as a batch of one.
pub(crate) struct SingleRow<'a, R>(pub(crate) u64, pub(crate) &'a R);

impl<R: RowView> Rows for SingleRow<'_, R> {
    fn position(&self, _: usize) -> u64 {
        self.0
    }

    fn get(&self, _: usize, column: usize) -> Value<'_> {
        self.1.get(column)
    }
}
