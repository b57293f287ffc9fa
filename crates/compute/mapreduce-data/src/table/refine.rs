//! Exact types for the columns that a table's schema leaves open: those that are null in the first
//! rows, and JSON's lists and objects.
//!
//! Built-in jobs pass values on as text and can do without. A batch is an Arrow table, so its
//! columns need their types before the first row is read.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::{SpecError, TaskError};
use crate::input::Reader;
use crate::progress::Cancel;
use crate::split::{Format, Split};
use crate::table::{Cell, Decoder, Field, Kind, Row, Schema, Type, json, sample};

/// How much of a table is searched for values of these columns.
const SEARCH_BYTES_MAX: usize = 32 << 20;
/// The most JSON keys that become columns although no sample has them.
pub(crate) const LATE_KEYS_MAX: usize = 4_096;
/// An object with more keys than this is a dictionary rather than a record, and stays text.
const MEMBERS_MAX: usize = 256;
/// A value that is nested more deeply than this stays text.
const DEPTH_MAX: usize = 32;

/// The kind of a value as it is written. In JSON, `"9"` is text.
pub(crate) fn kind(cell: &Cell<'_>, is_json: bool) -> Kind {
    if is_json { json::suggested_kind(cell) } else { sample::suggested_kind(cell) }
}

/// Whether planning reads all rows of a table, given [`crate::settings::SCAN_BYTES`].
pub(crate) fn is_read_whole(splits: &[Split], scan_bytes: u64) -> bool {
    let files = sample::files(splits).filter(|file| is_untyped(&file[0]));
    files.map(|file| file[0].file_len).sum::<u64>() <= scan_bytes
}

const fn is_untyped(split: &Split) -> bool {
    matches!(split.format, Format::Csv(_) | Format::JsonLines)
}

/// Passes each row of CSV and JSON Lines to `take`, with its split and size, until that returns
/// false.
pub(super) fn visit(
    schema: &Schema,
    splits: &[Split],
    cancel: &Cancel,
    mut take: impl FnMut(&Row<'_>, (&Split, usize)) -> Result<bool, SpecError>,
) -> Result<(), TaskError> {
    let shared = Arc::new(schema.clone());
    for split in splits.iter().filter(|split| is_untyped(split)) {
        let decoder = Decoder::open(Arc::clone(&shared), split)?;
        let mut reader = Reader::open(split)?;
        while let Some(block) = reader.next_block()? {
            cancel.check()?;
            for (position, record) in block.records() {
                // The map task reports a bad row, with its line.
                if let Ok(Some(row)) = decoder.decode(position, record)
                    && !take(&row, (split, record.len() + 1))?
                {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}

/// The columns of which the table's values tell more than its schema does, by index. `chosen` is
/// `None` for all columns.
///
/// With `is_whole`, all rows are read. A column of integers then becomes one of doubles if it has a
/// fraction, and a JSON key that no sample has is added to the schema.
pub(crate) fn columns(
    schema: &mut Schema,
    chosen: Option<&[usize]>,
    splits: &[Split],
    is_whole: bool,
    cancel: &Cancel,
) -> Result<BTreeMap<usize, Field>, TaskError> {
    let is_open = |at: &usize| {
        let is_untyped = matches!(schema.columns[*at].kind, Kind::Null | Kind::Nested);
        chosen.is_none_or(|chosen| chosen.contains(at))
            && ((schema.is_inferred(*at) && is_untyped) || (is_whole && schema.may_have_codes(*at)))
    };
    let known = schema.columns.len();
    let mut samples: Vec<Sample> = (0..known).filter(is_open).map(Sample::new).collect();
    let takes_keys = is_whole && chosen.is_none();
    let (mut late, mut budget) = (BTreeMap::<String, Sample>::new(), SEARCH_BYTES_MAX);
    let is_needed = |split: &Split| takes_keys && split.format == Format::JsonLines;
    if !samples.is_empty() || splits.iter().any(is_needed) {
        visit(schema, splits, cancel, |row, (split, bytes)| {
            for sample in &mut samples {
                let cell = &row.cells[sample.column];
                sample.add(cell, split.format == Format::JsonLines);
                if schema.is_code(sample.column, cell) && cell.kind() == Kind::Text {
                    sample.shape = Shape::Mixed;
                }
            }
            for (name, cell) in row.extra.iter().filter(|_| takes_keys) {
                let next = Sample::new(known + late.len());
                late.entry(name.to_string()).or_insert(next).add(cell, true);
            }
            if late.len() > LATE_KEYS_MAX {
                return Err(SpecError::Task(format!(
                    "more than {LATE_KEYS_MAX} JSON keys occur only after the first rows: name \
                     the columns to read"
                )));
            }
            // Blocks depend on the splits, and so on the number of workers. Rows do not.
            budget = budget.saturating_sub(bytes);
            Ok(is_whole || (budget > 0 && samples.iter().any(|it| it.values < sample::ROWS_MAX)))
        })?;
    }
    // Text among numbers is a bad row, and no reason for another type.
    samples.retain(|it| !schema.may_have_codes(it.column) || matches!(it.shape, Shape::Double));
    let mut late = Vec::from_iter(late);
    late.sort_by_key(|(_, sample)| sample.column);
    for (name, sample) in late {
        schema.push_key(name);
        samples.push(sample);
    }
    let field = |sample: Sample| {
        let data_type = match sample.shape {
            // Only a type that the user has declared may round a value.
            Shape::Double => Type::Number,
            other => other.into_type().unwrap_or(Type::Text),
        };
        let kind = data_type.kind()?;
        Some((sample.column, Field { kind, data_type, ..schema.field(sample.column) }))
    };
    Ok(samples.into_iter().filter_map(field).collect())
}

/// The values of one column so far.
struct Sample {
    column: usize,
    values: usize,
    shape: Shape,
}

impl Sample {
    const fn new(column: usize) -> Self {
        Self { column, values: 0, shape: Shape::Unknown }
    }

    fn add(&mut self, cell: &Cell<'_>, is_json: bool) {
        if kind(cell, is_json) != Kind::Null {
            self.values += 1;
            self.shape.add(cell, is_json, 0);
        }
    }
}

/// The narrowest type that holds some values.
#[derive(Debug)]
enum Shape {
    Unknown,
    Boolean,
    Integer,
    Double,
    Text,
    /// Values that have no type in common. Their column is text.
    Mixed,
    List(Box<Self>),
    Struct(Vec<(String, Self)>),
}

impl Shape {
    fn add(&mut self, cell: &Cell<'_>, is_json: bool, depth: usize) {
        let text = cell.text();
        let is_whole = text.trim_ascii().iter().all(|it| it.is_ascii_digit() || *it == b'-');
        let fits = || str::from_utf8(text).is_ok_and(|it| it.trim().parse::<i64>().is_ok());
        *self = match (core::mem::replace(self, Self::Mixed), kind(cell, is_json)) {
            (known, Kind::Null) => known,
            (Self::Unknown | Self::Text, Kind::Text) => Self::Text,
            (Self::Unknown | Self::Boolean, Kind::Boolean) => Self::Boolean,
            // A double would lose digits of a longer integer.
            (_, Kind::Number) if is_whole && !fits() => Self::Mixed,
            (Self::Unknown | Self::Integer, Kind::Number) if is_whole => Self::Integer,
            (Self::Unknown | Self::Integer | Self::Double, Kind::Number) => Self::Double,
            (known, Kind::Nested) if depth < DEPTH_MAX => {
                known.with_nested(text, depth + 1).unwrap_or(Self::Mixed)
            }
            _ => Self::Mixed,
        };
    }

    /// The shape that also holds this JSON list or object, if there is one.
    fn with_nested(self, text: &[u8], depth: usize) -> Option<Self> {
        if let Some(elements) = json::elements(text) {
            let mut shape = match self {
                Self::Unknown => Box::new(Self::Unknown),
                Self::List(shape) => shape,
                _ => return None,
            };
            for element in &elements {
                shape.add(element, true, depth);
            }
            return Some(Self::List(shape));
        }
        let mut members = match self {
            Self::Unknown => Vec::new(),
            Self::Struct(members) => members,
            _ => return None,
        };
        for (name, cell) in json::members(text)? {
            let known = members.iter().position(|(own, _)| *own == name);
            let at = known.unwrap_or(members.len());
            if at == MEMBERS_MAX {
                return None;
            }
            members.extend(known.is_none().then(|| (name.into_owned(), Self::Unknown)));
            members[at].1.add(&cell, true, depth);
        }
        Some(Self::Struct(members))
    }

    /// `None` if any part is mixed.
    fn into_type(self) -> Option<Type> {
        Some(match self {
            Self::Unknown => Type::Inferred,
            Self::Boolean => Type::Boolean,
            Self::Integer => Type::INT64,
            Self::Double => Type::Double,
            Self::Text => Type::Text,
            Self::Mixed => return None,
            // Parquet has no struct without members.
            Self::Struct(members) if members.is_empty() => return None,
            Self::List(element) => Type::List { element: Box::new(element.into_type()?) },
            Self::Struct(members) => {
                let field = |(name, shape): (String, Self)| Some((name, shape.into_type()?));
                Type::Struct { fields: members.into_iter().map(field).collect::<Option<_>>()? }
            }
        })
    }
}
