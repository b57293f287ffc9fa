//! The coordinates among the fields of a line, for text that is more than plain numbers.

use mapreduce_data::fields::{self, trimmed as text};
pub use mapreduce_data::sniff::Decimal;
use mapreduce_data::sniff::{self, comments, is_missing};

use crate::input::{numbers, objection};

/// Where the coordinates are in a line.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Cells {
    /// The delimiter; `None` means any run of whitespace.
    pub(crate) delimiter: Option<u8>,
    pub(crate) decimal: Decimal,
    /// The number of cells per line.
    pub(crate) width: usize,
    /// The column indexes of the coordinates, in order.
    pub(crate) take: Vec<usize>,
    /// Whether rows that are labelled like a total are left out.
    pub(crate) skips_totals: bool,
}

/// The number in a cell, if it is one.
pub(crate) fn number(text: &[u8], decimal: Decimal) -> Option<f64> {
    if decimal == Decimal::Point
        && let Some((value, end)) = numbers::number(text, 0)
        && end == text.len()
    {
        return Some(value);
    }
    sniff::plain_number(text, decimal)?.parse().ok()
}

pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The kind of a parsed line.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Row {
    Point,
    /// Only empty cells: missing values, or the padding that spreadsheets write below a table.
    Empty,
    /// A blank line, a comment, or a total that is left out.
    Ignored,
}

impl Cells {
    /// Whether a line that starts with `#` is a row and not a comment.
    pub(crate) fn is_marked_row(&self, line: &[u8]) -> bool {
        !self.take.contains(&0) && comments::fits(line, self.delimiter, self.width)
    }

    /// Reads the coordinates of a line. With `allow_missing`, a missing one becomes NaN.
    pub(crate) fn parse(
        &self,
        line: &[u8],
        allow_missing: bool,
        row: &mut Vec<f64>,
    ) -> Result<Row, String> {
        row.clear();
        let cells = fields::split_or_align(line, self.delimiter);
        if cells.iter().all(|cell| text(cell).is_empty()) {
            return Ok(Row::Empty);
        }
        let delimiter = self.delimiter.unwrap_or(b' ');
        if self.skips_totals && fields::starts_with_total(line, delimiter) == Some(true) {
            return Ok(Row::Ignored);
        }
        sniff::check_lines(line, delimiter, self.width)?;
        if cells.len() != self.width {
            if let Some(open) = cells.last().filter(|cell| is_open(cell)) {
                let shown = String::from_utf8_lossy(&open[..open.len().min(20)]);
                return Err(format!(
                    "field {}: the quote before `{}` is not closed on this line",
                    cells.len(),
                    shown.trim_start_matches('"').escape_debug()
                ));
            }
            if cells.first().is_some_and(|cell| cell.starts_with(b"```")) {
                return Err("is a Markdown code fence: remove it".to_owned());
            }
            return Err(format!(
                "has {} fields where the first point has {}",
                cells.len(),
                self.width
            ));
        }
        for &at in &self.take {
            let text = text(cells[at]);
            if allow_missing && is_missing(&text) {
                row.push(f64::NAN);
                continue;
            }
            let Some(value) = number(&text, self.decimal) else {
                return Err(format!("field {}{}", at + 1, wrong(&text)));
            };
            if let Some(what) = objection(value) {
                return Err(format!("field {}: {what}", at + 1));
            }
            row.push(value);
        }
        Ok(Row::Point)
    }
}

fn is_open(cell: &[u8]) -> bool {
    cell.starts_with(b"\"") && (cell.len() == 1 || !cell.ends_with(b"\""))
}

/// The error message for a cell that is not a number.
pub(crate) fn wrong(text: &[u8]) -> String {
    const SHOWN: usize = 40;
    if text.is_empty() {
        return " is empty".to_owned();
    }
    let shown = String::from_utf8_lossy(&text[..text.len().min(SHOWN)]);
    let shown = shown.escape_debug();
    if fields::starts_with_formula_error(text) {
        format!(": `{shown}` is a spreadsheet error, not a number")
    } else {
        format!(": `{shown}` is not a number")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_people_write_them() {
        let check = |text: &str, decimal, expected: Option<f64>| {
            assert_eq!(number(text.as_bytes(), decimal), expected, "{text}");
        };
        check("1.5", Decimal::Point, Some(1.5));
        check("1,234.5", Decimal::Point, Some(1234.5));
        check("1,23", Decimal::Point, None);
        check("0,125", Decimal::Point, None);
        check("0.125", Decimal::Comma, None);
        check("1 234,5", Decimal::Comma, Some(1234.5));
        check("-1.234.567,25", Decimal::Comma, Some(-1_234_567.25));
        check("\u{2212}1\u{202f}000,5e3", Decimal::Comma, Some(-1_000_500.0));
        check("1'000", Decimal::Point, Some(1000.0));
        check("12 34", Decimal::Point, None);
        check("1.5", Decimal::Comma, None);
        check("", Decimal::Comma, None);
        check("5%", Decimal::Point, None);
    }

    #[test]
    fn lines_are_read_by_their_cells() {
        let cells = Cells {
            delimiter: Some(b';'),
            decimal: Decimal::Comma,
            width: 3,
            take: vec![2, 0],
            skips_totals: false,
        };
        let mut row = Vec::new();
        let mut parse =
            |line: &str| cells.parse(line.as_bytes(), false, &mut row).map(|_| row.clone());
        assert_eq!(parse("1,5;\"a;b\"; \"2\" "), Ok(vec![2.0, 1.5]));
        assert_eq!(parse(";;"), Ok(vec![]));
        assert_eq!(parse("1;x;"), Err("field 3 is empty".to_owned()));
        assert_eq!(parse("1;x"), Err("has 2 fields where the first point has 3".to_owned()));
        assert!(parse("1;\"open").unwrap_err().contains("the quote before"));
        assert!(parse("```").unwrap_err().contains("code fence"));
        assert!(parse("#N/A;x;1").unwrap_err().contains("a spreadsheet"));
    }
}
