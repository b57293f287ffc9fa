//! Finding the titles and the header. The rule depends on what the reader knows about its table:
//! that it holds numbers ([`first_numbers`]), or nothing ([`evidence`], [`header_below_titles`]).

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::numbers;

/// The most rows above a header that are recognized as titles or comments.
const TITLE_ROWS_MAX: usize = 20;

/// A field, as its reader understands it.
pub trait Cell {
    /// The text without quotes.
    fn text(&self) -> &[u8];
    /// Whether it is empty or stands for a missing value.
    fn is_missing(&self) -> bool;
    /// Whether it is a number.
    fn is_number(&self) -> bool;
}

/// For a reader that accepts every notation.
impl Cell for Cow<'_, [u8]> {
    fn text(&self) -> &[u8] {
        self
    }

    fn is_missing(&self) -> bool {
        numbers::is_missing(self)
    }

    fn is_number(&self) -> bool {
        numbers::is_any_number(self)
    }
}

/// Whether a row has exactly one cell that is not empty.
#[must_use]
pub fn is_lone(row: &[Cow<'_, [u8]>]) -> bool {
    filled(row) == 1
}

/// The number of titles with a lone cell above a table of several columns.
#[must_use]
pub fn lone_titles(rows: &[Vec<Cow<'_, [u8]>>]) -> usize {
    let width = rows.iter().map(Vec::len).max().unwrap_or(0);
    // pandas names only the second of two columns: `,value` is a title only above other names.
    let is_series = |at: usize| {
        let mut below = rows.get(at + 1).into_iter().flatten();
        width == 2 && rows[at][0].is_empty() && below.any(|it| it.is_number() || it.is_missing())
    };
    (0..rows.len()).take_while(|&at| width > 1 && is_lone(&rows[at]) && !is_series(at)).count()
}

/// The index of the first row of a table of numbers, below its titles and its header. That row may
/// have no number because its values are missing. `is_header` decides about a first row with numbers.
pub fn first_numbers(rows: &[Vec<Cow<'_, [u8]>>], is_header: impl FnOnce() -> bool) -> usize {
    let titles = lone_titles(rows);
    let has_number = |at: &usize| rows[*at].iter().any(Cell::is_number);
    // A year above a line of names is a title, too.
    let from = if titles < rows.len() && !has_number(&titles) { titles } else { 0 };
    let first = (from..rows.len()).find(has_number).unwrap_or(rows.len());
    let missing = |at: usize| rows[at].iter().map(Cell::is_missing);
    // The first cell may be an id. In two columns, `region,NA` is more likely a header.
    let ids = |at: usize| usize::from(rows[at].len() > 2 && !is_lone(&rows[at]));
    if first == 0 {
        usize::from(is_header())
    } else if titles < first && missing(titles).skip(ids(titles)).all(|is| is) {
        titles
    } else if titles + 1 < first && missing(titles + 1).any(|is| is) {
        titles + 1
    } else {
        first
    }
}

/// The evidence in a file's rows on whether the first one is a header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Evidence {
    /// It has text above a column of numbers or dates, or consecutive years above other values.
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

/// Whether a row has one of these column names, in any case.
#[must_use]
pub fn has_name<C: Cell>(row: &[C], names: &[String]) -> bool {
    let mut texts = row.iter().filter(|cell| is_text(*cell)).map(|cell| cell.text().trim_ascii());
    texts.any(|text| names.iter().any(|name| text.eq_ignore_ascii_case(name.as_bytes())))
}

fn filled<C: Cell>(row: &[C]) -> usize {
    row.iter().filter(|cell| !cell.text().is_empty()).count()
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
