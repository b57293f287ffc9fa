//! Decimal numbers with the precision of Redis on x86-64.
//!
//! `INCRBYFLOAT` computes in C's `long double`, with a 64-bit mantissa, and prints 17 decimals.
//! With Rust's `f64` (53 bits) 10.5 + 0.1 would print 10.59999999999999964 where Redis prints 10.6.
//! So the format is emulated in software: parse to the nearest 64-bit mantissa, add with one
//! rounding, print exactly. The results are also identical on every machine, as a replicated state
//! machine requires.

mod big;

use self::big::Big;
use crate::limits::FLOAT_TEXT_BYTES_MAX;

/// The exponent of the smallest positive number, whose mantissa is 1.
const EXPONENT_MIN: i32 = -16_445;
/// The exponent of the largest numbers, with a full mantissa.
const EXPONENT_MAX: i32 = 16_320;
/// The decimal exponent beyond which every number overflows or underflows.
const DECIMAL_EXPONENT_MAX: i64 = 10_000;

/// A number in 80-bit extended precision.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Extended(Class);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Class {
    Finite(Parts),
    /// Infinite, or not a number: a sum that Redis refuses.
    NotFinite,
}

/// A sign and `mantissa * 2^exponent`. The mantissa's top bit is set unless the number is subnormal
/// or zero.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Parts {
    negative: bool,
    mantissa: u64,
    exponent: i32,
}

impl Extended {
    /// Zero.
    pub const ZERO: Self = zero(false);

    /// Parses the whole text as C's `strtold` does, without leading space: a sign, digits with a
    /// point, an exponent; hexadecimal; `inf`. Rejects `nan`, overflow and underflow to zero.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > FLOAT_TEXT_BYTES_MAX {
            return None;
        }
        let (negative, rest) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            rest => (false, rest),
        };
        if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") {
            return Some(Self(Class::NotFinite));
        }
        match rest {
            [b'0', b'x' | b'X', digits @ ..] => parse_hexadecimal(negative, digits),
            digits => parse_decimal(negative, digits),
        }
    }

    /// The sum, rounded to the nearest number, ties to even.
    #[must_use]
    #[expect(clippy::should_implement_trait, reason = "rounding addition deserves a call")]
    pub fn add(self, other: Self) -> Self {
        let (Some(one), Some(two)) = (self.parts(), other.parts()) else {
            return Self(Class::NotFinite);
        };
        // Zero has no leading bit to align the other operand with.
        if one.mantissa == 0 {
            return other;
        }
        if two.mantissa == 0 {
            return self;
        }
        let (large, small) = if (one.exponent, one.mantissa) >= (two.exponent, two.mantissa) {
            (one, two)
        } else {
            (two, one)
        };
        // 62 guard bits below the larger mantissa, the lowest a sticky bit for what is shifted out
        // of the smaller one: enough for correct rounding, with room for a carry above.
        let high = u128::from(large.mantissa) << 62;
        let low = shift_right_jamming(
            u128::from(small.mantissa) << 62,
            large.exponent.abs_diff(small.exponent),
        );
        let bits = if large.negative == small.negative { high + low } else { high - low };
        round(large.negative, bits, large.exponent - 62, false)
    }

    /// The decimal text with at most 17 decimals and no trailing zeros; `None` if the
    /// number is not finite.
    #[must_use]
    pub fn format(self) -> Option<String> {
        let Parts { negative, mantissa, exponent } = self.parts()?;
        let digits = if exponent >= 0 {
            let mut number = Big::from(mantissa);
            number.shift_left(exponent.unsigned_abs());
            number.to_decimal()
        } else {
            format_fraction(mantissa, exponent.unsigned_abs())
        };
        Some(if negative && digits != "0" { format!("-{digits}") } else { digits })
    }

    const fn parts(self) -> Option<Parts> {
        match self.0 {
            Class::Finite(parts) => Some(parts),
            Class::NotFinite => None,
        }
    }
}

/// The decimal text of `mantissa / 2^shift` to 17 decimals, ties to even.
fn format_fraction(mantissa: u64, shift: u32) -> String {
    const SCALE: u128 = 100_000_000_000_000_000;
    let scaled = u128::from(mantissa) * SCALE;
    // The product has at most 121 bits, so any larger shift leaves far less than a half.
    let shift = shift.min(127);
    let mut quotient = scaled >> shift;
    let (remainder, half) = (scaled - (quotient << shift), 1 << (shift - 1));
    if remainder > half || (remainder == half && quotient & 1 == 1) {
        quotient += 1;
    }
    let text = format!("{}.{:017}", quotient / SCALE, quotient % SCALE);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn parse_decimal(negative: bool, text: &[u8]) -> Option<Extended> {
    let mut digits = Vec::with_capacity(text.len());
    let mut decimals = 0_i64;
    let mut seen_point = false;
    let mut rest = text;
    while let [byte, tail @ ..] = rest {
        match byte {
            b'0'..=b'9' => {
                digits.push(byte - b'0');
                decimals += i64::from(seen_point);
            }
            b'.' if !seen_point => seen_point = true,
            _ => break,
        }
        rest = tail;
    }
    if digits.is_empty() {
        return None;
    }
    let exponent = parse_exponent(rest, *b"eE")? - decimals;
    let mut number = Big::default();
    for &digit in &digits {
        number.multiply_add(10, u32::from(digit));
    }
    if number.is_zero() {
        return Some(zero(negative));
    }
    if !(-2 * DECIMAL_EXPONENT_MAX..=DECIMAL_EXPONENT_MAX).contains(&exponent) {
        return None;
    }
    let mut power = Big::from(1);
    for _ in 0..exponent.unsigned_abs() {
        power.multiply_add(10, 0);
    }
    finite_and_not_vanished(if exponent >= 0 {
        let product = number.multiply(&power);
        let (top, shift, inexact) = product.top_bits();
        round(negative, top, shift, inexact)
    } else {
        let (quotient, shift, inexact) = number.divide(power);
        round(negative, quotient, shift, inexact)
    })
}

fn parse_hexadecimal(negative: bool, text: &[u8]) -> Option<Extended> {
    let mut number = Big::default();
    let (mut binary_places, mut count) = (0_i64, 0_usize);
    let mut seen_point = false;
    let mut rest = text;
    while let [byte, tail @ ..] = rest {
        match char::from(*byte).to_digit(16) {
            Some(digit) => {
                number.multiply_add(16, digit);
                binary_places += 4 * i64::from(seen_point);
                count += 1;
            }
            None if *byte == b'.' && !seen_point => seen_point = true,
            None => break,
        }
        rest = tail;
    }
    if count == 0 {
        return None;
    }
    let exponent = parse_exponent(rest, *b"pP")? - binary_places;
    if number.is_zero() {
        return Some(zero(negative));
    }
    let exponent = i32::try_from(exponent.clamp(-1_000_000, 1_000_000)).ok()?;
    let (top, shift, inexact) = number.top_bits();
    finite_and_not_vanished(round(negative, top, shift + exponent, inexact))
}

/// Parses the exponent after the digits: 0 if there is none, `None` if other text follows.
fn parse_exponent(text: &[u8], letters: [u8; 2]) -> Option<i64> {
    let [letter, rest @ ..] = text else {
        return Some(0);
    };
    if !letters.contains(letter) {
        return None;
    }
    let (sign, digits) = match rest {
        [b'-', digits @ ..] => (-1, digits),
        [b'+', digits @ ..] => (1, digits),
        digits => (1, digits),
    };
    if digits.is_empty() {
        return None;
    }
    let mut exponent = 0_i64;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        exponent = exponent.saturating_mul(10).saturating_add(i64::from(digit - b'0'));
    }
    Some(sign * exponent.min(1 << 40))
}

const fn zero(negative: bool) -> Extended {
    Extended(Class::Finite(Parts { negative, mantissa: 0, exponent: 0 }))
}

fn finite_and_not_vanished(number: Extended) -> Option<Extended> {
    number.parts().is_some_and(|parts| parts.mantissa != 0).then_some(number)
}

/// The number nearest to `bits * 2^exponent` (a little more if `inexact`), ties to even.
fn round(negative: bool, bits: u128, exponent: i32, inexact: bool) -> Extended {
    if bits == 0 {
        return zero(false);
    }
    let width = 128 - i32::try_from(bits.leading_zeros()).expect("at most 128");
    // Clamp to the minimum exponent: subnormal numbers have fewer bits.
    let drop = (width - 64).max(EXPONENT_MIN - exponent);
    let (mut mantissa, mut exponent) = if drop <= 0 {
        let shift = u32::try_from(-drop).expect("it is not negative");
        (bits << shift, exponent + drop)
    } else {
        let shift = u32::try_from(drop).expect("it is positive");
        // Keep one extra bit: the rounding bit, which is worth a half.
        let twice = bits.checked_shr(shift - 1).unwrap_or(0);
        let kept = twice >> 1;
        let over_half = inexact || bits.trailing_zeros() < shift - 1;
        let up = twice & 1 == 1 && (over_half || kept & 1 == 1);
        (kept + u128::from(up), exponent + drop)
    };
    if mantissa >> 64 != 0 {
        mantissa >>= 1;
        exponent += 1;
    }
    match u64::try_from(mantissa) {
        Ok(mantissa) if exponent <= EXPONENT_MAX => {
            Extended(Class::Finite(Parts { negative, mantissa, exponent }))
        }
        _ => Extended(Class::NotFinite),
    }
}

/// Right shift with a sticky bit: any bit shifted out sets the lowest bit. The top bit must be 0.
fn shift_right_jamming(bits: u128, shift: u32) -> u128 {
    let shift = shift.min(127);
    let kept = bits >> shift;
    kept | u128::from(kept << shift != bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(a: &str, b: &str) -> Option<String> {
        Extended::parse(a.as_bytes())?.add(Extended::parse(b.as_bytes())?).format()
    }

    #[test]
    fn sums_print_as_redis_prints_them() {
        for (a, b, expected) in [
            ("10.50", "0.1", "10.6"),
            ("10.6", "-5", "5.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("0", "3", "3"),
            ("3.0", "1.000000000000000005", "4.00000000000000001"),
            ("1", "-1", "0"),
            ("-0", "0", "0"),
            ("0.1", "0.2", "0.3"),
            (".5", "5.", "5.5"),
            ("+1", "0x10", "17"),
            ("0x.8p1", "0", "1"),
            ("9223372036854775807", "1", "9223372036854775808"),
            ("18446744073709551615", "0", "18446744073709551615"),
            ("1e-18", "0", "0"),
            ("0.00000000000000001", "0", "0.00000000000000001"),
            ("-1e-30", "0", "0"),
        ] {
            assert_eq!(sum(a, b).as_deref(), Some(expected), "{a} + {b}");
        }
    }

    /// Sums that C's `strtold` and `printf("%.17Lf")` gave on x86-64.
    #[test]
    fn sums_round_as_in_c() {
        for (a, b, expected) in [
            // Halfway between two decimal outputs: rounds to even.
            ("0x1p-18", "0", "0.00000381469726562"),
            ("0x3p-18", "0", "0.00001144409179688"),
            // Halfway between two numbers, and a little more.
            ("18446744073709551617", "0", "18446744073709551616"),
            ("18446744073709551619", "0", "18446744073709551620"),
            ("18446744073709551617.0001", "0", "18446744073709551618"),
            ("36893488147419103231", "0", "36893488147419103232"),
            ("0x1p64", "1", "18446744073709551616"),
            ("0x1p64", "0x8000000000000001p-63", "18446744073709551618"),
            ("0x1p64", "0x8000000000000005p-63", "18446744073709551618"),
            ("0x1p64", "-0x1p-80", "18446744073709551616"),
            // More digits than a mantissa holds.
            ("98765432109876543210e17", "0", "9876543210987654321240640715063558144"),
            ("123456789012345678901234567890.125", "0", "123456789012345678899921813504"),
            ("-12345678.90123456789", "0.1", "-12345678.80123456788987824"),
            ("0.82030920993190389494", "0", "0.82030920993190389"),
            ("0", "0.82030920993190389494", "0.82030920993190389"),
            // Exact, however they are written.
            ("1e27", "0", "1000000000000000000000000000"),
            ("1e+3", "-1e-3", "999.999"),
            ("4294967297e13", "0", "42949672970000000000000"),
            ("1208925819614629174706176.0", "0", "1208925819614629174706176"),
            ("0x1000000000000000000000000000000000000000p-150", "0", "64"),
            ("0x1p4", "0xAbC", "2764"),
            ("0X1.8P1", "-.5", "2.5"),
        ] {
            assert_eq!(sum(a, b).as_deref(), Some(expected), "{a} + {b}");
        }
    }

    /// Bits far below the mantissa still break a tie.
    #[test]
    fn no_digit_is_too_far_behind_to_count() {
        let tie = "0x100000000000000010000000000000000000000000000000";
        let more = "0x100000000000000010000000000000000000000000000001";
        let even = "392318858461667547739736838950479151006397215279002157056";
        let next = "392318858461667547782272134815596458939319041207973183488";
        assert_eq!(sum(tie, "0").as_deref(), Some(even));
        assert_eq!(sum(more, "0").as_deref(), Some(next));
    }

    #[test]
    fn seventeen_decimals_survive() {
        let mut prng = stdx::Prng::from_seed(3);
        for _ in 0..2_000 {
            let digits = prng.below(100_000_000_000_000_000);
            let text = format!("0.{digits:017}");
            let shown = text.trim_end_matches('0').trim_end_matches('.');
            assert_eq!(sum(&text, "0").as_deref(), Some(shown));
            assert_eq!(sum("0", &text).as_deref(), Some(shown));
        }
    }

    #[test]
    fn the_largest_and_the_smallest_numbers_are_those_of_80_bits() {
        let some = |text: &str| Extended::parse(text.as_bytes()).map(|number| number.0);
        let finite =
            |mantissa, exponent| Some(Class::Finite(Parts { negative: false, mantissa, exponent }));
        assert_eq!(some("0xffffffffffffffffp16320"), finite(u64::MAX, 16_320));
        assert_eq!(some("0x1p16384"), None);
        assert_eq!(some("0x1p-16445"), finite(1, -16_445));
        assert_eq!(some("0x5p-16446"), finite(2, -16_445));
        assert_eq!(some("0x3p-16447"), finite(1, -16_445));
        assert_eq!(some("0x1p-16446"), None);
        assert_eq!(some("0x3p-99999"), None);
        assert_eq!(some("1e-4950"), finite(3, -16_445));
        assert_eq!(some("2e-4951"), finite(1, -16_445));
        assert_eq!(some("1e-4951"), None);
        assert_eq!(some("1e-5000"), None);
    }

    #[test]
    fn refuses_what_strtold_does_not_take() {
        for text in [
            "", " 1", "1 ", "1e", "1e+", ".", "-", "nan", "abc", "1.2.3", "0x", "0x1.8.8", "0x1g",
            "1p1", "0x1p", "1e99999", "1e-99999", "--1", "infinit",
        ] {
            assert_eq!(Extended::parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn a_text_may_be_as_long_as_its_limit() {
        let zeros = "0".repeat(FLOAT_TEXT_BYTES_MAX);
        assert_eq!(sum(&zeros, "1").as_deref(), Some("1"));
        assert_eq!(sum(&(zeros + "0"), "1"), None);
    }

    #[test]
    fn infinite_sums_have_no_text() {
        for text in ["inf", "-inf", "Infinity"] {
            assert!(Extended::parse(text.as_bytes()).is_some(), "{text}");
            assert_eq!(sum(text, "1"), None);
            assert_eq!(sum("1", text), None);
        }
        assert_eq!(sum("1e4932", "1e4932"), None);
        assert!(sum("1e4931", "1e4931").is_some());
    }
}
