//! Recognizing columns of numbers or dates that are formatted for display. They are text, and
//! text order would give a plausible but wrong minimum, maximum or ranking.

use crate::fields;
use crate::table::number::Number;
use crate::table::sample::is_missing;
use crate::table::{Cell, Kind};

/// The fewest digits of an international phone number.
const PHONE_DIGITS_MIN: usize = 7;

/// Why a column with these sampled values cannot be ordered, if most of them are numbers or dates
/// and some are formatted.
pub(super) fn obstacle<'a, 'b: 'a>(
    cells: impl Iterator<Item = &'a Cell<'b>> + Clone,
) -> Option<String> {
    let is_negative =
        |cell: &Cell<'_>| cell.text().starts_with(b"-") && cell.inferred() == Kind::Number;
    let has_negative = cells.clone().any(is_negative);
    let (mut all, mut values, mut first) = (0, 0, None);
    for cell in cells.filter(|cell| !is_missing(cell)) {
        let advice = advice(cell, has_negative);
        all += 1;
        values += usize::from(advice.is_some() || cell.inferred() == Kind::Number);
        first = first.or_else(|| Some((cell, advice?)));
    }
    let (cell, advice) = first.filter(|_| 2 * values > all)?;
    let text = String::from_utf8_lossy(cell.text());
    Some(format!("it has values like `{text:.80}`; {advice}"))
}

/// How to write a formatted number or date so that it can be read.
pub(crate) fn advice(cell: &Cell<'_>, has_negative: bool) -> Option<&'static str> {
    let text = str::from_utf8(cell.text().trim_ascii()).ok()?;
    if is_date_with_year_last(text) {
        return Some("write dates as YYYY-MM-DD");
    }
    if fields::starts_with_formula_error(text.as_bytes()) {
        return Some("if that marks a missing value in CSV, pass it as --arg null=TEXT");
    }
    let unsigned = text.strip_prefix('+');
    if let Some(digits) = unsigned.filter(|_| Number::parse(text.as_bytes()).is_some()) {
        let is_phone =
            digits.len() >= PHONE_DIGITS_MIN && digits.bytes().all(|byte| byte.is_ascii_digit());
        return (has_negative || !is_phone).then_some("write numbers without a plus sign");
    }
    is_formatted_number(unsigned.unwrap_or(text))
        .then_some("write numbers as in -1234.5, without units or grouping")
}

/// Whether text is like `1,234.5`, `9,5`, `$3`, `7 %`, `(40)` or `40-`, or has a typographic minus.
fn is_formatted_number(text: &str) -> bool {
    // The euro, pound and yen signs, and the minus sign.
    const MARKS: [char; 7] = [',', '%', '$', '\u{20ac}', '\u{a3}', '\u{a5}', '\u{2212}'];
    let bracketed = text.strip_prefix('(').and_then(|it| it.strip_suffix(')'));
    let negative = bracketed.or_else(|| text.strip_suffix('-'));
    let is_part = |it: char| {
        it.is_ascii_digit() || it.is_whitespace() || MARKS.contains(&it) || "-.".contains(it)
    };
    negative.unwrap_or(text).chars().all(is_part)
        && text.contains(|it: char| it.is_ascii_digit())
        && (negative.is_some() || text.contains(MARKS))
}

/// Whether text is like `31.01.2024`, `1/31/24 9:30 AM` or `Jan 31, 2024`.
fn is_date_with_year_last(text: &str) -> bool {
    const MONTHS: &[u8] = b"janfebmaraprmayjunjulaugsepoctnovdec";
    let is_day_or_month = |word: &str| match word.as_bytes().first_chunk::<3>() {
        Some(start) => MONTHS.chunks(3).any(|it| it.eq_ignore_ascii_case(start)),
        None => word.parse::<u8>().is_ok(),
    };
    let is_year = |word: &str| matches!(word.parse::<u16>(), Ok(1900..=2100));
    let words = text.split([' ', ',', '-', '.', '/']);
    let mut words = words.filter(|word| !word.is_empty());
    let (Some(first), Some(second), Some(year)) = (words.next(), words.next(), words.next()) else {
        return false;
    };
    is_day_or_month(first)
        && is_day_or_month(second)
        && (is_year(year) || is_short_date([first, second, year], text.contains('/')))
        && words.next().is_none_or(|time| time.contains(':'))
}

/// Whether a day and a month, in any order, and a two-digit year are a date. Without slashes or a
/// month's name, they need two digits each: `1.2.10` is a version.
fn is_short_date([first, second, year]: [&str; 3], has_slash: bool) -> bool {
    let is_date = match (first.parse::<u8>(), second.parse::<u8>()) {
        (Ok(1..=31), Ok(1..=12)) | (Ok(1..=12), Ok(1..=31)) => {
            has_slash || (first.len() == 2 && second.len() == 2)
        }
        (Ok(1..=31), Err(_)) | (Err(_), Ok(1..=31)) => true,
        _ => false,
    };
    is_date && year.len() == 2 && year.bytes().all(|byte| byte.is_ascii_digit())
}
