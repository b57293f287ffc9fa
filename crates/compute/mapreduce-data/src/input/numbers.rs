//! Numeric access to Parquet columns, without conversion to text.

use std::borrow::Cow;
use std::io;

use crate::error::InputError;
#[cfg(feature = "parquet")]
use crate::input::parquet::{Chunks, lists};

/// Appends the next row's list of one column. A null element is NaN; a null list is empty.
pub type NextList = Box<dyn FnMut(&mut Vec<f64>) -> io::Result<()>>;

/// Receives some values of a row as text, and returns false to stop.
pub type VisitTexts<'a> = dyn FnMut(&[Cow<'_, [u8]>]) -> bool + 'a;

/// A Parquet file all of whose columns are numbers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct NumberTable {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// Its row groups, in order.
    pub groups: Vec<NumberGroup>,
}

/// A row group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NumberGroup {
    /// The number of rows.
    pub rows: u64,
    /// Its compressed size.
    pub bytes: u64,
}

/// A column of a Parquet file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TableColumn {
    /// Its name, qualified by those of its parents.
    pub name: String,
    /// Why it is not plain numbers, as a phrase that follows its name.
    pub objection: Option<String>,
    /// Whether pandas's metadata marks it as the index.
    pub is_index: bool,
}

/// A Parquet file with any columns, of which some may be read as numbers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Table {
    /// Its columns, in order.
    pub columns: Vec<TableColumn>,
    /// Its row groups, in order.
    pub groups: Vec<NumberGroup>,
}

impl Table {
    /// Inspects a file or object of `len` bytes.
    ///
    /// # Errors
    ///
    /// When it can't be read, or is not Parquet.
    pub fn inspect(location: &str, len: u64) -> Result<Self, InputError> {
        inspect(location, len)
    }

    /// Calls `visit` with some columns of the rows of one row group until it returns false. Null
    /// reads as NaN.
    ///
    /// # Errors
    ///
    /// When it can't be read, is damaged, or a column holds no numbers.
    pub fn read(
        location: &str,
        len: u64,
        group: u64,
        columns: &[usize],
        mut visit: impl FnMut(&[f64]) -> bool,
    ) -> Result<(), InputError> {
        read(location, len, group, columns, &mut visit)
    }
}

#[cfg_attr(not(feature = "parquet"), expect(unused_variables, reason = "every call is refused"))]
impl Table {
    /// The columns that hold lists of numbers: the index and name of each, and the length of its
    /// first list that is not empty.
    ///
    /// # Errors
    ///
    /// When the file can't be read, or is damaged.
    pub fn list_columns(
        location: &str,
        len: u64,
    ) -> Result<Vec<(usize, String, usize)>, InputError> {
        #[cfg(not(feature = "parquet"))]
        return Err(super::source::no_parquet(location));
        #[cfg(feature = "parquet")]
        lists::list_columns(Chunks::open(location, len)?)
            .map_err(|error| InputError::io(location, error))
    }

    /// Opens one of those columns in one row group.
    ///
    /// # Errors
    ///
    /// As for [`Self::list_columns`].
    pub fn lists(
        location: &str,
        len: u64,
        group: u64,
        column: usize,
    ) -> Result<NextList, InputError> {
        #[cfg(not(feature = "parquet"))]
        return Err(super::source::no_parquet(location));
        #[cfg(feature = "parquet")]
        match lists::Lists::open(Chunks::open(location, len)?, group, column) {
            Ok(mut lists) => Ok(Box::new(move |values| lists.next_into(values))),
            Err(error) => Err(InputError::io(location, error)),
        }
    }

    /// Calls `visit` with some columns of every row of one row group as text. Null is empty.
    ///
    /// # Errors
    ///
    /// As for [`Self::list_columns`].
    pub fn read_text(
        location: &str,
        len: u64,
        group: u64,
        columns: &[usize],
        visit: &mut VisitTexts<'_>,
    ) -> Result<(), InputError> {
        #[cfg(not(feature = "parquet"))]
        return Err(super::source::no_parquet(location));
        #[cfg(feature = "parquet")]
        lists::read_text(Chunks::open(location, len)?, group, columns, visit)
            .map_err(|error| InputError::io(location, error))
    }
}

impl NumberTable {
    /// Inspects a file or object of `len` bytes.
    ///
    /// # Errors
    ///
    /// When it can't be read, is not Parquet, or has a column that holds no plain numbers.
    pub fn inspect(location: &str, len: u64) -> Result<Self, InputError> {
        let Table { columns, groups } = Table::inspect(location, len)?;
        let columns = columns.into_iter().map(|column| match column.objection {
            None => Ok(column.name),
            Some(what) => Err(InputError::Unsupported {
                location: location.to_owned(),
                reason: format!("its column `{}` {what}", column.name),
            }),
        });
        Ok(Self { columns: columns.collect::<Result<_, _>>()?, groups })
    }

    /// Calls `visit` with the rows of one row group until it returns false. Null reads as NaN.
    ///
    /// # Errors
    ///
    /// When it can't be read, or is damaged.
    pub fn read(
        location: &str,
        len: u64,
        group: u64,
        visit: impl FnMut(&[f64]) -> bool,
    ) -> Result<(), InputError> {
        let columns = Table::inspect(location, len)?.columns.len();
        let columns: Vec<usize> = (0..columns).collect();
        Table::read(location, len, group, &columns, visit)
    }
}

#[cfg(feature = "parquet")]
fn inspect(location: &str, len: u64) -> Result<Table, InputError> {
    let chunks = Chunks::open(location, len)?;
    super::parquet::inspect_numbers(location, chunks)
}

#[cfg(feature = "parquet")]
fn read(
    location: &str,
    len: u64,
    group: u64,
    columns: &[usize],
    visit: &mut dyn FnMut(&[f64]) -> bool,
) -> Result<(), InputError> {
    let chunks = Chunks::open(location, len)?;
    super::parquet::read_numbers(chunks, group, columns, visit)
        .map_err(|error| InputError::io(location, error))
}

#[cfg(not(feature = "parquet"))]
fn inspect(location: &str, _: u64) -> Result<Table, InputError> {
    Err(super::source::no_parquet(location))
}

#[cfg(not(feature = "parquet"))]
fn read(
    location: &str,
    _: u64,
    _: u64,
    _: &[usize],
    _: &mut dyn FnMut(&[f64]) -> bool,
) -> Result<(), InputError> {
    Err(super::source::no_parquet(location))
}
