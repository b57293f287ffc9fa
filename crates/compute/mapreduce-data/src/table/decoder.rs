//! Records of one split as rows of a table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::de::IgnoredAny;

use crate::error::{InputError, UserError};
use crate::fields;
use crate::function::Emit;
use crate::input;
use crate::sniff::{self, Decimal};
use crate::split::{Format, Split};
use crate::table::cast::Cast;
use crate::table::cell::check_utf8;
use crate::table::{Cell, Dialect, Kind, Row, Schema, json, manifest, sample};

/// Turns the records of one split into rows.
#[derive(Debug)]
pub struct Decoder {
    schema: Arc<Schema>,
    layout: Layout,
    /// The file's partition values, by column.
    partitions: Vec<(usize, String)>,
    pub(super) casts: Vec<Cast>,
    /// The rows above the header, if this split has them.
    titles: usize,
    /// In CSV, the fields of [literal](super::Field::is_literal) columns, and for each whether it
    /// was written as one.
    literals: Vec<(usize, bool)>,
    /// Twice the position of the last row so far, plus one if it is labelled like a total. `None`
    /// unless the split ends a file that may not end with such a row.
    last_row: Option<AtomicU64>,
}

#[derive(Debug)]
enum Layout {
    Csv {
        delimiter: u8,
        /// The table's column for each field.
        targets: Vec<usize>,
        /// The position of the header. Records up to it are not rows.
        header: Option<u64>,
    },
    Json {
        index: BTreeMap<String, usize>,
        /// Parquet decimals and NaN arrive as JSON strings.
        is_parquet: bool,
    },
    /// Each line is the value of the only column.
    Lines,
}

impl Decoder {
    /// For a split that [`Scan::finish`](super::Scan::finish) returned with this schema. Reads the
    /// file's header, if it has one.
    ///
    /// # Errors
    ///
    /// When the header can't be read, or has changed since the scan.
    pub fn open(schema: Arc<Schema>, split: &Split) -> Result<Self, InputError> {
        let index: BTreeMap<String, usize> = schema.names().map(str::to_owned).zip(0..).collect();
        let partitions = input::partitions(&split.location).into_iter();
        let partitions = partitions.filter_map(|(name, value)| Some((*index.get(&name)?, value?)));
        let partitions = partitions.collect();
        let unsupported =
            |reason| InputError::Unsupported { location: split.location.clone(), reason };
        let titles = schema.titles.get(&split.location).copied().unwrap_or(0);
        let (mut delimiter, mut literals) = (None, Vec::new());
        let layout = match split.format {
            Format::Csv(csv) => {
                delimiter = Some(csv.delimiter);
                let first = csv.header.then(|| sample::records(split, &split.format, titles + 1));
                let first = first.transpose()?.and_then(|mut records| records.pop());
                let find = |name: String| {
                    let changed = || {
                        unsupported(format!("its column `{name}` is new since the job was planned"))
                    };
                    index.get(&name).copied().ok_or_else(changed)
                };
                let targets: Vec<usize> = match &first {
                    Some((_, header)) => {
                        let names = sample::names(header, csv.delimiter).into_iter();
                        names.map(find).collect::<Result<_, _>>()?
                    }
                    None => (0..schema.positional).collect(),
                };
                let recorded = schema.recorded_literals.get(manifest::output_of(&split.location));
                for (field, at) in targets.iter().enumerate() {
                    let is_recorded = recorded.is_some_and(|columns| columns.contains(at));
                    literals.extend(schema.literals.contains(at).then_some((field, is_recorded)));
                }
                Layout::Csv {
                    delimiter: csv.delimiter,
                    targets,
                    header: first.map(|(position, _)| position),
                }
            }
            Format::JsonLines | Format::Parquet | Format::Files => {
                Layout::Json { index, is_parquet: split.format == Format::Parquet }
            }
            Format::Text if *schema == Schema::of_lines() => Layout::Lines,
            Format::Text => return Err(unsupported("it was not planned as a table".to_owned())),
        };
        let (casts, titles) = (schema.casts_for(delimiter), titles * usize::from(split.start == 0));
        // A job writes no totals, but any of its files may end with the key `sum`.
        let is_output = sample::is_output(&split.location);
        let is_checked =
            schema.refuses_totals && split.start + split.len >= split.file_len && !is_output;
        let last_row = is_checked.then(AtomicU64::default);
        Ok(Self { schema, layout, partitions, casts, titles, literals, last_row })
    }

    /// Refuses a file whose rows, which have all been decoded, end with a total.
    ///
    /// # Errors
    ///
    /// A message that names the option to set.
    pub fn check_end(&self) -> Result<(), String> {
        match &self.last_row {
            Some(last) if last.load(Ordering::Relaxed) % 2 == 1 => {
                Err(sniff::ENDS_WITH_TOTAL.to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Notes a record for [`Self::check_end`]. Returns whether no earlier one can matter.
    pub(super) fn observe(&self, position: u64, record: &[u8]) -> bool {
        let (Some(last), Some((delimiter, _))) = (&self.last_row, self.fields()) else {
            return true;
        };
        let Some(is_total) = fields::starts_with_total(record, delimiter) else {
            return false;
        };
        let is_total = is_total && !self.is_header(position);
        last.fetch_max(2 * position + u64::from(is_total), Ordering::Relaxed);
        true
    }

    /// Whether a CSV record is a row of totals that the user wants left out.
    #[inline]
    pub(super) fn is_skipped(&self, record: &[u8], delimiter: u8) -> bool {
        self.schema.skips_totals && fields::starts_with_total(record, delimiter) == Some(true)
    }

    /// Ends a split: checks its last row, and tells the user what was detected about the file.
    pub(crate) fn finish(&self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.check_end().map_err(UserError::Input)?;
        if self.casts.iter().any(|cast| cast.decimal == Some(Decimal::Comma)) {
            out.count("table", "splits that were read with decimal commas (see --decimal)", 1);
        }
        if let Ok(titles @ 1..) = i64::try_from(self.titles) {
            out.count("table", "rows above a header that were skipped as titles", titles);
        }
        Ok(())
    }

    pub(super) fn schema(&self) -> &Schema {
        &self.schema
    }

    /// In CSV, the delimiter and the table's column for each field.
    #[inline]
    pub(crate) fn fields(&self) -> Option<(u8, &[usize])> {
        match &self.layout {
            Layout::Csv { delimiter, targets, .. } => Some((*delimiter, targets)),
            Layout::Json { .. } | Layout::Lines => None,
        }
    }

    /// In JSON Lines whose values need no cast, what precedes the value of each column.
    pub(super) fn json_keys(&self) -> Option<Vec<Vec<u8>>> {
        let is_plain =
            matches!(self.layout, Layout::Json { is_parquet: false, .. }) && self.casts.is_empty();
        is_plain.then(|| {
            self.schema.names().map(|it| Dialect::Json.separator(it).split_off(1)).collect()
        })
    }

    /// Whether the record at this position is the header, or precedes it.
    #[inline]
    pub(crate) fn is_header(&self, position: u64) -> bool {
        matches!(self.layout, Layout::Csv { header: Some(header), .. } if position <= header)
    }

    /// Whether a record is a row, and not a header, a blank line or a total that is left out.
    #[inline]
    pub(crate) fn is_row(&self, position: u64, record: &[u8]) -> bool {
        self.fields().is_none_or(|(delimiter, _)| {
            let is_blank = !record.contains(&delimiter) && record.trim_ascii().is_empty();
            !(is_blank || self.is_header(position) || self.is_skipped(record, delimiter))
        })
    }

    /// Whether a CSV record may have a literal value that looks like a null.
    #[inline]
    pub(super) fn may_have_literals(&self, record: &[u8]) -> bool {
        let has = |text: &str| memchr::memmem::find(record, text.as_bytes()).is_some();
        !self.literals.is_empty() && (has("\"\"") || self.schema.null.as_deref().is_some_and(has))
    }

    /// The fields of a CSV record, as text or null.
    fn cells<'a>(&self, record: &'a [u8], delimiter: u8, targets: &[usize]) -> Vec<Cell<'a>> {
        let mut cells = sample::cells(record, delimiter, self.schema.null.as_deref());
        if !self.may_have_literals(record) {
            return cells;
        }
        let unmarked = sample::cells(record, delimiter, None);
        for &(field, is_recorded) in self.literals.iter().filter(|it| it.0 < unmarked.len()) {
            let cell = &unmarked[field];
            if cell.kind() == Kind::Null {
                // A null loses its quotes, which would make it empty text for the next job.
                let is_text = is_recorded && cell.is_quoted() && targets.len() > 1;
                cells[field] = if is_text { Cell::new(Kind::Text, Vec::new()) } else { Cell::NULL };
            } else if is_recorded && self.schema.columns()[targets[field]].kind != Kind::Number {
                cells[field] = cell.clone();
            }
        }
        cells
    }

    /// The row of a file that has none of the columns: nulls and partition values.
    pub(crate) fn defaults(&self) -> Vec<Cell<'static>> {
        let columns = self.schema.columns();
        let mut cells = vec![Cell::NULL; columns.len()];
        for (at, value) in &self.partitions {
            cells[*at] = Cell::new(Kind::Text, value.clone().into_bytes()).typed(columns[*at].kind);
        }
        cells
    }

    /// The row in a record at this position of the file; `None` for a blank line or the header.
    ///
    /// # Errors
    ///
    /// A message that says why the record is not a row of the table.
    pub fn decode<'a>(
        &'a self,
        position: u64,
        record: &'a [u8],
    ) -> Result<Option<Row<'a>>, String> {
        let columns = self.schema.columns();
        let mut row = Row { cells: vec![Cell::NULL; columns.len()], extra: Vec::new() };
        for (at, value) in &self.partitions {
            row.cells[*at] = Cell::new(Kind::Text, value.as_bytes()).typed(columns[*at].kind);
        }
        match &self.layout {
            Layout::Csv { delimiter, targets, .. } => {
                if !self.is_row(position, record) {
                    return Ok(None);
                }
                self.observe(position, record);
                sniff::check_lines(record, *delimiter, targets.len()).map_err(|what| {
                    format!("{what}, or pass --format text, which makes every line a row")
                })?;
                let cells = self.cells(record, *delimiter, targets);
                // Spreadsheets write empty trailing fields and empty rows of any width.
                let last = cells.iter().rposition(|cell| cell.kind() != Kind::Null);
                if last.is_some_and(|last| last >= targets.len() || cells.len() < targets.len()) {
                    let hint = match memchr::memmem::find(record, b"\\\"") {
                        Some(_) => "; write a quote inside a field as \"\", not as \\\"",
                        None if record.starts_with(b"```") => "; remove the Markdown code fence",
                        None => "",
                    };
                    return Err(format!(
                        "expected {} fields delimited by {:?}, found {}{hint}",
                        targets.len(),
                        char::from(*delimiter),
                        cells.len()
                    ));
                }
                for (at, cell) in targets.iter().zip(cells) {
                    let is_code = self.schema.is_code(*at, &cell);
                    row.cells[*at] = if is_code { cell } else { cell.typed(columns[*at].kind) };
                }
            }
            Layout::Lines => row.cells[0] = Cell::new(Kind::Text, record),
            Layout::Json { index, is_parquet } => {
                let Some(members) = json::members(record) else {
                    check_utf8(record)?;
                    // Only half of a surrogate pair passes this parser and fails as a string.
                    let is_object = record.trim_ascii().starts_with(b"{")
                        && serde_json::from_slice::<IgnoredAny>(record).is_ok();
                    return Err(match is_object {
                        true => "a string has half of a surrogate pair, such as \\ud83d".to_owned(),
                        false => "the line is not a JSON object".to_owned(),
                    });
                };
                for (name, cell) in members {
                    match index.get(&*name) {
                        // The reader writes `month=10` as a number, even beside `month=01`.
                        Some(at)
                            if *is_parquet
                                && row.cells[*at].text() == cell.text()
                                && cell.kind() == Kind::Number => {}
                        Some(at) if *is_parquet => row.cells[*at] = cell.typed(columns[*at].kind),
                        Some(at) => row.cells[*at] = cell,
                        None => row.extra.push((name, cell)),
                    }
                }
            }
        }
        for cast in &self.casts {
            let cell = core::mem::replace(&mut row.cells[cast.column], Cell::NULL);
            row.cells[cast.column] = cast.cell(cell)?;
        }
        Ok(Some(row))
    }
}

impl<'a> Row<'a> {
    /// The fields of a delimited record as text, however many there are.
    pub(crate) fn of_fields(record: &'a [u8], delimiter: u8) -> Self {
        Self { cells: sample::cells(record, delimiter, None), extra: Vec::new() }
    }
}
