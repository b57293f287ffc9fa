//! Decimal numbers as text: parsed, ordered and summed exactly.
//!
//! Floating-point sums depend on the order of additions, and so on how the input was split. Exact
//! sums do not.

use core::iter::repeat_n;

use serde::{Deserialize, Serialize};

use crate::table::digits::{write_digits, write_unsigned};

/// The most digits of a number, and the largest exponent. Every `f64` fits.
const DIGITS_MAX: usize = 400;
/// Decimal digits in one limb of a [`Sum`]. An `i128` limb takes 10^20 additions without a carry.
const LIMB_DIGITS: i32 = 18;
const LIMB: i128 = 1_000_000_000_000_000_000;

/// One in fixed-point form, which counts multiples of 10^-18.
pub(crate) const FIXED_ONE: i128 = LIMB;
const POWERS_OF_TEN: [u64; 19] = {
    let (mut powers, mut at) = ([1; 19], 1);
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
};

/// A parsed number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Number<'a> {
    Finite(Decimal<'a>),
    /// NaN or an infinity.
    Special(f64),
}

/// The value is `0.DIGITS` times 10^`point`. The digits have no leading or trailing zeros, and are
/// in two parts because the text may have a decimal point between them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decimal<'a> {
    is_negative: bool,
    digits: [&'a [u8]; 2],
    point: i32,
}

impl<'a> Number<'a> {
    /// Accepts surrounding spaces, a sign, leading zeros and an exponent.
    pub(crate) fn parse(text: &'a [u8]) -> Option<Self> {
        let (is_negative, text) = match text.trim_ascii() {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] | rest => (false, rest),
        };
        match (text, is_negative) {
            (b"NaN" | b"nan", _) => return Some(Self::Special(f64::NAN)),
            (b"Infinity" | b"Inf" | b"inf", false) => return Some(Self::Special(f64::INFINITY)),
            (b"Infinity" | b"Inf" | b"inf", true) => return Some(Self::Special(f64::NEG_INFINITY)),
            _ => {}
        }
        let (whole, rest) = leading_digits(text);
        let (fraction, rest) = rest.strip_prefix(b".").map_or((&[][..], rest), leading_digits);
        let exponent: i32 = match rest {
            [] => 0,
            [b'e' | b'E', exponent @ ..] => core::str::from_utf8(exponent).ok()?.parse().ok()?,
            _ => return None,
        };
        let count = whole.len() + fraction.len();
        if count == 0 || count > DIGITS_MAX || exponent.unsigned_abs() as usize > DIGITS_MAX {
            return None;
        }
        let mut digits = [trim_start(whole), fraction];
        let mut point = exponent + i32::try_from(digits[0].len()).ok()?;
        if digits[0].is_empty() {
            digits[1] = trim_start(fraction);
            point -= i32::try_from(fraction.len() - digits[1].len()).ok()?;
        }
        digits[1] = trim_end(digits[1]);
        if digits[1].is_empty() {
            digits[0] = trim_end(digits[0]);
        }
        Some(Self::Finite(Decimal { is_negative, digits, point }))
    }

    /// Whether text of unknown type is a number. With a leading zero or plus sign it is not: postal
    /// codes and phone numbers must keep them.
    pub(crate) fn is_inferred(text: &[u8]) -> bool {
        let is_code = matches!(text.trim_ascii(), [b'0', b'0'..=b'9', ..] | [b'+', ..]);
        !is_code && Number::parse(text).is_some()
    }

    /// The digits before and after the point in [`Self::write`], if the number is finite.
    #[cfg(feature = "parquet")]
    pub(crate) fn places(self) -> Option<[usize; 2]> {
        let Self::Finite(decimal) = self else {
            return None;
        };
        let places = decimal.point.unsigned_abs() as usize;
        Some(match decimal.point {
            _ if decimal.is_zero() => [1, 0],
            ..=0 => [1, places + decimal.len()],
            _ => [places, decimal.len().saturating_sub(places)],
        })
    }

    /// Writes the one spelling that equal numbers share: `1.50` and `15e-1` are `1.5`.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Finite(decimal) => decimal.write(out),
            Self::Special(f64::INFINITY) => out.extend_from_slice(b"Infinity"),
            Self::Special(f64::NEG_INFINITY) => out.extend_from_slice(b"-Infinity"),
            Self::Special(_) => out.extend_from_slice(b"NaN"),
        }
    }

    /// Writes bytes that sort as the numbers do. NaN is the largest, as in SQL databases.
    pub(crate) fn write_sort_key(self, out: &mut Vec<u8>) {
        match self {
            Self::Special(f64::NEG_INFINITY) => out.push(0),
            Self::Finite(decimal) if decimal.is_zero() => out.push(2),
            Self::Finite(decimal) => {
                let (class, mask) = if decimal.is_negative { (1, 0xff) } else { (3, 0) };
                let point = (decimal.point.cast_unsigned() ^ (1 << 31)).to_be_bytes();
                let bytes = point.into_iter().chain(decimal.digits()).chain([0]);
                out.push(class);
                out.extend(bytes.map(|byte| byte ^ mask));
            }
            Self::Special(f64::INFINITY) => out.push(4),
            Self::Special(_) => out.push(5),
        }
    }
}

impl Decimal<'_> {
    fn digits(&self) -> impl Iterator<Item = u8> {
        self.digits[0].iter().chain(self.digits[1]).copied()
    }

    const fn len(&self) -> usize {
        self.digits[0].len() + self.digits[1].len()
    }

    const fn is_zero(&self) -> bool {
        self.len() == 0
    }

    fn write(&self, out: &mut Vec<u8>) {
        if self.is_zero() {
            return out.push(b'0');
        }
        out.extend(self.is_negative.then_some(b'-'));
        let places = self.point.unsigned_abs() as usize;
        if self.point <= 0 {
            out.extend_from_slice(b"0.");
            out.extend(repeat_n(b'0', places).chain(self.digits()));
            return;
        }
        out.extend(self.digits().chain(repeat_n(b'0', places)).take(places));
        if self.len() > places {
            out.push(b'.');
            out.extend(self.digits().skip(places));
        }
    }
}

/// The fixed-point form of up to 18 digits with an optional minus sign and decimal point.
#[inline]
pub(crate) fn fixed_of_text(text: &[u8]) -> Option<i128> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    if unsigned.len() > 19 {
        return None;
    }
    let (mut number, mut point) = (0_u64, None);
    for (at, byte) in unsigned.iter().enumerate() {
        match byte {
            b'0'..=b'9' => number = number.wrapping_mul(10).wrapping_add(u64::from(byte & 15)),
            b'.' if point.is_none() => point = Some(at),
            _ => return None,
        }
    }
    if !(1..=18).contains(&(unsigned.len() - usize::from(point.is_some()))) {
        return None;
    }
    let decimals = point.map_or(0, |at| unsigned.len() - at - 1);
    let fixed = (u128::from(number) * u128::from(POWERS_OF_TEN[18 - decimals])).cast_signed();
    Some(if unsigned.len() < text.len() { -fixed } else { fixed })
}

/// The shortest decimal text of a float in millionths, if it has at most six decimals and 15 digits.
#[inline(always)]
#[expect(clippy::cast_possible_truncation, reason = "an integer below 10^15")]
pub(super) fn millionths(number: f64) -> Option<i64> {
    /// Adding and subtracting this rounds to an integer.
    const ROUNDER: f64 = 6_755_399_441_055_744.0;
    // No other decimal of at most 15 digits rounds to the same float, so this one is the shortest.
    let millionths = (number * 1e6 + ROUNDER) - ROUNDER;
    (millionths.abs() < 1e15 && millionths / 1e6 == number).then_some(millionths as i64)
}

/// The fixed-point form of the shortest decimal text of a float, if that text is short.
#[inline(always)]
pub(crate) fn fixed_of_float(number: f64) -> Option<i128> {
    match millionths(number) {
        // It cannot overflow, and a checked 128-bit product is slow.
        Some(millionths) => Some(i128::from(millionths).wrapping_mul(FIXED_ONE / 1_000_000)),
        None => fixed_of_long_float(number),
    }
}

fn fixed_of_long_float(number: f64) -> Option<i128> {
    let mut text = std::io::Cursor::new([0; 32]);
    serde_json::to_writer(&mut text, &number).ok()?;
    fixed_of_text(&text.get_ref()[..usize::try_from(text.position()).ok()?])
}

/// The fixed-point form of `number` times 10^-`scale`, for a scale up to 18.
#[inline(always)]
pub(crate) fn fixed_of_scaled(number: i64, scale: u32) -> i128 {
    i128::from(number).wrapping_mul(POWERS_OF_TEN[18 - scale as usize].into())
}

/// Writes `number` times 10^-`scale` with all its decimals, of which there are 1 to 18.
pub(crate) fn write_scaled(number: i64, scale: u32, out: &mut Vec<u8>) {
    let (unit, magnitude) = (POWERS_OF_TEN[scale as usize], number.unsigned_abs());
    out.extend((number < 0).then_some(b'-'));
    write_unsigned(magnitude / unit, out);
    out.push(b'.');
    write_digits(magnitude % unit, scale as usize, out);
}

/// Writes a fixed-point number as [`Sum::text`] does.
pub(crate) fn write_fixed(fixed: i128, out: &mut Vec<u8>) {
    let (magnitude, one) = (fixed.unsigned_abs(), FIXED_ONE.unsigned_abs());
    out.extend((fixed < 0).then_some(b'-'));
    let whole = magnitude / one;
    match u64::try_from(whole) {
        Ok(whole) => write_unsigned(whole, out),
        Err(_) => out.extend_from_slice(whole.to_string().as_bytes()),
    }
    let fraction = u64::try_from(magnitude - whole * one).expect("it is below 10^18");
    if fraction > 0 {
        out.push(b'.');
        write_digits(fraction, 18, out);
        out.truncate(trim_end(out).len());
    }
}

fn leading_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

fn trim_start(digits: &[u8]) -> &[u8] {
    &digits[digits.iter().take_while(|digit| **digit == b'0').count()..]
}

fn trim_end(digits: &[u8]) -> &[u8] {
    let zeros = digits.iter().rev().take_while(|digit| **digit == b'0').count();
    &digits[..digits.len() - zeros]
}

/// An exact sum.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Sum(
    /// Terms `(n, limb)` worth `limb` times 10^(18 n), sorted by `n`.
    Vec<(i32, i128)>,
    /// The bits of the `f64` sum of all NaNs and infinities.
    u64,
);

impl Sum {
    pub(crate) fn add(&mut self, number: Number<'_>) {
        let decimal = match number {
            Number::Finite(decimal) => decimal,
            Number::Special(value) => return self.add_special(value),
        };
        let sign = if decimal.is_negative { -1 } else { 1 };
        let (mut power, mut limb) = (decimal.point, 0_i64);
        for digit in decimal.digits() {
            power -= 1;
            limb = limb * 10 + i64::from(digit - b'0');
            if power % LIMB_DIGITS == 0 {
                self.add_limb(power / LIMB_DIGITS, i128::from(sign * limb));
                limb = 0;
            }
        }
        if limb != 0 {
            let scale = 10_i64.pow(power.rem_euclid(LIMB_DIGITS).unsigned_abs());
            self.add_limb(power.div_euclid(LIMB_DIGITS), i128::from(sign * limb * scale));
        }
    }

    /// Adds a number in fixed-point form.
    pub(crate) fn add_fixed(&mut self, fixed: i128) {
        self.add_limb(-1, fixed % LIMB);
        self.add_limb(0, fixed / LIMB % LIMB);
        self.add_limb(1, fixed / LIMB / LIMB);
    }

    pub(crate) const fn heap_bytes(&self) -> usize {
        self.0.capacity() * size_of::<(i32, i128)>()
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (place, limb) in &other.0 {
            self.add_limb(*place, *limb);
        }
        self.add_special(f64::from_bits(other.1));
    }

    /// The sum in plain decimal notation.
    pub(crate) fn text(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let special = f64::from_bits(self.1);
        if !special.is_finite() {
            Number::Special(special).write(&mut out);
            return out;
        }
        let (is_negative, limbs) = match self.carried(1) {
            Some(limbs) => (false, limbs),
            None => (true, self.carried(-1).expect("the negation of a negative sum is positive")),
        };
        let padded: Vec<String> = limbs.iter().rev().map(|limb| format!("{limb:018}")).collect();
        let padded = padded.concat();
        let digits = trim_start(padded.as_bytes());
        let lowest = self.0.first().map_or(0, |(place, _)| *place);
        let len = i32::try_from(digits.len()).expect("exponents are bounded");
        let decimal = Decimal {
            is_negative,
            digits: [trim_end(digits), &[]],
            point: len + lowest * LIMB_DIGITS,
        };
        decimal.write(&mut out);
        out
    }

    /// The limbs of `sign` times the sum, lowest first; `None` if that is negative.
    fn carried(&self, sign: i128) -> Option<Vec<i128>> {
        let (Some((lowest, _)), Some((highest, _))) = (self.0.first(), self.0.last()) else {
            return Some(Vec::new());
        };
        let mut terms = self.0.iter().peekable();
        let (mut limbs, mut carry) = (Vec::new(), 0);
        // The carry out of an `i128` fits in two more limbs.
        for place in *lowest..=highest + 2 {
            carry += terms.next_if(|term| term.0 == place).map_or(0, |term| sign * term.1);
            limbs.push(carry.rem_euclid(LIMB));
            carry = carry.div_euclid(LIMB);
        }
        (carry == 0).then_some(limbs)
    }

    fn add_limb(&mut self, place: i32, limb: i128) {
        match self.0.binary_search_by_key(&place, |(place, _)| *place) {
            Ok(at) => self.0[at].1 += limb,
            Err(at) => self.0.insert(at, (place, limb)),
        }
    }

    fn add_special(&mut self, value: f64) {
        let sum = f64::from_bits(self.1) + value;
        // The sign and payload of a computed NaN differ between CPUs.
        self.1 = if sum.is_nan() { f64::NAN } else { sum }.to_bits();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Number<'_> {
        Number::parse(text.as_bytes()).unwrap()
    }

    fn sum(terms: &[&str]) -> String {
        let mut sum = Sum::default();
        for term in terms {
            sum.add(parse(term));
        }
        String::from_utf8(sum.text()).unwrap()
    }

    #[test]
    fn equal_numbers_have_one_spelling() {
        let cases = [
            ("1.50", "1.5"),
            (" +007 ", "7"),
            ("-0.0", "0"),
            ("12e2", "1200"),
            ("100.01", "100.01"),
            ("-.0250E-1", "-0.0025"),
            ("5.", "5"),
            ("-inf", "-Infinity"),
        ];
        for (text, expected) in cases {
            let mut out = Vec::new();
            parse(text).write(&mut out);
            assert_eq!(out, expected.as_bytes(), "{text}");
            assert_eq!(sum(&[text]), expected);
        }
        for text in ["", "-", ".", "1e", "1,5", "0x10", "1e999", "2024-01-01", "e5"] {
            assert!(Number::parse(text.as_bytes()).is_none(), "{text}");
        }
    }

    #[test]
    fn sort_keys_order_as_numbers() {
        let sorted = "-inf -1e30 -10 -9.5 -9 -0.01 0 1e-30 0.5 0.51 9 10 9007199254740992 \
                      9007199254740993 inf NaN";
        let keys = sorted.split(' ').map(|text| {
            let mut key = Vec::new();
            parse(text).write_sort_key(&mut key);
            key
        });
        assert!(keys.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn fixed_point_numbers_are_written_as_sums_are() {
        let mut prng = stdx::Prng::from_seed(4);
        let random = (0..2_000).map(|_| {
            let scale = 10_i128.pow(u32::try_from(prng.index(19)).unwrap());
            i128::from(prng.next_u64().cast_signed() >> prng.index(64)) * scale
        });
        for fixed in random.chain([0, i128::MIN, i128::MAX]) {
            let (mut text, mut sum) = (Vec::new(), Sum::default());
            write_fixed(fixed, &mut text);
            sum.add_fixed(fixed);
            assert_eq!(text, sum.text(), "{fixed}");
        }
    }

    #[test]
    fn sums_are_exact() {
        assert_eq!(sum(&["0.1", "0.2"]), "0.3");
        assert_eq!(sum(&["1e300", "1", "-1e300"]), "1");
        assert_eq!(sum(&["1e-20", "-1"]), "-0.99999999999999999999");
        assert_eq!(sum(&["inf", "-inf", "1"]), "NaN");
        let mut prng = stdx::Prng::from_seed(1);
        for _ in 0..200 {
            let (mut expected, mut parts) = (0_i128, [Sum::default(), Sum::default()]);
            for _ in 0..10 {
                let term = (prng.index(2_000_001) as i128 - 1_000_000) << prng.index(90);
                expected += term;
                parts[prng.index(2)].add(parse(&format!("{term}e-7")));
            }
            let [mut all, other] = parts;
            all.merge(&other);
            let mut text = Vec::new();
            parse(&format!("{expected}e-7")).write(&mut text);
            assert_eq!(all.text(), text);
        }
    }
}
