//! Points in files and objects: inspecting them, splitting them, and reading a part.
//!
//! `mapreduce-data` finds, opens and decompresses files and objects. Many processes read one file,
//! each its own range. A line belongs to the range that has its first byte, so any split reads
//! every line once. Rows are preprocessed as they are read ([`transform`]), with numbers that
//! depend only on the files, never on the split.

use std::borrow::Cow;

use kmeans_kernels::{MAGNITUDE_MAX, Points, narrow};
use mapreduce_data::{Compression, Found};

pub(crate) mod cells;
pub(crate) mod columns;
mod dataset;
mod layout;
pub(crate) mod npy;
pub(crate) mod numbers;
mod parquet;
mod spool;
pub(crate) mod table;
pub(crate) mod text;
pub(crate) mod transform;
mod version;

pub use cells::Decimal;
pub use columns::{Header, Reading};
pub use dataset::{Dataset, read_named, read_small};
use text::{Lines, TextFormat};
use transform::Transform;
pub use transform::{Distance, Missing, Preprocessing, Scaling};

/// Appended to an error about a missing value.
const MISSING_HINT: &str = "; to accept missing values, use --missing skip or --missing mean";

/// Receives the id fields of a row, and returns false to stop.
pub(crate) type VisitIds<'a> = dyn FnMut(&[Cow<'_, [u8]>]) -> bool + 'a;

/// An invalid input.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// A file or object could not be found or read.
    #[error(transparent)]
    Data(#[from] mapreduce_data::InputError),
    /// A line is not a point.
    #[error("{path}, line {line}: {what}")]
    Line {
        /// The file.
        path: String,
        /// Counted from 1.
        line: u64,
        /// What is wrong, and what was expected.
        what: String,
    },
    /// A row of a binary file is not a point.
    #[error("{path}, row {row}: {what}")]
    Row {
        /// The file.
        path: String,
        /// Counted from 0, as in Python.
        row: u64,
        /// The error message.
        what: String,
    },
    /// A file as a whole can't be used.
    #[error("{path}: {what}")]
    File {
        /// The file.
        path: String,
        /// The error message.
        what: String,
    },
    /// There is nothing to read.
    #[error("there are no points in {inputs}")]
    Empty {
        /// The inputs, as given.
        inputs: String,
    },
}

impl InputError {
    pub(crate) fn io(location: &str) -> impl FnOnce(std::io::Error) -> Self {
        let location = location.to_owned();
        |source| Self::Data(mapreduce_data::InputError::Io { location, source })
    }

    pub(crate) fn file(location: &str, what: impl Into<String>) -> Self {
        Self::File { path: location.to_owned(), what: what.into() }
    }

    pub(crate) fn changed(location: &str) -> Self {
        let what =
            "it changed during the job, which may have mixed two versions: run the job again";
        Self::file(location, what)
    }
}

/// A file's format.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Format {
    /// Numbers in lines.
    Text(TextFormat),
    /// Numpy's format.
    Npy(npy::Matrix),
    /// A split of a table that the shared table reader decodes.
    Table(Box<table::Range>),
    /// One row group.
    Parquet {
        group: u64,
        /// The number of rows in the preceding row groups.
        before: u64,
        /// The number of columns.
        width: usize,
        /// The indexes of the coordinate columns.
        columns: Vec<usize>,
        /// For each of `columns`, the length of its lists, or 0 for plain numbers. Empty if there
        /// are no lists.
        lengths: Vec<usize>,
    },
}

/// The result of inspecting a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Facts {
    pub(crate) dimension: usize,
    /// The names of the coordinates; empty if they have none.
    pub(crate) names: Vec<String>,
    /// The names of all columns, coordinates or not; empty if they have none.
    pub(crate) header: Vec<String>,
    /// The number of all columns.
    pub(crate) width: usize,
    /// Decisions to report to the user, each as a phrase that follows the file's name.
    pub(crate) notes: Vec<String>,
}

/// A range of a file or object.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Segment {
    pub(crate) location: String,
    /// The bytes of the whole file.
    pub(crate) size: u64,
    pub(crate) format: Format,
    pub(crate) start: u64,
    pub(crate) length: u64,
}

impl Segment {
    /// Also reads a column that was dropped, after the coordinates.
    fn append_column(&mut self, at: usize) {
        match &mut self.format {
            Format::Text(text) => {
                let cells = text.cells.as_mut();
                cells.expect("a file with a dropped column is read by cells").take.push(at);
            }
            Format::Npy(matrix) => matrix.take.push(at),
            Format::Table(range) => range.columns.push((at, 0)),
            Format::Parquet { columns, lengths, .. } => {
                columns.push(at);
                if !lengths.is_empty() {
                    lengths.push(0);
                }
            }
        }
    }

    /// The alignment at which a range can be split.
    fn unit(&self) -> u64 {
        match &self.format {
            Format::Text(text) if text.lines == Lines::Apart => 1,
            Format::Npy(matrix) => matrix.row_bytes(),
            // These formats are not splittable.
            Format::Text(_) | Format::Table(_) | Format::Parquet { .. } => self.length.max(1),
        }
    }
}

/// Divides segments into shares of nearly the same number of bytes.
pub(crate) fn share(segments: &[Segment], shares: usize) -> Vec<Vec<Segment>> {
    let bytes: u64 = segments.iter().map(|segment| segment.length).sum();
    let bound = |at: usize| u64_of(u128::from(bytes) * at as u128 / shares as u128);
    (0..shares).map(|at| range(segments, bound(at), bound(at + 1))).collect()
}

/// The byte range `from..to` of the concatenated segments.
fn range(all: &[Segment], from: u64, to: u64) -> Vec<Segment> {
    let mut segments = Vec::new();
    let mut before = 0;
    for whole in all {
        let unit = whole.unit();
        // Split at row boundaries: round an offset down to the start of its row.
        let local = |at: u64| at.saturating_sub(before).min(whole.length) / unit * unit;
        let (start, end) = (local(from), local(to));
        if start < end {
            segments.push(Segment {
                start: whole.start + start,
                length: end - start,
                ..whole.clone()
            });
        }
        before += whole.length;
    }
    segments
}

#[expect(clippy::cast_possible_truncation, reason = "a share of a u64")]
const fn u64_of(value: u128) -> u64 {
    value as u64
}

/// The rows of some segments, preprocessed.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) points: Points,
    /// For each skipped row, the number of points before it.
    pub(crate) skipped: Vec<usize>,
    /// The mass of each point; empty without sample weights.
    pub(crate) masses: Vec<u64>,
}

/// Reads and preprocesses the rows of some segments.
pub(crate) fn read(segments: &[Segment], transform: &Transform) -> Result<Rows, InputError> {
    let dimension = transform.dimension();
    let estimate = segments.iter().map(|segment| match &segment.format {
        // Assume ten bytes per number and its comma, or four if compressed.
        Format::Text(text) if text.compression == Compression::None => {
            segment.length / (10 * dimension as u64)
        }
        Format::Text(_) | Format::Parquet { .. } => segment.length / (4 * dimension as u64),
        Format::Npy(matrix) => segment.length / matrix.row_bytes(),
        Format::Table(_) => 0,
    });
    let estimate = usize::try_from(estimate.sum::<u64>()).unwrap_or(0);
    let mut points = Points::new(dimension, estimate);
    let (mut skipped, mut masses) = (Vec::new(), Vec::new());
    let (mut buffer, mut encoded) = (vec![0.0; dimension], vec![0.0; dimension]);
    let (shift, factors) = (&transform.shift[..dimension], &transform.factors[..dimension]);
    for segment in segments {
        let segment = &match &segment.format {
            Format::Npy(matrix) if transform.is_only_shifted() => {
                npy::read_shifted(segment, matrix, shift, &mut points)?
            }
            _ => segment.clone(),
        };
        if segment.length == 0 {
            continue;
        }
        read_segment(segment, transform.width(), transform.missing, |values| {
            let Some(row) = transform.prepare(values, &mut buffer) else {
                skipped.push(points.rows());
                return true;
            };
            let (row, encoded) = (&row[..dimension], &mut encoded[..dimension]);
            for j in 0..dimension {
                encoded[j] = narrow(transform::encode(row[j], shift[j], factors[j]));
            }
            points.push(encoded);
            masses.extend(transform.weighting.map(|weighting| weighting.mass(values[dimension])));
            true
        })?;
    }
    Ok(Rows { points, skipped, masses })
}

/// Calls `visit` with every row until it returns false. Missing values that are allowed are NaN.
fn read_segment(
    segment: &Segment,
    dimension: usize,
    missing: Missing,
    mut visit: impl FnMut(&[f64]) -> bool,
) -> Result<(), InputError> {
    let allow_missing = missing != Missing::Refuse;
    match &segment.format {
        Format::Text(text) => {
            text::read(segment, text, (dimension, allow_missing), |row, _| visit(row))
        }
        Format::Npy(matrix) => npy::read(segment, matrix, allow_missing, visit),
        Format::Table(range) => range.read(allow_missing, visit),
        Format::Parquet { group, before, columns, lengths, .. } => {
            parquet::read(segment, (*group, *before), (columns, lengths), allow_missing, visit)
        }
    }
}

/// The reason why a row of a binary file is invalid, if it is.
fn row_objection(row: &[f64], allow_missing: bool) -> Option<String> {
    let mut present = row.iter().filter(|value| !value.is_nan());
    present.find_map(|&value| objection(value)).or_else(|| {
        let is_refused = !allow_missing && row.iter().any(|value| value.is_nan());
        is_refused.then(|| format!("has a missing value (NaN or null){MISSING_HINT}"))
    })
}

/// The reason why a number is invalid, if it is.
pub(crate) fn objection(value: f64) -> Option<String> {
    if !value.is_finite() {
        return Some(format!("`{value}` is not a finite number"));
    }
    (value.abs() > MAGNITUDE_MAX).then(|| {
        format!("{value:e} is too large: the limit is {MAGNITUDE_MAX:e}, rescale the data")
    })
}

/// Inspects a file and returns its data segments, without the header; `None` if it has no points.
fn inspect(found: &Found, reading: &Reading) -> Result<Option<(Vec<Segment>, Facts)>, InputError> {
    let location = &found.location;
    let (format, compression) = found.guess();
    if format == mapreduce_data::Format::Parquet {
        return parquet::inspect(found, reading);
    }
    if location.ends_with(".npy") {
        let found = npy::inspect(found, reading)?;
        return Ok(found.map(|(segment, facts)| (vec![segment], facts)));
    }
    if location.rsplit('/').next().is_some_and(|name| name.contains(".npy.")) {
        return Err(InputError::file(location, "is compressed: decompress .npy files first"));
    }
    let found = text::inspect(found, compression, reading)?;
    Ok(found.map(|(segment, facts)| (vec![segment], facts)))
}
