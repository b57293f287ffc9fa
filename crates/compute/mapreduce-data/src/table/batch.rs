//! Consecutive rows of a Parquet file, stored by column.
//!
//! Every column is dictionary-encoded here, however its pages were. So a value of the file's
//! dictionary is converted, hashed or rendered once per row group instead of once per row.
#![cfg_attr(
    not(feature = "parquet"),
    expect(dead_code, reason = "only Parquet is read in batches")
)]

use core::fmt::Debug;
use core::ops::Range;

use crate::table::Value;
use crate::table::time::Unit;

/// Some rows, with the columns that a mapper asked for.
#[derive(Debug, Default)]
pub struct Batch {
    /// The position of the first row; the others follow by one.
    pub(crate) position: u64,
    pub(crate) rows: usize,
    /// In the order in which the mapper named them; `None` if the file has no such column.
    pub(crate) columns: Vec<Option<Vector>>,
}

/// The values of one column in a batch.
#[derive(Debug)]
pub(crate) struct Vector {
    /// The row group's dictionary, then the values that this batch has outside it.
    pub(crate) entries: Entries,
    pub(crate) dictionary: Dictionary,
    /// For each row, the index of its entry, or [`Vector::NULL`].
    pub(crate) indexes: Vec<u32>,
}

/// Identifies the leading entries that all batches of a row group share.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Dictionary {
    pub(crate) row_group: usize,
    pub(crate) len: usize,
}

/// Values of one type. Only those of an array may be null.
#[derive(Debug)]
pub(crate) enum Entries {
    Integers(Vec<i64>),
    Singles(Vec<f32>),
    Floats(Vec<f64>),
    /// Unscaled values, and their scale.
    Decimals(Vec<i64>, u32),
    Texts(Texts),
    Moments(Vec<i64>, Unit),
    /// One for each row.
    Array(Box<dyn Array>),
}

/// A column as the Parquet library has decoded it.
pub(crate) trait Array: Debug {
    fn len(&self) -> usize;

    fn get(&self, row: usize) -> Value<'_>;

    /// Appends a [`Value::Array`] as JSON.
    fn write_json(&self, row: usize, out: &mut Vec<u8>);

    /// Appends it in its [packed](super::packed) form. Returns false if it has only its text.
    fn pack(&self, row: usize, out: &mut Vec<u8>) -> bool;
}

/// Strings in one buffer.
#[derive(Debug, Default)]
pub(crate) struct Texts {
    pub(crate) bytes: Vec<u8>,
    /// The start and end of each string, in ascending order.
    pub(crate) ranges: Vec<(usize, usize)>,
}

impl Vector {
    /// Beyond every entry. Adding one with wrapping makes it 0.
    pub(crate) const NULL: u32 = u32::MAX;

    /// The value in a row.
    #[inline(always)]
    pub(crate) fn get(&self, row: usize) -> Value<'_> {
        let at = self.indexes[row] as usize;
        let value = match &self.entries {
            Entries::Integers(values) => values.get(at).copied().map(Value::Integer),
            Entries::Floats(values) => values.get(at).copied().map(Value::Float),
            Entries::Texts(Texts { bytes, ranges }) => {
                ranges.get(at).map(|(start, end)| Value::Text(&bytes[*start..*end]))
            }
            Entries::Decimals(values, scale) => {
                values.get(at).map(|it| Value::Decimal(*it, *scale))
            }
            Entries::Singles(values) => values.get(at).copied().map(Value::Single),
            Entries::Moments(values, unit) => values.get(at).map(|it| Value::Moment(*it, *unit)),
            Entries::Array(array) => Some(array.get(at)),
        };
        value.unwrap_or(Value::Null)
    }

    /// The entries of some rows, if every row has its own: none is null or in the dictionary.
    pub(crate) fn plain_entries(&self, rows: &Range<usize>) -> Option<Range<usize>> {
        let first = self.dictionary.len;
        let is_plain = self.entries.len() == first + self.indexes.len();
        is_plain.then(|| first + rows.start..first + rows.end)
    }

    /// For a cache of results by entry that was last filled from `cached`, how many are still valid.
    pub(crate) fn reuse(&self, cached: &mut Dictionary) -> usize {
        let is_same = core::mem::replace(cached, self.dictionary) == self.dictionary;
        if is_same { self.dictionary.len } else { 0 }
    }
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Integers(values) | Self::Decimals(values, _) | Self::Moments(values, _) => {
                values.len()
            }
            Self::Floats(values) => values.len(),
            Self::Texts(texts) => texts.ranges.len(),
            Self::Singles(values) => values.len(),
            Self::Array(array) => array.len(),
        }
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        match self {
            Self::Integers(values) | Self::Decimals(values, _) | Self::Moments(values, _) => {
                values.truncate(len);
            }
            Self::Floats(values) => values.truncate(len),
            Self::Texts(texts) => texts.truncate(len),
            Self::Singles(values) => values.truncate(len),
            Self::Array(_) => unreachable!("each batch has its own arrays"),
        }
    }

    /// Appends a result for each entry that `results` lacks, in one loop per type.
    #[inline(always)]
    pub(crate) fn map_into<T>(&self, results: &mut Vec<T>, mut map: impl FnMut(Value<'_>) -> T) {
        let first = results.len();
        match self {
            Self::Integers(values) => {
                results.extend(values[first..].iter().map(|it| map(Value::Integer(*it))));
            }
            Self::Floats(values) => {
                results.extend(values[first..].iter().map(|it| map(Value::Float(*it))));
            }
            Self::Decimals(values, scale) => {
                results.extend(values[first..].iter().map(|it| map(Value::Decimal(*it, *scale))));
            }
            Self::Texts(Texts { bytes, ranges }) => {
                let text = |(start, end): &(usize, usize)| map(Value::Text(&bytes[*start..*end]));
                results.extend(ranges[first..].iter().map(text));
            }
            Self::Singles(values) => {
                results.extend(values[first..].iter().map(|it| map(Value::Single(*it))));
            }
            Self::Moments(values, unit) => {
                results.extend(values[first..].iter().map(|it| map(Value::Moment(*it, *unit))));
            }
            Self::Array(array) => results.extend((first..array.len()).map(|at| map(array.get(at)))),
        }
    }
}

impl Texts {
    pub(crate) fn truncate(&mut self, len: usize) {
        self.ranges.truncate(len);
        self.bytes.truncate(self.ranges.last().map_or(0, |last| last.1));
    }

    /// Adds the string that `write` appends to the buffer.
    #[inline(always)]
    pub(crate) fn push(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        write(&mut self.bytes);
        self.ranges.push((start, self.bytes.len()));
    }
}
