//! Finding the titles and the header.

use std::collections::BTreeSet;

use super::numbers;

/// The most rows above a header that are recognized as titles or comments.
pub const TITLE_ROWS_MAX: usize = 20;
/// The fewest columns whose numbers from 0 are taken for their names.
const NUMBERED_COLUMNS_MIN: usize = 3;

/// A field, as its reader understands it.
pub trait Cell {
    /// The text without quotes.
    fn text(&self) -> &[u8];
    /// Whether it is empty or stands for a missing value.
    fn is_missing(&self) -> bool;
    /// Whether it is a number.
    fn is_number(&self) -> bool;
    /// Whether it is written in quotes.
    fn is_quoted(&self) -> bool;
}

/// A field as it is written, for a reader that accepts every notation.
impl Cell for &[u8] {
    fn text(&self) -> &[u8] {
        match self.trim_ascii() {
            [b'"', inner @ .., b'"'] => inner.trim_ascii(),
            text => text,
        }
    }

    fn is_missing(&self) -> bool {
        numbers::is_missing(self.text())
    }

    fn is_number(&self) -> bool {
        numbers::is_any_number(self.text())
    }

    fn is_quoted(&self) -> bool {
        self.trim_ascii_start().starts_with(b"\"")
    }
}

/// The index of the row that is known to be the header. `names` are columns that the job refers to.
#[must_use]
pub fn header<C: Cell>(rows: &[Vec<C>], names: &[String]) -> Option<usize> {
    let first = rows.first()?;
    let is_first = || has_name(first, names) || evidence(rows) == Evidence::Header;
    // A title may mention a column, or stand above the unnamed index of a data frame.
    let is_title = filled(first) == 1 && !first[0].text().is_empty();
    let below = header_below_titles(rows, names);
    below.filter(|_| is_title).or_else(|| is_first().then_some(0)).or(below)
}

/// The evidence in a file's rows on whether the first one is a header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Evidence {
    /// It has text above a column of numbers or dates, consecutive years above other values, or
    /// numbers that are written as only names are.
    Header,
    /// It has a number or date that names no column, or else text that occurs again in its column.
    Data,
    /// Every column is text.
    None,
}

/// Compares the first row with the others.
#[must_use]
pub fn evidence<C: Cell>(rows: &[Vec<C>]) -> Evidence {
    let Some((first, rest)) = rows.split_first() else {
        return Evidence::None;
    };
    if has_quoted_names(first, rest) || has_numbered_names(first, rest) {
        return Evidence::Header;
    }
    let is_value = |cell: &C| {
        let is_numeric = |byte: &u8| byte.is_ascii_digit() || b"+-.,:/ TZ%$".contains(byte);
        let text = cell.text();
        !is_text(cell)
            || (text.iter().any(u8::is_ascii_digit)
                && text.iter().all(is_numeric)
                && !text[0].is_ascii_alphabetic())
    };
    let years = year_headings(first, rest);
    let (mut has_name, mut may_be_data) = (false, false);
    for (at, top) in first.iter().enumerate().filter(|(_, top)| !top.is_missing()) {
        let below = rest.iter().filter_map(|row| row.get(at));
        let mut below = below.filter(|cell| !cell.is_missing()).peekable();
        let is_empty = below.peek().is_none();
        if below.clone().any(|cell| cell.text() == top.text()) {
            if is_value(top) {
                return Evidence::Data;
            }
            // A list of words under the heading `word` may well contain that word.
            may_be_data = true;
        } else if years.contains(&at) {
            has_name = true;
        } else if !is_value(top) {
            has_name |= !is_empty && below.all(is_value);
        } else if is_date(top) && below.all(C::is_number) {
            // Wide tables name columns after dates, but only another name confirms the header.
            may_be_data = true;
        } else {
            return Evidence::Data;
        }
    }
    match (has_name, may_be_data) {
        (true, _) => Evidence::Header,
        (false, true) => Evidence::Data,
        (false, false) => Evidence::None,
    }
}

/// The index of a header that follows comments or mostly empty rows, as in an exported report.
/// `names` are columns that the job refers to.
#[must_use]
pub fn header_below_titles<C: Cell>(rows: &[Vec<C>], names: &[String]) -> Option<usize> {
    // The last row may be a footer.
    let width = rows.iter().rev().take(2).map(Vec::len).max()?;
    let is_title = |row: &&Vec<C>| filled(row) * 2 <= width || row[0].text().starts_with(b"#");
    let at = rows.iter().take_while(is_title).count();
    let is_header = (1..=TITLE_ROWS_MAX).contains(&at)
        && (has_name(rows.get(at)?, names) || evidence(&rows[at..]) == Evidence::Header);
    is_header.then_some(at)
}

/// Whether a row has one of these column names, in any case. A whole number is a column's position.
#[must_use]
pub fn has_name<C: Cell>(row: &[C], names: &[String]) -> bool {
    let mut names = names.iter().filter(|it| !it.is_empty() && it.parse::<usize>().is_err());
    names.any(|name| {
        row.iter().any(|it| it.text().trim_ascii().eq_ignore_ascii_case(name.as_bytes()))
    })
}

pub(super) fn filled<C: Cell>(row: &[C]) -> usize {
    row.iter().filter(|cell| !cell.text().is_empty()).count()
}

/// Whether only the first row quotes its numbers, as R and k-means write names like `400`.
fn has_quoted_names<C: Cell>(first: &[C], rest: &[Vec<C>]) -> bool {
    // A comma needs quotes in any row.
    let is_plain = |cell: &C| cell.is_number() && !cell.text().contains(&b',');
    let is_bare = |cell: &C| !cell.is_quoted() && !cell.is_missing() && cell.is_number();
    first.iter().all(C::is_quoted)
        && first.iter().any(is_plain)
        && rest.first().is_some_and(|second| second.iter().any(is_bare))
}

/// Whether the first row counts from 0 above nothing but fractions, as pandas names an array's
/// columns.
fn has_numbered_names<C: Cell>(first: &[C], rest: &[Vec<C>]) -> bool {
    let index = usize::from(first.first().is_some_and(|cell| cell.text().is_empty()));
    let names = &first[index..];
    let is_own = |(cell, at): (&C, usize)| cell.text() == at.to_string().as_bytes();
    let is_fraction = |cell: &C| cell.text().iter().any(|byte| b".,eE".contains(byte));
    let mut below = rest.iter().flat_map(|row| row.iter().skip(index));
    names.len() >= NUMBERED_COLUMNS_MIN
        && !rest.is_empty()
        && names.iter().zip(0..).all(is_own)
        && below.all(|cell| cell.is_missing() || (cell.is_number() && is_fraction(cell)))
}

fn is_text<C: Cell>(cell: &C) -> bool {
    let words: [&[u8]; 3] = [b"", b"true", b"false"];
    !cell.is_number() && !words.iter().any(|word| cell.text().eq_ignore_ascii_case(word))
}

/// Whether a cell is three numbers joined by one separator, such as `2024-01-31` or `1/31/24`.
fn is_date<C: Cell>(cell: &C) -> bool {
    b"-/.".iter().any(|separator| {
        let mut parts = cell.text().split(|byte| byte == separator);
        parts.clone().count() == 3
            && parts.all(|part| !part.is_empty() && part.iter().all(u8::is_ascii_digit))
    })
}

/// The columns that are named after consecutive years, as in `country,2022,2023`. Rows of data
/// such as `season,2022,2023` differ in that other rows have years in the same columns.
fn year_headings<C: Cell>(first: &[C], rest: &[Vec<C>]) -> BTreeSet<usize> {
    let year = |row: &[C], at: usize| {
        let year: u16 = str::from_utf8(row.get(at)?.text()).ok()?.parse().ok()?;
        (1900..=2100).contains(&year).then_some(year)
    };
    let is_pair = |at: &usize| {
        let pair = |row: &[C]| (year(row, at - 1), year(row, *at));
        // Amounts may look like years by chance, but not in a tenth of the rows.
        let alike = rest.iter().filter(|row| pair(row) != (None, None));
        matches!(pair(first), (Some(left), Some(right)) if left.abs_diff(right) == 1)
            && alike.count() * 10 < rest.len()
    };
    let pairs = (1..first.len()).filter(is_pair);
    pairs.flat_map(|at| [at - 1, at]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fields;

    #[test]
    fn the_header_is_found_below_titles_and_among_numbers() {
        for (text, expected) in [
            ("a,b\n1,2", Some(0)),
            ("1,2\n3,4", None),
            ("0,1,2\n0.5,1.5,2.5", Some(0)),
            (",0,1,2\n0,0.5,1.5,2.5", Some(0)),
            ("0,1,2\n3,4,5", None),
            ("\"0\",\"1\"\n3,4", Some(0)),
            ("\"0\",\"1\"\n\"3\",", None),
            ("\"1,200\"\n800", None),
            ("Sales\nshop,sales\nx,y", Some(1)),
            ("Report\n,a,b\n0,1,2", Some(1)),
            (",sales\nmon,\ntue,1.5", Some(0)),
        ] {
            let rows = Vec::from_iter(text.lines().map(|it| fields::split(it.as_bytes(), b',')));
            assert_eq!(header(&rows, &["sales".to_owned(), "1".to_owned()]), expected, "{text}");
        }
    }
}
