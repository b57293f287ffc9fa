//! Redis-compatible parsing and formatting of numbers.

/// Parses an integer as Redis's `string2ll` does: an optional minus and digits only, without
/// leading zeros, within 64 bits.
#[must_use]
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut magnitude = 0_u64;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        magnitude = magnitude * 10 + u64::from(digit - b'0');
    }
    if negative { 0_i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}

/// Formats an integer in decimal.
#[must_use]
pub fn format_i64(number: i64) -> String {
    number.to_string()
}

/// Parses a double as Redis parses a score: decimal, hexadecimal or `inf`, without leading space.
/// Refuses NaN, and a number that overflows or rounds to zero.
#[must_use]
pub(crate) fn parse_f64(text: &[u8]) -> Option<f64> {
    // Most scores are whole numbers, and up to 15 digits are exact.
    let append = |number: u64, byte: &u8| {
        let digit = u64::from(*byte).wrapping_sub(b'0'.into());
        (digit < 10).then(|| number.wrapping_mul(10).wrapping_add(digit))
    };
    if (1..=15).contains(&text.len())
        && let Some(number) = text.iter().try_fold(0, append)
    {
        return Some(number as f64);
    }
    let (number, is_in_range) = parse_c_double(text)?;
    is_in_range.then_some(number)
}

/// Parses a double as Redis parses the bound of a score range. Unlike [`parse_f64`], this skips
/// leading space, reads the empty string as zero, and rounds a number that is out of range.
#[must_use]
pub(crate) fn parse_f64_lenient(text: &[u8]) -> Option<f64> {
    if text.is_empty() {
        return Some(0.0);
    }
    parse_c_double(text.trim_ascii_start()).map(|(number, _)| number)
}

/// The syntax of C's `strtod`, without NaN. Also returns whether the number is in range.
fn parse_c_double(text: &[u8]) -> Option<(f64, bool)> {
    let (sign, rest) = match text {
        [b'-', rest @ ..] => (-1.0, rest),
        [b'+', rest @ ..] => (1.0, rest),
        rest => (1.0, rest),
    };
    let (magnitude, is_zero) = match rest {
        [b'0', b'x' | b'X', digits @ ..] => parse_hexadecimal(str::from_utf8(digits).ok()?)?,
        [b'0'..=b'9' | b'.', ..] => {
            let mut mantissa = rest.iter().take_while(|it| !it.eq_ignore_ascii_case(&b'e'));
            let is_zero = mantissa.all(|it| matches!(it, b'0' | b'.'));
            (str::from_utf8(rest).ok()?.parse().ok()?, is_zero)
        }
        _ if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") => {
            return Some((sign * f64::INFINITY, true));
        }
        _ => return None,
    };
    let is_in_range = magnitude.is_finite() && (magnitude != 0.0 || is_zero);
    Some((sign * magnitude, is_in_range))
}

/// Parses what follows `0x`. Also returns whether all digits are zero.
fn parse_hexadecimal(text: &str) -> Option<(f64, bool)> {
    const EXPONENT_MAX: i64 = 1_200;
    let (digits, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let places = i64::try_from(fraction.len()).ok()?;
    let mut exponent = i64::from(exponent.parse::<i32>().ok()?) - 4 * places;
    let mut mantissa = 0_u64;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u64::from(digit.to_digit(16)?);
        if mantissa >> 60 == 0 {
            mantissa = mantissa << 4 | digit;
        } else {
            // Further digits only break a tie in rounding.
            mantissa |= u64::from(digit != 0);
            exponent += 4;
        }
    }
    let factor = if exponent < 0 { 0.5 } else { 2.0 };
    let steps = 0..exponent.abs().min(EXPONENT_MAX);
    let number = steps.fold(mantissa as f64, |number, _| number * factor);
    Some((number, mantissa == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_have_the_syntax_of_strtod() {
        for (text, strict, lenient) in [
            ("1.5", Some(1.5), Some(1.5)),
            ("+.5e1", Some(5.0), Some(5.0)),
            ("-5.", Some(-5.0), Some(-5.0)),
            ("0e999", Some(0.0), Some(0.0)),
            ("0x1.8p1", Some(3.0), Some(3.0)),
            ("-0X10", Some(-16.0), Some(-16.0)),
            ("Infinity", Some(f64::INFINITY), Some(f64::INFINITY)),
            ("1e999", None, Some(f64::INFINITY)),
            ("1e-999", None, Some(0.0)),
            ("", None, Some(0.0)),
            (" 1", None, Some(1.0)),
        ] {
            assert_eq!(parse_f64(text.as_bytes()), strict, "{text}");
            assert_eq!(parse_f64_lenient(text.as_bytes()), lenient, "{text}");
        }
        for text in ["nan", "-nan", "1 ", " ", ".", "--1", "1e", "0x", "0x1p", "in"] {
            assert_eq!(parse_f64_lenient(text.as_bytes()), None, "{text}");
        }
    }
}
