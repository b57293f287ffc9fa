//! Field-by-field parsing of delimited lines, for text that is more than plain numbers.

use std::borrow::Cow;

use mapreduce_data::fields;

use crate::input::{comments, numbers, objection};

/// The decimal separator.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Decimal {
    /// `1.5`
    #[default]
    Point,
    /// `1,5`
    Comma,
}

impl Decimal {
    const fn mark(self) -> char {
        match self {
            Self::Point => '.',
            Self::Comma => ',',
        }
    }
}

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
}

/// The error values of spreadsheet formulas.
const ERRORS: [&[u8]; 9] = [
    b"#N/A", b"#DIV/0!", b"#VALUE!", b"#REF!", b"#NAME?", b"#NUM!", b"#NULL!", b"#SPILL!",
    b"#CALC!",
];

/// Whether a line starts with such a cell.
pub(crate) fn is_error(text: &[u8]) -> bool {
    ERRORS.iter().any(|error| {
        let rest = text.strip_prefix(*error);
        rest.is_some_and(|rest| rest.first().is_none_or(|byte| b",;\t| \"".contains(byte)))
    })
}

/// How pandas, R, spreadsheets and databases write a missing value, in any case.
const MISSING: [&[u8]; 11] =
    [b"", b"NA", b"N/A", b"#N/A", b"<NA>", b"NaN", b"-NaN", b"null", b"None", b"\\N", b"?"];

/// Whether a cell stands for a missing value.
pub(crate) fn is_missing(text: &[u8]) -> bool {
    MISSING.iter().any(|mark| mark.eq_ignore_ascii_case(text))
}

/// The cells of a line, as they are written.
pub(crate) fn split(line: &[u8], delimiter: Option<u8>) -> Vec<&[u8]> {
    if let Some(delimiter) = delimiter {
        return fields::split(line, delimiter);
    }
    let mut cells = Vec::new();
    let mut rest = line.trim_ascii();
    while !rest.is_empty() {
        let end = if rest.starts_with(b"\"") {
            fields::split(rest, b' ')[0].len()
        } else {
            let end = rest.iter().position(u8::is_ascii_whitespace);
            end.unwrap_or(rest.len())
        };
        let (cell, after) = rest.split_at(end);
        cells.push(cell);
        rest = after.trim_ascii_start();
    }
    cells
}

/// A cell's text, unquoted and trimmed.
pub(crate) fn text(cell: &[u8]) -> Cow<'_, [u8]> {
    match fields::unquote(cell.trim_ascii()) {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim_ascii()),
        Cow::Owned(text) => Cow::Owned(text.trim_ascii().to_vec()),
    }
}

/// The number in a cell, if it is one.
pub(crate) fn number(text: &[u8], decimal: Decimal) -> Option<f64> {
    if decimal == Decimal::Point
        && let Some((value, end)) = numbers::number(text, 0)
        && end == text.len()
    {
        return Some(value);
    }
    let plain = plain(std::str::from_utf8(text).ok()?, decimal)?;
    plain.parse().ok()
}

/// Whether a cell is a number in any supported notation.
pub(crate) fn is_number(text: &[u8]) -> bool {
    let is = |decimal| number(text, decimal).is_some();
    is(Decimal::Point) || is(Decimal::Comma)
}

pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Thousands separators: spaces of several widths, apostrophes, and the non-decimal mark.
const GROUPS: [char; 8] = [',', '.', ' ', '\'', '\u{a0}', '\u{2009}', '\u{202f}', '\u{2019}'];

/// Normalizes a number: no thousands separators, and a decimal point.
fn plain(text: &str, decimal: Decimal) -> Option<String> {
    let (sign, digits) = match text.strip_prefix(['-', '\u{2212}']) {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let end = digits.find([decimal.mark(), 'e', 'E']);
    let (whole, rest) = digits.split_at(end.unwrap_or(digits.len()));
    let group = whole.chars().find(|c| GROUPS.contains(c));
    let whole = match group {
        None => whole.to_owned(),
        Some(group) => {
            let mut groups = whole.split(group);
            let first = groups.next().unwrap_or_default();
            let leads = (1..=3).contains(&first.len()) && !first.starts_with('0');
            let fits = leads && groups.all(|group| group.len() == 3);
            fits.then(|| whole.replace(group, ""))?
        }
    };
    // The parser catches any other errors.
    let rest = match decimal {
        Decimal::Point => rest.to_owned(),
        Decimal::Comma if rest.contains('.') => return None,
        Decimal::Comma => rest.replacen(',', ".", 1),
    };
    Some(format!("{sign}{whole}{rest}"))
}

/// A cell's evidence about the decimal separator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Evidence {
    None,
    Is(Decimal),
    /// Ambiguous, as in `1,234`: a decimal or a thousands separator.
    Open,
    /// As in `1.234`: a decimal point, unless another number shows otherwise.
    LikelyPoint,
}

fn evidence(text: &[u8]) -> Evidence {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let count = |mark: u8| digits.iter().filter(|byte| **byte == mark).count();
    let last = digits.iter().rposition(|byte| b".,".contains(byte));
    let Some(last) = last else {
        return Evidence::None;
    };
    let (mark, other) = if digits[last] == b',' {
        (Decimal::Comma, Decimal::Point)
    } else {
        (Decimal::Point, Decimal::Comma)
    };
    if number(text, mark).is_none() && number(text, other).is_none() {
        return Evidence::None;
    }
    let (commas, points) = (count(b','), count(b'.'));
    if commas > 0 && points > 0 {
        return Evidence::Is(mark);
    }
    if commas + points > 1 {
        // Only a thousands separator can repeat.
        return Evidence::Is(other);
    }
    let (whole, fraction) = (&digits[..last], &digits[last + 1..]);
    let is_group = fraction.len() == 3 && (1..=3).contains(&whole.len()) && whole != b"0";
    if !is_group {
        return Evidence::Is(mark);
    }
    if mark == Decimal::Comma { Evidence::Open } else { Evidence::LikelyPoint }
}

/// A note on the first cell like `45.000`, if no cell shows that its point is a decimal point.
pub(crate) fn doubt_about_point<'a>(cells: impl Iterator<Item = Cow<'a, [u8]>>) -> Option<String> {
    let mut first = None;
    for cell in cells {
        match evidence(&cell) {
            Evidence::Is(_) => return None,
            Evidence::LikelyPoint => first = first.or(Some(cell)),
            Evidence::None | Evidence::Open => {}
        }
    }
    let text = String::from_utf8_lossy(first.as_deref()?);
    Some(format!(
        "is read with decimal points; if the point in `{text}` separates thousands, pass --decimal comma"
    ))
}

/// Detects the decimal separator of some cells. Fails if it is ambiguous.
pub(crate) fn decimal<'a>(
    cells: impl Iterator<Item = Cow<'a, [u8]>>,
    delimiter: Option<u8>,
) -> Result<Decimal, String> {
    let (mut found, mut open): (Option<(Decimal, String)>, Option<String>) = (None, None);
    for cell in cells {
        let shown = || String::from_utf8_lossy(&cell).into_owned();
        match (evidence(&cell), &found) {
            (Evidence::None | Evidence::LikelyPoint, _) => {}
            (Evidence::Open, _) => open = open.or_else(|| Some(shown())),
            (Evidence::Is(mark), None) => found = Some((mark, shown())),
            (Evidence::Is(mark), Some((known, _))) if mark == *known => {}
            (Evidence::Is(_), Some((_, other))) => {
                return Err(format!(
                    "`{other}` and `{}` have different decimal separators: pass --decimal point or \
                     --decimal comma",
                    shown()
                ));
            }
        }
    }
    match (found, open, delimiter) {
        (Some((mark, _)), ..) => Ok(mark),
        (None, None, _) => Ok(Decimal::Point),
        // Semicolon delimiters are typical where the comma is the decimal separator.
        (None, Some(_), Some(b';')) => Ok(Decimal::Comma),
        (None, Some(_), Some(b',')) => Ok(Decimal::Point),
        (None, Some(text), _) => Err(format!(
            "`{text}` may have a decimal or thousands separator: pass --decimal comma or \
             --decimal point"
        )),
    }
}

/// The kind of a parsed line.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Row {
    Point,
    /// Only empty cells: missing values, or the padding that spreadsheets write below a table.
    Empty,
    /// A blank line or a comment.
    Ignored,
}

impl Cells {
    /// Whether the first column holds something other than a coordinate.
    pub(crate) fn starts_with_id(&self) -> bool {
        !self.take.contains(&0)
    }

    /// Whether a line that starts with `#` is a row and not a comment.
    pub(crate) fn is_marked_row(&self, line: &[u8]) -> bool {
        self.starts_with_id() && comments::fits(line, self.delimiter, self.width)
    }

    /// Reads the coordinates of a line. With `allow_missing`, a missing one becomes NaN.
    pub(crate) fn parse(
        &self,
        line: &[u8],
        allow_missing: bool,
        row: &mut Vec<f64>,
    ) -> Result<Row, String> {
        row.clear();
        let cells = split(line, self.delimiter);
        if cells.iter().all(|cell| text(cell).is_empty()) {
            return Ok(Row::Empty);
        }
        if cells.len() != self.width {
            if let Some(open) = cells.last().filter(|cell| is_open(cell)) {
                let shown = String::from_utf8_lossy(&open[..open.len().min(20)]);
                return Err(format!(
                    "field {}: the quote before `{}` is not closed on this line",
                    cells.len(),
                    shown.trim_start_matches('"').escape_debug()
                ));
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
    if is_error(text) {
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
    fn decimal_marks_are_found_or_asked_for() {
        let check = |cells: &[&str], delimiter, expected: Option<Decimal>| {
            let cells = cells.iter().map(|cell| Cow::Borrowed(cell.as_bytes()));
            assert_eq!(decimal(cells, Some(delimiter)).ok(), expected);
        };
        check(&["1,5", "1.234,5", "x", "7"], b';', Some(Decimal::Comma));
        check(&["1,234", "1,234.5"], b'\t', Some(Decimal::Point));
        check(&["1,234"], b'\t', None);
        check(&["1,234"], b';', Some(Decimal::Comma));
        check(&["1,234"], b',', Some(Decimal::Point));
        check(&["1,5", "1.5"], b'\t', None);
        check(&["0,123"], b'\t', Some(Decimal::Comma));
        check(&["1.234"], b'\t', Some(Decimal::Point));
        check(&["1.234.567"], b';', Some(Decimal::Comma));
    }

    #[test]
    fn lines_are_read_by_their_cells() {
        let cells =
            Cells { delimiter: Some(b';'), decimal: Decimal::Comma, width: 3, take: vec![2, 0] };
        let mut row = Vec::new();
        let mut parse =
            |line: &str| cells.parse(line.as_bytes(), false, &mut row).map(|_| row.clone());
        assert_eq!(parse("1,5;\"a;b\"; \"2\" "), Ok(vec![2.0, 1.5]));
        assert_eq!(parse(";;"), Ok(vec![]));
        assert_eq!(parse("1;x;"), Err("field 3 is empty".to_owned()));
        assert_eq!(parse("1;x"), Err("has 2 fields where the first point has 3".to_owned()));
        assert!(parse("1;\"open").unwrap_err().contains("the quote before"));
        assert!(parse("#N/A;x;1").unwrap_err().contains("a spreadsheet"));
    }

    #[test]
    fn a_point_before_three_digits_is_in_doubt_until_another_number_settles_it() {
        let doubt = |cells: &[&str]| doubt_about_point(cells.iter().map(|it| it.as_bytes().into()));
        assert!(doubt(&["950", "45.000"]).unwrap().contains("`45.000`"));
        assert_eq!(doubt(&["45.000", "0.5"]), None);
        assert_eq!(doubt(&["950"]), None);
    }
}
