//! Recognizing columns of numbers or dates that are formatted for display. They are text, and
//! text order would give a plausible but wrong minimum, maximum or ranking.

use crate::table::sample::is_missing;
use crate::table::{Cell, Kind};

/// Why a column with these sampled values cannot be ordered, if most of them are numbers or dates
/// and some are formatted.
pub(super) fn obstacle<'a, 'b: 'a>(cells: impl Iterator<Item = &'a Cell<'b>>) -> Option<String> {
    let (mut all, mut values, mut first) = (0, 0, None);
    for cell in cells.filter(|cell| !is_missing(cell)) {
        let advice = advice(cell);
        all += 1;
        values += usize::from(advice.is_some() || cell.inferred() == Kind::Number);
        first = first.or_else(|| Some((cell, advice?)));
    }
    let (cell, advice) = first.filter(|_| 2 * values > all)?;
    let text = String::from_utf8_lossy(cell.text());
    Some(format!("it has values like `{text:.80}`; {advice}"))
}

fn advice(cell: &Cell<'_>) -> Option<&'static str> {
    let text = str::from_utf8(cell.text().trim_ascii()).ok()?;
    if is_date_with_year_last(text) {
        return Some("write dates as YYYY-MM-DD");
    }
    if matches!(text, "#DIV/0!" | "#VALUE!" | "#REF!" | "#NUM!" | "#NAME?") {
        return Some("if that marks a missing value in CSV, pass it as --arg null=TEXT");
    }
    is_formatted_number(text).then_some("write numbers as in -1234.5, without units or grouping")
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

/// Whether text is like `31.01.2024`, `1/31/2024 9:30 AM` or `Jan 31, 2024`.
fn is_date_with_year_last(text: &str) -> bool {
    const MONTHS: &[u8] = b"janfebmaraprmayjunjulaugsepoctnovdec";
    let is_day_or_month = |word: &str| match word.as_bytes().first_chunk::<3>() {
        Some(start) => MONTHS.chunks(3).any(|it| it.eq_ignore_ascii_case(start)),
        None => word.parse::<u8>().is_ok(),
    };
    let is_year = |word: &str| matches!(word.parse::<u16>(), Ok(1900..=2100));
    let words = text.split([' ', ',', '-', '.', '/']);
    let mut words = words.filter(|word| !word.is_empty());
    words.next().is_some_and(is_day_or_month)
        && words.next().is_some_and(is_day_or_month)
        && words.next().is_some_and(is_year)
        && words.next().is_none_or(|time| time.contains(':'))
}
