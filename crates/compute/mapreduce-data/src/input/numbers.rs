//! Numeric access to Parquet columns, without conversion to text.

use std::borrow::Cow;
use std::io;

use crate::error::InputError;
#[cfg(feature = "parquet")]
use crate::input::parquet::{Chunks, numbers};

/// Calls `read_file`, unless this build lacks Parquet.
macro_rules! with_file {
    ($location:expr, $len:expr, $read:expr) => {{
        #[cfg(not(feature = "parquet"))]
        return Err(super::source::no_parquet($location));
        #[cfg(feature = "parquet")]
        read_file($location, $len, $read)
    }};
}

/// Appends the next row's list of one column. A null element is NaN; a null list is empty.
pub type NextList = Box<dyn FnMut(&mut Vec<f64>) -> io::Result<()>>;

/// Receives some values of a row as text, and returns false to stop.
pub type VisitTexts<'a> = dyn FnMut(&[Cow<'_, [u8]>]) -> bool + 'a;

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

#[cfg_attr(not(feature = "parquet"), expect(unused_variables, reason = "every call is refused"))]
impl Table {
    /// Inspects a file or object of `len` bytes.
    ///
    /// # Errors
    ///
    /// When it can't be read, is not Parquet, or is damaged.
    pub fn inspect(location: &str, len: u64) -> Result<Self, InputError> {
        with_file!(location, len, numbers::inspect)
    }

    /// Calls `visit` with some columns of the rows of one row group until it returns false. Null
    /// reads as NaN.
    ///
    /// # Errors
    ///
    /// As for [`Self::inspect`], or when a column holds no numbers.
    pub fn read(
        location: &str,
        len: u64,
        group: u64,
        columns: &[usize],
        visit: impl FnMut(&[f64]) -> bool,
    ) -> Result<(), InputError> {
        with_file!(location, len, |it| numbers::Rows::open(it, group, columns)?
            .visit_numbers(&mut { visit }))
    }

    /// The columns that hold lists of numbers: the index and name of each, and the length of its
    /// first list that is not empty.
    ///
    /// # Errors
    ///
    /// As for [`Self::inspect`].
    pub fn list_columns(
        location: &str,
        len: u64,
    ) -> Result<Vec<(usize, String, usize)>, InputError> {
        with_file!(location, len, numbers::list_columns)
    }

    /// Opens one of those columns in one row group.
    ///
    /// # Errors
    ///
    /// As for [`Self::inspect`].
    pub fn lists(
        location: &str,
        len: u64,
        group: u64,
        column: usize,
    ) -> Result<NextList, InputError> {
        with_file!(location, len, |it| {
            let mut rows = numbers::Rows::open(it, group, &[column])?;
            Ok::<NextList, _>(Box::new(move |values| rows.append_list(values)))
        })
    }

    /// Calls `visit` with some columns of every row of one row group as text. Null is empty.
    ///
    /// # Errors
    ///
    /// As for [`Self::inspect`].
    pub fn read_text(
        location: &str,
        len: u64,
        group: u64,
        columns: &[usize],
        visit: &mut VisitTexts<'_>,
    ) -> Result<(), InputError> {
        with_file!(location, len, |it| numbers::Rows::open(it, group, columns)?.visit_texts(visit))
    }
}

#[cfg(feature = "parquet")]
fn read_file<T>(
    location: &str,
    len: u64,
    read: impl FnOnce(Chunks) -> io::Result<T>,
) -> Result<T, InputError> {
    read(Chunks::open(location, len)?).map_err(|error| InputError::io(location, error))
}
