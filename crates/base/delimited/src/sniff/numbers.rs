//! The notation of numbers: decimal marks and thousands separators.

use std::borrow::Cow;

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

/// Thousands separators: spaces of several widths, apostrophes, and the non-decimal mark.
const GROUPS: [char; 8] = [',', '.', ' ', '\'', '\u{a0}', '\u{2009}', '\u{202f}', '\u{2019}'];

/// Whether text is a number with this decimal separator, and possibly thousands separators.
#[must_use]
pub fn is_number(text: &[u8], decimal: Decimal) -> bool {
    plain_number(text, decimal).is_some_and(|plain| plain.parse::<f64>().is_ok())
}

/// Whether text is a number in any notation.
#[must_use]
pub fn is_any_number(text: &[u8]) -> bool {
    is_number(text, Decimal::Point) || is_number(text, Decimal::Comma)
}

/// How pandas, R, spreadsheets and databases write a missing value, in any case.
const MISSING: [&[u8]; 11] =
    [b"", b"NA", b"N/A", b"#N/A", b"<NA>", b"NaN", b"-NaN", b"null", b"None", b"\\N", b"?"];

/// Whether a cell stands for a missing value.
#[inline]
#[must_use]
pub fn is_missing(text: &[u8]) -> bool {
    MISSING.iter().any(|mark| mark.eq_ignore_ascii_case(text))
}

/// Normalizes a number: no thousands separators, and a decimal point. The result is not checked.
#[must_use]
pub fn plain_number(text: &[u8], decimal: Decimal) -> Option<String> {
    let text = str::from_utf8(text).ok()?;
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
    if !is_number(text, mark) && !is_number(text, other) {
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

/// The refusal of the first cell like `45.000`, if no cell shows that its point is a decimal point.
pub fn doubt_about_point<'a>(cells: impl Iterator<Item = Cow<'a, [u8]>>) -> Option<String> {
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
        "the point in `{text}` may separate decimals or thousands: pass --decimal point, or \
         --decimal comma for thousands"
    ))
}

/// What the points in numbers like `45.000` are.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Points {
    /// Decimal points, unless a number with a comma shows otherwise.
    Decimal,
    /// Thousands separators.
    Thousands,
    /// Either, so the table is refused with this message.
    Doubtful(String),
}

/// Judges the columns of numbers in a table. `delimiter` is `None` if it has only one column.
///
/// Where a point separates thousands, spreadsheets write semicolons or tabs, and never commas or
/// blanks. Programs write tabs too, but their third decimal is not always a zero.
pub fn points<'a>(
    columns: &[impl Iterator<Item = &'a [u8]> + Clone],
    delimiter: Option<u8>,
) -> Points {
    let cells = || columns.iter().cloned().flatten();
    let Some(doubt) = doubt_about_point(cells().map(Cow::Borrowed)) else {
        return Points::Decimal;
    };
    let is_grouped = columns.iter().cloned().any(has_thousands_points);
    let is_round = |cell: &[u8]| evidence(cell) != Evidence::LikelyPoint || cell.ends_with(b"0");
    match delimiter {
        Some(b';') if is_grouped => Points::Thousands,
        Some(b';') => Points::Doubtful(doubt),
        _ if is_grouped => Points::Doubtful(doubt),
        Some(b',' | b' ') => Points::Decimal,
        _ if cells().all(is_round) => Points::Doubtful(doubt),
        _ => Points::Decimal,
    }
}

/// Whether a column's points separate thousands, because it has cells like both `45.000` and `800`.
///
/// A program that writes three decimals would write `800.000`, and any other would write `45`.
fn has_thousands_points<'a>(column: impl Iterator<Item = &'a [u8]>) -> bool {
    let (mut has_padded, mut has_bare) = (false, false);
    for cell in column {
        let digits = cell.strip_prefix(b"-").unwrap_or(cell);
        match evidence(cell) {
            Evidence::Is(Decimal::Point) => return false,
            Evidence::LikelyPoint => has_padded |= cell.ends_with(b"0"),
            // Programs that pad their decimals often write a plain zero.
            Evidence::None if digits == b"0" || digits.is_empty() => {}
            Evidence::None if digits.iter().all(u8::is_ascii_digit) => {
                if digits.len() > 3 {
                    return false;
                }
                has_bare = true;
            }
            Evidence::None | Evidence::Open | Evidence::Is(Decimal::Comma) => {}
        }
    }
    has_padded && has_bare
}

/// Detects the decimal separator of some cells.
///
/// # Errors
///
/// A message for the user, if it is ambiguous.
pub fn decimal<'a>(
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

#[cfg(test)]
mod tests {
    use super::*;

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
    fn padded_groups_beside_bare_integers_are_thousands() {
        let is_grouped = |cells: &str| has_thousands_points(cells.split(' ').map(str::as_bytes));
        assert!(is_grouped("45.000 1.200 800"));
        assert!(is_grouped("-1.250 -7"));
        for other in ["45.000 1.200", "1.234 800", "45.000 0", "45.000 800 0.5", "45.000 8 1200"] {
            assert!(!is_grouped(other), "{other}");
        }
    }

    #[test]
    fn round_numbers_are_in_doubt_wherever_a_spreadsheet_may_have_written_them() {
        let is_refused = |cells: &str, delimiter| {
            matches!(points(&[cells.split(' ').map(str::as_bytes)], delimiter), Points::Doubtful(_))
        };
        for delimiter in [None, Some(b'\t'), Some(b'|')] {
            assert!(is_refused("45.000", delimiter) && is_refused("45.000 1.200", delimiter));
            assert!(!is_refused("45.000 1.234", delimiter) && !is_refused("45.000 0.5", delimiter));
        }
        assert!(!is_refused("45.000", Some(b',')) && !is_refused("45.000", Some(b' ')));
        assert!(is_refused("45.000 800", Some(b',')) && is_refused("1.234", Some(b';')));
    }

    #[test]
    fn a_point_before_three_digits_is_in_doubt_until_another_number_settles_it() {
        let doubt = |cells: &[&str]| doubt_about_point(cells.iter().map(|it| it.as_bytes().into()));
        assert!(doubt(&["950", "45.000"]).unwrap().contains("`45.000`"));
        assert_eq!(doubt(&["45.000", "0.5"]), None);
        assert_eq!(doubt(&["950"]), None);
    }
}
