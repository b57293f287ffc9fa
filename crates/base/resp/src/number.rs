//! Parsing and formatting of numbers in the protocol.

/// Parses a decimal integer as strictly as Redis: no sign but `-`, no leading zero, no spaces, no
/// overflow.
///
/// The result must format as the same bytes: only then may a value be stored as a number.
#[must_use]
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    let mut number: i64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        // Built as a negative number: the negative range is one larger.
        number = number.checked_mul(10)?.checked_sub(i64::from(digit - b'0'))?;
    }
    if negative { Some(number) } else { number.checked_neg() }
}

/// The maximum number of digits of a `u64`.
pub const U64_DIGITS_MAX: usize = 20;

/// Writes `number` in decimal at the end of `buffer` and returns the written part.
#[must_use]
pub fn format_u64(mut number: u64, buffer: &mut [u8; U64_DIGITS_MAX]) -> &[u8] {
    let mut start = buffer.len();
    loop {
        start -= 1;
        let digit = (number % 10) as u8;
        buffer[start] = b'0' + digit;
        number /= 10;
        if number == 0 {
            return &buffer[start..];
        }
    }
}

/// A double that is a whole number from 0 to 2^53, and so is formatted as one.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the result is compared with the number"
)]
pub(crate) fn as_natural(number: f64) -> Option<u64> {
    let whole = number as u64;
    (whole <= 1 << 53 && (whole as f64).to_bits() == number.to_bits()).then_some(whole)
}

/// Formats a double as Redis 7.2 does: the shortest digits that read back as the same number, in
/// scientific notation if the plain form would need many zeros or decimals.
#[must_use]
pub fn format_f64(number: f64) -> String {
    const PLAIN_INTEGER_MAX: f64 = (1_u64 << 62) as f64;
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number.fract() == 0.0 && number.abs() <= PLAIN_INTEGER_MAX {
        #[expect(clippy::cast_possible_truncation, reason = "it is whole, and in range")]
        let integer = number as i64;
        return match integer {
            0 if number.is_sign_negative() => "-0".to_owned(),
            _ => integer.to_string(),
        };
    }
    // Finding the digits is most of the work, so every form is made from one conversion.
    let mut text = format!("{number:e}");
    let Some(end) = text.bytes().rposition(|byte| byte == b'e') else {
        return text;
    };
    let exponent = parse_i64(&text.as_bytes()[end + 1..]).unwrap_or_default();
    let digits = text[..end].bytes().filter(u8::is_ascii_digit);
    // The power of ten of the last digit.
    let scale = digits.fold(exponent + 1, |scale, _| scale - 1);
    let is_plain = (-6..=7).contains(&scale) || (scale < 0 && exponent.abs() < 4);
    if !is_plain {
        if exponent >= 0 {
            text.insert(end + 1, '+');
        }
        return text;
    }
    text.truncate(end);
    text.retain(|it| it != '.');
    let first = usize::from(number < 0.0);
    match usize::try_from(exponent) {
        Ok(_) if scale >= 0 => text.extend((0..scale).map(|_| '0')),
        Ok(exponent) => text.insert(first + exponent + 1, '.'),
        Err(_) => {
            (exponent..0).for_each(|_| text.insert(first, '0'));
            text.insert(first + 1, '.');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_redis_reads() {
        for number in [0, 1, -1, 7, 10, 123_456, i64::MAX, i64::MIN, i64::MIN + 1] {
            assert_eq!(parse_i64(number.to_string().as_bytes()), Some(number));
        }
        for text in [
            "",
            "-",
            "+1",
            "-0",
            "00",
            "01",
            " 1",
            "1 ",
            "1a",
            "0x10",
            "9223372036854775808",
            "-9223372036854775809",
            "99999999999999999999999",
        ] {
            assert_eq!(parse_i64(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn writes_all_digits() {
        for number in [0, 9, 10, 99, 100, 12_345, u64::MAX] {
            let mut buffer = [0; U64_DIGITS_MAX];
            assert_eq!(format_u64(number, &mut buffer), number.to_string().as_bytes());
        }
    }

    #[test]
    fn a_double_has_the_shortest_digits_in_either_form() {
        for digits in 2..=18 {
            for exponent in -30..30 {
                let text = format!("{}e{exponent}", &"-12305678901234567"[..digits]);
                let negative: f64 = text.parse().unwrap();
                for number in [negative, -negative] {
                    let found = format_f64(number);
                    assert_eq!(found.parse(), Ok(number));
                    if found.contains('e') {
                        assert_eq!(found.contains('+'), number.abs() >= 1.0);
                        assert_eq!(found.replace('+', ""), format!("{number:e}"));
                    } else if found.contains('.') {
                        assert_eq!(found, number.to_string());
                    }
                }
            }
        }
    }
}
