//! Tables: named, typed columns from CSV, JSON Lines and Parquet.
//!
//! A table is read in two steps. When a job is planned, [`Scan`] samples the start of every file,
//! records each file's layout (format, delimiter, header) in its splits and unifies the files'
//! columns by name into a [`Schema`]. In a map task, a [`Decoder`] turns the records of one split
//! into [`Row`]s in the schema's column order. [`Dialect`] writes rows as CSV or JSON Lines.
//!
//! Values of Parquet files keep their binary form until they are written. Others keep their text. A column's [`Kind`] decides how they compare and how they are written as
//! JSON, so `007` and a 30-digit identifier come out as they went in. A column also has the exact
//! type that its files or the user declare, which a job passes on to its output.

mod batch;
mod cast;
mod cell;
mod decoder;
mod delimiters;
mod digits;
mod field;
pub(crate) mod formatted;
mod fractions;
pub(crate) mod json;
mod keys;
mod layout;
mod manifest;
mod mapper;
pub(crate) mod number;
pub(crate) mod packed;
pub(crate) mod refine;
mod sample;
mod scan;
pub(crate) mod temporal;
pub(crate) mod time;
mod types;
mod value;
mod writer;

use core::str::FromStr;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::error::SpecError;

pub use batch::Batch;
#[cfg(feature = "parquet")]
pub(crate) use batch::Texts;
pub(crate) use batch::{Array, Dictionary, Entries, Vector};
pub(crate) use cell::LONE_EMPTY_TEXTS;
pub(crate) use cell::check_utf8;
pub use cell::{Cell, Dialect, Row};
pub use decoder::Decoder;
#[cfg(feature = "parquet")]
pub(crate) use digits::plain_digits;
pub use field::Field;
pub(crate) use fractions::Fractions;
#[cfg(feature = "parquet")]
pub(crate) use json::suggested_kind;
pub(crate) use keys::{KeyCheck, SMALL_BYTES_MAX};
pub use layout::Layout;
pub(crate) use manifest::{are_recorded, keep_rows_whole};
pub(crate) use mapper::{RowMapper, RowOf, RowView, Rows, SingleRow, TableMapper};
pub use sample::may_have_header;
pub(crate) use sample::{first_part, first_record, keep_headers_whole, skip_headers};
pub use scan::{Scan, ScanOptions};
#[cfg(feature = "parquet")]
pub(crate) use temporal::Temporal;
pub(crate) use temporal::Temporals;
#[cfg(feature = "parquet")]
pub(crate) use types::DECIMAL_DIGITS_MAX;
pub(crate) use types::{Type, parse_declarations};
pub(crate) use value::{Value, has_bare_numbers};
pub(crate) use writer::{OutputColumn, RowWriter};

/// The type of a column or of a value.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A missing value, or a column of which only missing values were sampled.
    #[default]
    Null,
    /// `true` or `false`.
    Boolean,
    /// A decimal number of any precision, NaN or an infinity.
    Number,
    /// A string. Dates and times are strings.
    Text,
    /// A JSON array or object.
    Nested,
}

impl Kind {
    /// The type of a column that has values of both types.
    #[must_use]
    pub(crate) fn unify(self, other: Self) -> Self {
        match (self, other) {
            (Self::Null, kind) | (kind, Self::Null) => kind,
            _ if self == other => self,
            _ => Self::Text,
        }
    }
}

/// A column of a table.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Column {
    /// Unique within the table; `column1`, `column2` and so on if the files have no names.
    pub name: String,
    /// From the Parquet schema, or inferred from the first rows of each file.
    pub kind: Kind,
}

/// The columns of a table: those of all its files by first appearance, then partition columns.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Schema {
    columns: Vec<Column>,
    /// Whether the names come from the files.
    is_named: bool,
    /// A CSV file without a header holds this many leading columns.
    positional: usize,
    /// CSV text that means null, besides an empty field.
    null: Option<String>,
    /// The type of each column. Plans of earlier versions have none.
    #[serde(default)]
    types: Vec<Type>,
    /// The columns whose values are converted to their type as they are read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    casts: BTreeSet<usize>,
    /// The columns whose files differ in their type.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    mixed: BTreeSet<usize>,
    /// For Parquet output, the type in which each column is stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) stored: Vec<Type>,
    /// The [literal](Field::is_literal) columns.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    literals: BTreeSet<usize>,
    /// Those that were already literal in a job's CSV output, by [`manifest::output_of`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    recorded_literals: BTreeMap<String, BTreeSet<usize>>,
    /// The time zones and durations of the columns that have any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    temporals: BTreeMap<usize, Temporals>,
    /// The columns whose files have durations in different units. Only needed during planning.
    #[serde(skip)]
    mixed_units: BTreeSet<usize>,
    /// How CSV files write the columns of formatted numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    notations: Vec<field::Notation>,
    /// The CSV files that have rows of titles above their header, and how many.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    titles: BTreeMap<String, usize>,
    /// Only in plans of earlier versions, which have no `casts`: columns of Parquet times, once
    /// with each number of decimals that a file gives their seconds.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    time_digits: BTreeSet<(usize, u32)>,
    /// Whether rows of totals are left out of CSV files.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    skips_totals: bool,
    /// Whether a CSV file may not end with a row of totals.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    refuses_totals: bool,
    /// The columns whose type the user has declared. Only needed during planning.
    #[serde(skip)]
    declared: BTreeSet<usize>,
    /// Columns that a file with a fixed set of columns lacks, and the first such file. Only needed
    /// during planning.
    #[serde(skip)]
    gaps: Vec<(usize, String)>,
    /// Columns of formatted numbers or dates, and advice. Only needed during planning.
    #[serde(skip)]
    formatted: Vec<(usize, String)>,
}

impl Schema {
    /// The table whose rows are the whole lines of text files.
    pub(crate) fn of_lines() -> Self {
        let columns = vec![Column { name: "line".to_owned(), kind: Kind::Text }];
        Self { columns, is_named: true, types: vec![Type::Text], ..Self::default() }
    }

    /// The columns, in order.
    #[must_use]
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Whether the column names come from the files.
    #[must_use]
    pub const fn is_named(&self) -> bool {
        self.is_named
    }

    /// The index of a column given by name or by position from 1. An exact name wins over one that
    /// differs in case, and a name wins over a position.
    ///
    /// # Errors
    ///
    /// A message that lists the columns, or says that files spell this one in different cases.
    pub fn find(&self, wanted: &str) -> Result<usize, String> {
        let names = || self.columns.iter().map(|column| column.name.as_str());
        let position = wanted.parse::<usize>().ok().and_then(|n| n.checked_sub(1));
        let found = names()
            .position(|name| name == wanted)
            .or_else(|| names().position(|name| name.eq_ignore_ascii_case(wanted)))
            .or_else(|| position.filter(|at| *at < self.columns.len()));
        if let Some(found) = found {
            self.check_case(found)?;
        }
        found.ok_or_else(|| {
            let names: Vec<&str> = names().collect();
            let hint = match self.is_named {
                true => "",
                false => " (no header row was found; if there is one, pass --header skip)",
            };
            format!("there is no column `{wanted}`; the columns are [{}]{hint}", names.join(", "))
        })
    }

    /// Refuses a column that some files spell in another case: it would be null in those.
    fn check_case(&self, index: usize) -> Result<(), String> {
        let Some((_, file)) = self.gaps.iter().find(|(column, _)| *column == index) else {
            return Ok(());
        };
        let name = &self.columns[index].name;
        let mut partial = self.gaps.iter().map(|(at, _)| &self.columns[*at].name);
        let other = partial.find(|other| *other != name && other.eq_ignore_ascii_case(name));
        other.map_or(Ok(()), |other| {
            Err(format!(
                "{file} has no column `{name}`, and `{other}` is a different column: write the \
                 name in the same case in every file"
            ))
        })
    }

    /// Like [`Self::find`], for a key column: every CSV and Parquet file must have it.
    ///
    /// # Errors
    ///
    /// A message that lists the columns, or names the file that lacks this one.
    pub(crate) fn find_key(&self, wanted: &str) -> Result<usize, String> {
        let index = self.find(wanted)?;
        match self.gaps.iter().find(|(column, _)| *column == index) {
            Some((_, file)) => Err(format!("{file} has no column `{}`", self.columns[index].name)),
            None => Ok(index),
        }
    }

    /// Refuses to order a column of formatted numbers, dates or binary values as text.
    pub(crate) fn check_order(&self, index: usize) -> Result<(), String> {
        let found = self.formatted.iter().find(|(column, _)| *column == index);
        let binary = (self.field(index).data_type == Type::Binary).then_some(
            "its values are binary, and would be ordered by their Base64: use a Python batch job",
        );
        found.map(|(_, reason)| &**reason).or(binary).map_or(Ok(()), |reason| {
            let name = &self.columns[index].name;
            Err(format!("the column `{name}` cannot be ordered: {reason}"))
        })
    }

    /// The decimals that times get as keys, if the files of these columns differ in precision.
    pub(crate) fn key_time_digits<'a>(
        columns: impl IntoIterator<Item = (&'a Self, usize)>,
    ) -> Option<u32> {
        let found = columns
            .into_iter()
            .flat_map(|(schema, at)| schema.time_digits.range((at, 0)..=(at, u32::MAX)));
        let found: BTreeSet<u32> = found.map(|(_, digits)| *digits).collect();
        found.last().copied().filter(|_| found.len() > 1)
    }

    /// Appends a column for a JSON key that no sample has.
    pub(crate) fn push_key(&mut self, name: String) {
        let kind = Kind::Null;
        self.columns.push(Column { name, kind });
    }

    /// The number of columns in a CSV file of the table, without those of its partition.
    pub(crate) const fn stored_columns(&self) -> usize {
        self.positional
    }

    /// Whether a table without names has columns beyond those in its files.
    pub(crate) const fn has_partitions(&self) -> bool {
        self.columns.len() > self.positional
    }

    /// Whether a file with a fixed set of columns lacks one. Only known during planning.
    pub(crate) const fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// The column names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.name.as_str())
    }
}

/// How the first row of CSV files is treated.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Header {
    /// Table jobs detect a header. Line-oriented jobs read it as a record.
    #[default]
    Auto,
    /// The first row is data.
    None,
    /// The first row is a header and is not a record.
    Skip,
    /// Like [`Self::Skip`], and every streaming mapper receives the header as its first line.
    Repeat,
}

impl FromStr for Header {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text {
            "auto" => Ok(Self::Auto),
            "none" => Ok(Self::None),
            "skip" => Ok(Self::Skip),
            "repeat" => Ok(Self::Repeat),
            _ => Err(SpecError::Task(format!(
                "unknown header mode `{text}`: use auto, none, skip or repeat"
            ))),
        }
    }
}

/// The name of a column that has none.
fn positional_name(index: usize) -> String {
    format!("column{}", index + 1)
}
