//! Integers and floats as decimal text, eight digits at a time.

use crate::table::number::millionths;

const EIGHT_DIGITS: u64 = 100_000_000;
const ASCII_ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);

#[inline(always)]
pub(super) fn write_integer(number: i64, out: &mut Vec<u8>) {
    if number < 0 {
        out.push(b'-');
    }
    write_unsigned(number.unsigned_abs(), out);
}

#[inline(always)]
pub(super) fn write_unsigned(number: u64, out: &mut Vec<u8>) {
    if number >= EIGHT_DIGITS {
        return write_long(number, out);
    }
    write_last(digits(number), leading_zeros(digits(number)), out);
}

fn write_long(number: u64, out: &mut Vec<u8>) {
    write_unsigned(number / EIGHT_DIGITS, out);
    write_last(digits(number % EIGHT_DIGITS), 0, out);
}

/// Writes the last `count` digits of a number, with leading zeros. `count` is at least 1.
pub(super) fn write_digits(number: u64, count: usize, out: &mut Vec<u8>) {
    if count > 8 {
        write_digits(number / EIGHT_DIGITS, count - 8, out);
    }
    let skipped = 8_usize.saturating_sub(count);
    write_last(digits(number % EIGHT_DIGITS), skipped, out);
}

/// Writes the shortest text that reads back as this finite number, as JSON does.
#[inline(always)]
pub(super) fn write_float(number: f64, out: &mut Vec<u8>) {
    // Smaller numbers are written with an exponent, and zero has a sign.
    let Some(plain @ 1_000..) = millionths(number).map(i64::unsigned_abs) else {
        return write_any_float(number, out);
    };
    if number < 0.0 {
        out.push(b'-');
    }
    write_unsigned(plain / 1_000_000, out);
    out.push(b'.');
    let fraction = digits(plain % 1_000_000 * 100);
    write_last(fraction, 0, out);
    out.truncate(out.len() - (fraction | 1).leading_zeros() as usize / 8);
}

/// Writes what [`write_float`] does for the [`widen`]ed number.
#[inline]
pub(super) fn write_single(number: f32, out: &mut Vec<u8>) {
    // Floats and doubles change to an exponent at different sizes.
    if (1e-4..1e12).contains(&number.abs()) {
        return serde_json::to_writer(out, &number)
            .expect("writing a number to memory cannot fail");
    }
    write_float(widen(number), out);
}

/// The double with the same shortest decimal text: 0.1, where a cast gives 0.10000000149011612.
pub(super) fn widen(value: f32) -> f64 {
    if !value.is_finite() {
        return value.into();
    }
    let mut text = std::io::Cursor::new([0; 32]);
    serde_json::to_writer(&mut text, &value).expect("a float has at most 24 characters");
    let text = &text.get_ref()[..usize::try_from(text.position()).expect("at most 32")];
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.expect("a finite float is written as a number")
}

/// The digits before and after the point of a short number in JSON's plain notation.
#[inline]
pub(crate) fn plain_digits(text: &[u8]) -> Option<[usize; 2]> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let whole = unsigned.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let fraction = match &unsigned[whole..] {
        [] => 0,
        [b'.', digits @ ..] if !digits.is_empty() && digits.iter().all(u8::is_ascii_digit) => {
            digits.len()
        }
        _ => return None,
    };
    (text.len() < 40 && (whole == 1 || whole > 1 && unsigned[0] != b'0'))
        .then_some([whole, fraction])
}

fn write_any_float(number: f64, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &number).expect("writing a number to memory cannot fail");
}

/// The eight digits of a number below 10^8, one to a byte, the first in the lowest byte.
#[inline(always)]
const fn digits(number: u64) -> u64 {
    // Each step halves all lanes at once, and divides by multiplying with a reciprocal.
    let fours = (number / 10_000) | ((number % 10_000) << 32);
    let high = (fours.wrapping_mul(10_486) >> 20) & 0x0000_007f_0000_007f;
    let twos = high | (fours.wrapping_sub(high.wrapping_mul(100)) << 16);
    let high = (twos.wrapping_mul(103) >> 10) & 0x000f_000f_000f_000f;
    high | (twos.wrapping_sub(high.wrapping_mul(10)) << 8)
}

/// At most seven, so that zero keeps a digit.
#[inline(always)]
const fn leading_zeros(digits: u64) -> usize {
    (digits | 1 << 56).trailing_zeros() as usize / 8
}

/// Writes eight digits but the first `skipped`, with one store instead of a call to `memcpy`.
#[inline(always)]
fn write_last(digits: u64, skipped: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&((digits | ASCII_ZEROS) >> (8 * skipped)).to_le_bytes());
    out.truncate(out.len() - skipped);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_float_keeps_its_digits_and_its_value() {
        assert_eq!(widen(19.99).to_string(), "19.99");
        let floats = (0..=u32::MAX).step_by(100_003).chain([1 << 31]).map(f32::from_bits);
        for float in floats.filter(|it| it.is_finite()) {
            let (mut single, mut double) = (Vec::new(), Vec::new());
            write_single(float, &mut single);
            write_float(widen(float), &mut double);
            assert_eq!(single, double, "{float}");
            let back: f32 = str::from_utf8(&single).unwrap().parse().unwrap();
            assert_eq!(back.to_bits(), float.to_bits());
        }
    }

    fn text(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn numbers_are_written_as_the_libraries_write_them() {
        let mut prng = stdx::Prng::from_seed(6);
        let random = (0..10_000).map(|_| prng.next_u64().cast_signed() >> prng.index(64));
        let edges = (0..19).flat_map(|power| [10_i64.pow(power) - 1, 10_i64.pow(power)]);
        let lanes = (0..10_000).map(|four| four * 10_001);
        let all = random.chain(edges).chain(lanes).chain([i64::MIN, i64::MAX]);
        for (number, count) in all.zip((1..=18).cycle()) {
            assert_eq!(text(|out| write_integer(number, out)), number.to_string());
            let padded = format!("{:020}", number.unsigned_abs());
            let found = text(|out| write_digits(number.unsigned_abs(), count, out));
            assert_eq!(found, padded[20 - count..]);
            let float: f64 = format!("{number}e-{}", count / 2).parse().unwrap();
            for float in [float, -float] {
                let expected = serde_json::to_string(&float).unwrap();
                assert_eq!(text(|out| write_float(float, out)), expected);
            }
        }
    }
}
