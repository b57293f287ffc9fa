//! Parses lines of numbers separated by commas, semicolons or whitespace.
//!
//! A number with at most 15 digits and a small exponent, the common case, is converted with one
//! exact division or multiplication; the others go to the standard library. Both round correctly.

use crate::input::cells::wrong;
use crate::input::objection;

/// Powers of ten that `f64` holds exactly.
const TENS: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16,
    1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
];
/// Integers up to this are exact as well.
const EXACT_MAX: u64 = 1 << 53;

pub(super) const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r')
}

/// Splits a line into numbers. An error names the invalid field and the reason.
pub(crate) fn parse(line: &[u8], row: &mut Vec<f64>) -> Result<(), String> {
    row.clear();
    let mut at = skip_spaces(line, 0);
    loop {
        let Some((value, end)) = number_at(line, at) else {
            return Err(not_a_number(line, at, row.len() + 1));
        };
        if let Some(what) = objection(value) {
            return Err(format!("field {}: {what}", row.len() + 1));
        }
        row.push(value);
        at = skip_spaces(line, end);
        match line.get(at) {
            None => return Ok(()),
            Some(b',' | b';') => at = skip_spaces(line, at + 1),
            Some(_) if at > end => {}
            Some(_) => return Err(not_a_number(line, end, row.len())),
        }
    }
}

fn skip_spaces(line: &[u8], mut at: usize) -> usize {
    while line.get(at).is_some_and(|&byte| is_space(byte)) {
        at += 1;
    }
    at
}

fn not_a_number(line: &[u8], at: usize, field: usize) -> String {
    const SHOWN: usize = 40;
    let is_end = |byte: &u8| matches!(byte, b',' | b';') || is_space(*byte);
    let start = line[..at].iter().rposition(is_end).map_or(0, |before| before + 1);
    let text = &line[start..];
    let text = &text[..text.iter().position(is_end).unwrap_or(text.len()).min(SHOWN)];
    format!("field {field}{}", wrong(text))
}

/// A number at `at`, and where it ends.
pub(super) fn number(line: &[u8], at: usize) -> Option<(f64, usize)> {
    number_at(line, at)
}

/// The same within [`parse`], which takes a quarter longer if this is a call.
#[inline(always)]
fn number_at(line: &[u8], at: usize) -> Option<(f64, usize)> {
    let mut cursor = at;
    let negative = line.get(at) == Some(&b'-');
    cursor += usize::from(negative || line.get(at) == Some(&b'+'));
    let mut mantissa = 0u64;
    let first = cursor;
    while let Some(digit) = digit(line, cursor) {
        mantissa = mantissa.wrapping_mul(10).wrapping_add(digit);
        cursor += 1;
    }
    let mut digits = cursor - first;
    let mut scale = 0;
    if line.get(cursor) == Some(&b'.') {
        cursor += 1;
        let first = cursor;
        while let Some(digit) = digit(line, cursor) {
            mantissa = mantissa.wrapping_mul(10).wrapping_add(digit);
            cursor += 1;
        }
        scale = cursor - first;
        digits += scale;
    }
    let simple = !line.get(cursor).is_some_and(|&byte| byte.is_ascii_alphabetic());
    if simple && digits > 0 && digits <= 19 && mantissa <= EXACT_MAX && scale < TENS.len() {
        let value = mantissa as f64 / TENS[scale];
        return Some((if negative { -value } else { value }, cursor));
    }
    let ends = |&byte: &u8| matches!(byte, b',' | b';') || is_space(byte);
    let end = line[at..].iter().position(ends).map_or(line.len(), |length| at + length);
    let text = std::str::from_utf8(&line[at..end]).ok()?;
    Some((text.parse().ok()?, end))
}

fn digit(line: &[u8], at: usize) -> Option<u64> {
    let digit = line.get(at)?.wrapping_sub(b'0');
    (digit < 10).then_some(u64::from(digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, expected: Result<&[f64], &str>) {
        let mut row = Vec::new();
        let result = parse(line.as_bytes(), &mut row).map(|()| row);
        assert_eq!(result.as_deref().map_err(String::as_str), expected, "{line}");
    }

    #[test]
    fn lines_in_many_styles() {
        check("0.4, 7.2 ", Ok(&[0.4, 7.2]));
        check("0.4,7.2\r", Ok(&[0.4, 7.2]));
        check(" 1;-2;+3.5", Ok(&[1.0, -2.0, 3.5]));
        check("1 2\t3", Ok(&[1.0, 2.0, 3.0]));
        check("1e3,-2.5E-4,.5,5.", Ok(&[1000.0, -0.00025, 0.5, 5.0]));
    }

    #[test]
    fn what_is_wrong_is_named() {
        check("1,,2", Err("field 2 is empty"));
        check("1,2,", Err("field 3 is empty"));
        check("1,abc,2", Err("field 2: `abc` is not a number"));
        check("1,2x", Err("field 2: `2x` is not a number"));
        check("1-2", Err("field 1: `1-2` is not a number"));
        check("1,nan", Err("field 2: `NaN` is not a finite number"));
        check("inf,1", Err("field 1: `inf` is not a finite number"));
        check("1e300", Err("field 1: 1e300 is too large: the limit is 1e15, rescale the data"));
        check("", Err("field 1 is empty"));
    }

    #[test]
    fn numbers_are_rounded_as_the_standard_library_does() {
        let mut prng = stdx::Prng::from_seed(1);
        for _ in 0..20_000 {
            let value = f64::from_bits(prng.next_u64());
            let digits = prng.index(20);
            for text in [
                format!("{value:e}"),
                format!("{:.digits$}", prng.next_u64() as f64 / 1e17),
                format!("{}", prng.next_u64() >> prng.index(60)),
                format!("-0.{:021}", prng.next_u64()),
            ] {
                let expected: f64 = text.parse().unwrap();
                let (found, end) = number(text.as_bytes(), 0).unwrap();
                assert!(found == expected || expected.is_nan(), "{text}");
                assert!(end == text.len() || expected.is_nan(), "{text}");
            }
        }
    }
}
