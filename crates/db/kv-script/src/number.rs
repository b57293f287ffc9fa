//! Lua numbers as text and as integers.

/// Truncates towards zero. Out of range, the result is `i64::MIN`, as Redis's is on x86-64.
#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
pub(crate) fn truncate(number: f64) -> i64 {
    if number.abs() < -(i64::MIN as f64) { number as i64 } else { i64::MIN }
}

/// The number as an integer, if it is one.
pub(crate) fn exact(number: f64) -> Option<i64> {
    let integer = truncate(number);
    (integer as f64 == number).then_some(integer)
}

/// As C's `%.{precision}g`.
pub(crate) fn general(number: f64, precision: usize) -> String {
    let Some((digits, exponent)) = digits_of(&format!("{number:.*e}", precision - 1)) else {
        return not_finite(number);
    };
    let is_plain = exponent >= -4 && usize::try_from(exponent).unwrap_or(0) < precision;
    layout(number, &digits, exponent, (!is_plain).then_some(2))
}

/// As Redis writes an argument of `redis.call`: the shortest text that reads back exactly.
pub(crate) fn shortest(number: f64) -> String {
    if let Some(integer) = exact(number).filter(|it| it.unsigned_abs() <= 1 << 62) {
        return integer.to_string();
    }
    let Some((digits, exponent)) = digits_of(&format!("{number:e}")) else {
        return not_finite(number);
    };
    let last_place = exponent + 1 - i32::try_from(digits.len()).unwrap_or(0);
    let is_plain = (-6..8).contains(&last_place) || last_place < 0 && exponent.abs() < 4;
    layout(number, &digits, exponent, (!is_plain).then_some(1))
}

fn not_finite(number: f64) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" })
}

/// The significant digits and the exponent of a finite number in scientific notation.
fn digits_of(scientific: &str) -> Option<(String, i32)> {
    let (mantissa, exponent) = scientific.split_once('e')?;
    let mut digits = mantissa.replace(['-', '.'], "");
    digits.truncate(digits.trim_end_matches('0').len().max(1));
    Some((digits, exponent.parse().ok()?))
}

/// Places the decimal point; with `exponent_width`, after the first digit.
fn layout(number: f64, digits: &str, exponent: i32, exponent_width: Option<usize>) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    let size = exponent.unsigned_abs() as usize;
    if let Some(width) = exponent_width {
        let (first, rest) = digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        let direction = if exponent < 0 { '-' } else { '+' };
        format!("{sign}{first}{point}{rest}e{direction}{size:0width$}")
    } else if exponent < 0 {
        format!("{sign}0.{}{digits}", "0".repeat(size - 1))
    } else if digits.len() <= size + 1 {
        format!("{sign}{digits}{}", "0".repeat(size + 1 - digits.len()))
    } else {
        format!("{sign}{}.{}", &digits[..=size], &digits[size + 1..])
    }
}
