//! Detecting how a table is written: its `sep=` line, delimiter, titles, header and decimal mark.
//!
//! k-means and the table jobs decide with these rules. The market's import shares the delimiters
//! and the `sep=` line, and finds its header by the headings that it knows.

use crate::fields;

pub mod comments;
mod header;
mod numbers;
mod sample;

pub use header::{Cell, Evidence, TITLE_ROWS_MAX, evidence, has_name, header, header_below_titles};
pub use numbers::{
    Decimal, Points, decimal, doubt_about_point, is_any_number, is_missing, is_number,
    plain_number, points,
};
pub use sample::{Hints, Row, Sample};

/// The delimiters that are found without a `sep=` line, from the most common.
pub const DELIMITERS: [u8; 4] = *b",;\t|";
/// The most title lines above a table that delimiter detection skips.
const TITLES_MAX: usize = 10;

/// What becomes of the rows of totals that spreadsheets add to a table.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Totals {
    /// A table whose last row is labelled like a total is refused.
    #[default]
    Refuse,
    /// Every row with such a label is left out.
    Skip,
    /// They are rows like any other.
    Keep,
}

/// The message for [`Totals::Refuse`].
pub const ENDS_WITH_TOTAL: &str = "its last row is labelled like a total: pass --totals skip to \
                                   leave out such rows, or --totals keep if they are data";

/// The delimiter in a line such as `sep=;`, which Excel reads above the header. A spreadsheet that
/// saves the line again quotes it, or pads it with empty fields.
#[must_use]
pub fn stated_delimiter(line: &[u8]) -> Option<u8> {
    let [delimiter, padding @ ..] =
        line.strip_prefix(b"\"").unwrap_or(line).strip_prefix(b"sep=")?
    else {
        return None;
    };
    let is_padding = |byte: &u8| *byte == b'"' || byte == delimiter || DELIMITERS.contains(byte);
    (delimiter.is_ascii() && padding.iter().all(is_padding)).then_some(*delimiter)
}

/// Detects the delimiter of some lines. If it shows only below the first few, `has_titles` must
/// confirm it.
pub fn delimiter<'a>(
    lines: &(impl Iterator<Item = &'a [u8]> + Clone),
    has_titles: impl FnOnce(&u8) -> bool,
) -> Option<u8> {
    let is_uniform = |it: &u8| uniform_width(lines.clone(), *it).is_some();
    let below = |titles| fields::delimiter(lines.clone().skip(titles));
    Some(b'\t')
        .filter(is_uniform)
        .or_else(|| below(0))
        // After a stray quote, only `uniform_width` sees the rest of the line.
        .or_else(|| (*b";,|").into_iter().find(is_uniform))
        .or_else(|| (1..=TITLES_MAX).find_map(below).filter(has_titles))
}

/// The number of fields, if every line has the same number and more than one.
pub fn uniform_width<'a>(lines: impl Iterator<Item = &'a [u8]>, delimiter: u8) -> Option<usize> {
    let mut widths = lines.map(|line| split_fields(line, delimiter).len());
    let first = widths.next()?;
    (first > 1 && widths.all(|width| width == first)).then_some(first)
}

/// Refuses a record whose lines are all whole rows of a table with tabs: two stray quotes have
/// joined them. Other delimiters are common within quoted text, and their writers escape quotes.
///
/// # Errors
///
/// The message, to which the caller adds its own remedy.
pub fn check_lines(record: &[u8], delimiter: u8, width: usize) -> Result<(), &'static str> {
    let is_row = |line| split_fields(line, delimiter).len() == width;
    if delimiter == b'\t'
        && width > 1
        && record.contains(&b'\n')
        && record.split(|byte| *byte == b'\n').all(is_row)
    {
        return Err("a quote opens a field here and takes in the following rows: remove it");
    }
    Ok(())
}

/// The fields of a record. A quote that is never closed is an ordinary character.
#[inline]
#[must_use]
pub fn split_fields(record: &[u8], delimiter: u8) -> Vec<&[u8]> {
    let mut found = fields::split(record, delimiter);
    let is_unclosed = |last: &mut &[u8]| {
        last.first() == Some(&b'"') && memchr::memchr_iter(b'"', last).count() % 2 == 1
    };
    if let Some(rest) = found.pop_if(is_unclosed) {
        found.extend(rest.split(|byte| *byte == delimiter));
    }
    found
}
