//! The first lines of a table that is known to hold numbers.
//!
//! That knowledge settles what would be ambiguous in other text: blanks separate fields, `#` starts
//! a comment, and a first row without numbers is a header.

use super::header::{self, Cell, filled};
use super::{Decimal, comments};
use crate::fields;

/// What the user has said about a table.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hints<'a> {
    /// A space stands for any run of blanks.
    pub delimiter: Option<u8>,
    /// The decimal separator.
    pub decimal: Option<Decimal>,
    /// Whether the first row below the titles is a header.
    pub has_header: Option<bool>,
    /// Columns that the job refers to.
    pub names: &'a [String],
}

/// A record and its position in the file.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// In bytes.
    pub offset: u64,
    /// Without its line break.
    pub text: &'a [u8],
}

/// The layout of a table, and its first rows.
#[derive(Debug)]
pub struct Sample<'a> {
    /// `None` stands for any run of blanks.
    pub delimiter: Option<u8>,
    /// The number of titles that are skipped above the header.
    pub titles: usize,
    /// The header, or the last title of a table without one.
    pub header: Option<Row<'a>>,
    /// The records before this offset are not rows.
    pub start: u64,
    /// The rows that have values; at least one.
    pub rows: Vec<Row<'a>>,
}

impl<'a> Sample<'a> {
    /// Inspects the first records of a file; `None` if they have no row.
    #[must_use]
    pub fn of(records: &[Row<'a>], hints: Hints<'_>) -> Option<Self> {
        let stated = super::stated_delimiter(records.first()?.text);
        let (preamble, records) = records.split_at(usize::from(stated.is_some()));
        let mut rows = without_comments(records);
        let delimiter = hints.delimiter.or(stated).or_else(|| delimiter(&rows));
        let is_quoted = rows.iter().any(|row| row.text.contains(&b'"'));
        let has_commas = hints.decimal == Some(Decimal::Comma) && !is_quoted;
        let delimiter = delimiter.filter(|it| *it != b' ' && !(*it == b',' && has_commas));
        let split = |row: &Row<'a>| fields::split_or_align(row.text, delimiter);
        rows.retain(|row| filled(&split(row)) > 0);
        let cells: Vec<_> = rows.iter().map(split).collect();
        let titles = lone_titles(&cells);
        let at = match hints.has_header {
            Some(false) => None,
            Some(true) => Some(titles),
            None => header::header(&cells, hints.names)
                .filter(|at| *at >= titles)
                .or_else(|| assumed_header(&cells, titles)),
        };
        let width = cells.get(at.map_or(0, |at| at + 1))?.len();
        let commented = || {
            let above = records.iter().take_while(|line| line.offset < rows[0].offset);
            let marked = above.filter(|line| comments::has_mark(line.text));
            let header = |line: &Row<'a>| {
                let text = comments::header(line.text, delimiter, width, hints.names)?;
                Some(Row { text, ..*line })
            };
            marked.filter_map(header).last()
        };
        let has_numbers = cells[0].iter().any(Cell::is_number);
        let header = commented().filter(|_| has_numbers && hints.has_header != Some(false));
        let at = at.filter(|_| header.is_none());
        let header = header.or_else(|| at.map(|at| rows[at]));
        // A reader of plain lines would take the second line of a header for a record.
        let end = |line: &Row<'_>| {
            let next = records.iter().find(|next| next.offset > line.offset);
            next.filter(|_| line.text.contains(&b'\n')).map_or(line.offset + 1, |next| next.offset)
        };
        let start = header.as_ref().or_else(|| preamble.first()).map_or(0, end);
        rows.drain(..at.map_or(0, |at| at + 1));
        Some(Self { delimiter, titles: at.unwrap_or(0), header, start, rows })
    }

    /// The fields of a row or of the header, as they are written.
    #[must_use]
    pub fn fields(&self, row: Row<'a>) -> Vec<&'a [u8]> {
        fields::split_or_align(row.text, self.delimiter)
    }
}

/// The records that show the layout. Those like `#1001,5` count only if no later one without
/// the mark has a number.
fn without_comments<'a>(records: &[Row<'a>]) -> Vec<Row<'a>> {
    let is_number = |word: &[u8]| word.is_number() && !word.is_missing();
    let has_number = |row: &Row<'_>| row.text.split(|it| b",;|\t ".contains(it)).any(is_number);
    let is_id =
        |row: &Row<'_>| comments::has_mark(row.text) && !comments::is_prose(row.text, Some(b'\t'));
    let mut later = records.iter().skip_while(|row| !is_id(row));
    let has_ids = later.all(|row| comments::has_mark(row.text) || !has_number(row));
    let is_row = |row: &&Row<'a>| match comments::has_mark(row.text) {
        true => has_ids && is_id(row),
        false => !row.text.trim_ascii().is_empty(),
    };
    records.iter().filter(is_row).copied().collect()
}

fn delimiter(rows: &[Row<'_>]) -> Option<u8> {
    let mut lines = rows.iter().map(|row| row.text);
    // The other lines may be truncated, so any line that splits into numbers will do.
    super::delimiter(&lines, |_| true).or_else(|| {
        lines.find_map(|line| {
            let found = fields::delimiter(core::iter::once(line))?;
            fields::split(line, found).iter().all(Cell::is_number).then_some(found)
        })
    })
}

/// The number of rows at the top of a table of several columns that have only a first field.
fn lone_titles(rows: &[Vec<&[u8]>]) -> usize {
    let has_columns = rows.iter().any(|row| row.len() > 1);
    let is_title = |row: &&Vec<&[u8]>| {
        has_columns && filled(row) == 1 && !row[0].is_missing() && !row[0].is_number()
    };
    rows.iter().take_while(is_title).count()
}

/// A first row with neither a number nor a mark such as `NA`, or else the last title.
fn assumed_header(rows: &[Vec<&[u8]>], titles: usize) -> Option<usize> {
    let is_value = |it: &&[u8]| it.is_number() || (it.is_missing() && !it.text().is_empty());
    match rows.get(titles) {
        Some(row) if !row.iter().any(is_value) => Some(titles),
        _ => titles.checked_sub(1),
    }
}
