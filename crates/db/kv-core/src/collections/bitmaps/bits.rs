//! Bit operations on byte strings. Bit 0 is the most significant bit of the first byte, and a
//! string continues with zeros.

/// The unit of the indexes of a [`Range`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Unit {
    Byte,
    Bit,
}

/// An inclusive range of a string. Negative indexes count from the end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Range {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) unit: Unit,
}

impl Range {
    pub(super) const ALL: Self = Self { start: 0, end: -1, unit: Unit::Byte };

    /// The bits from `first` to `last` of a string, within its part that begins at byte `at`.
    pub(super) fn within((first, last): (usize, usize), at: usize) -> Self {
        let index = |bit: usize| i64::try_from(bit.saturating_sub(at * 8)).unwrap_or(i64::MAX);
        Self { start: index(first), end: index(last), unit: Unit::Bit }
    }

    /// The first and the last bit within a string of `length` bytes; `None` if there is none.
    pub(super) fn bits(self, length: usize) -> Option<(usize, usize)> {
        let (units, width) = match self.unit {
            Unit::Byte => (length, 8),
            Unit::Bit => (length * 8, 1),
        };
        let absolute = |index: i64| {
            let magnitude = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
            if index < 0 { units.saturating_sub(magnitude) } else { magnitude }
        };
        let start = absolute(self.start);
        let end = absolute(self.end).min(units.checked_sub(1)?);
        (start <= end).then(|| (start * width, end * width + width - 1))
    }
}

/// The number of set bits in a range.
pub(super) fn count(bytes: &[u8], range: Range) -> usize {
    let Some((first, last)) = range.bits(bytes.len()) else {
        return 0;
    };
    let whole = count_ones(&bytes[first / 8..=last / 8]);
    let before = bytes[first / 8] & !from_bit(first);
    let after = bytes[last / 8] & !through_bit(last);
    whole - (before.count_ones() + after.count_ones()) as usize
}

/// The baseline of x86-64 has no instruction for this, so the CPU is asked for a faster one.
fn count_ones(bytes: &[u8]) -> usize {
    #[expect(clippy::inline_always, reason = "it is compiled with the features of its caller")]
    #[inline(always)]
    fn count(bytes: &[u8]) -> usize {
        let (words, rest) = bytes.as_chunks::<8>();
        let words = words.iter().map(|it| u64::from_ne_bytes(*it).count_ones() as usize);
        words.sum::<usize>() + rest.iter().map(|it| it.count_ones() as usize).sum::<usize>()
    }
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt") {
        #[target_feature(enable = "avx2,popcnt")]
        fn count_wide(bytes: &[u8]) -> usize {
            count(bytes)
        }
        #[expect(unsafe_code, reason = "a function with CPU features has no safe caller")]
        // SAFETY: the CPU has both features.
        return unsafe { count_wide(bytes) };
    }
    count(bytes)
}

/// The position of the first bit in a range that equals `bit`.
pub(super) fn position(bytes: &[u8], bit: bool, range: Range) -> Option<usize> {
    let (first, last) = range.bits(bytes.len())?;
    let flip = if bit { 0 } else { u8::MAX };
    let search = |index: usize, mask: u8| {
        let matching = (bytes[index] ^ flip) & mask;
        (matching != 0).then(|| index * 8 + matching.leading_zeros() as usize)
    };
    let found = search(first / 8, from_bit(first)).or_else(|| {
        let rest = bytes.get(first / 8 + 1..=last / 8)?;
        let blocks = rest.as_chunks::<32>().0.iter();
        let whole = 32 * blocks.take_while(|it| **it == [flip; 32]).count();
        let skipped = whole + rest[whole..].iter().position(|&byte| byte != flip)?;
        search(first / 8 + 1 + skipped, u8::MAX)
    });
    found.filter(|&at| at <= last)
}

/// The bits of a byte from this position on.
const fn from_bit(position: usize) -> u8 {
    u8::MAX >> (position % 8)
}

/// The bits of a byte up to and including this position.
const fn through_bit(position: usize) -> u8 {
    u8::MAX << (7 - position % 8)
}

/// Combines `source` into `target` byte by byte. The shorter one is padded with zeros.
pub(super) fn combine(target: &mut Vec<u8>, source: &[u8], operator: impl Fn(u8, u8) -> u8) {
    target.resize(target.len().max(source.len()), 0);
    let (shared, rest) = target.split_at_mut(source.len());
    for (byte, other) in shared.iter_mut().zip(source) {
        *byte = operator(*byte, *other);
    }
    for byte in rest {
        *byte = operator(*byte, 0);
    }
}

/// The treatment of a number that does not fit its [`Field`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// A big-endian integer at any bit offset.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Field {
    pub(super) offset: usize,
    /// 1 to 64 if signed, otherwise 1 to 63: every value fits an `i64`.
    pub(super) width: usize,
    pub(super) is_signed: bool,
}

impl Field {
    /// The unsigned field of one bit.
    pub(super) const fn bit(offset: usize) -> Self {
        Self { offset, width: 1, is_signed: false }
    }

    /// The length of the shortest string that contains the field.
    pub(super) const fn end_byte(self) -> usize {
        (self.offset + self.width).div_ceil(8)
    }

    pub(super) fn get(self, bytes: &[u8]) -> i64 {
        let window = (self.offset / 8..self.end_byte()).fold(0, |window: i128, index| {
            window << 8 | i128::from(bytes.get(index).copied().unwrap_or(0))
        });
        self.wrap(window >> (self.end_byte() * 8 - self.offset - self.width))
    }

    /// Stores the low bits of `value`. The string must contain the field.
    pub(super) fn set(self, bytes: &mut [u8], value: i64) {
        for (shift, position) in (self.offset..self.offset + self.width).rev().enumerate() {
            let mask = 0x80 >> (position % 8);
            if value >> shift & 1 == 1 {
                bytes[position / 8] |= mask;
            } else {
                bytes[position / 8] &= !mask;
            }
        }
    }

    /// The value to store for `number`; `None` if it overflows under [`Overflow::Fail`].
    pub(super) fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let clamped = number.clamp(self.min(), self.min() + (1 << self.width) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(self.wrap(clamped)),
            Overflow::Fail => (clamped == number).then(|| self.wrap(number)),
        }
    }

    const fn min(self) -> i128 {
        if self.is_signed { -(1 << (self.width - 1)) } else { 0 }
    }

    fn wrap(self, number: i128) -> i64 {
        let wrapped = ((number - self.min()) & ((1 << self.width) - 1)) + self.min();
        i64::try_from(wrapped).expect("the width of a field is limited")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_positions_agree_with_a_search_bit_by_bit() {
        let bytes = [0xff, 0xff, 0xf0, 0, 0, 0x81, 0x55, 0xff, 0, 1, 0xff];
        let is_set = |at: usize| Field::bit(at).get(&bytes) == 1;
        for first in 0..88_u8 {
            for last in 0..88_u8 {
                let range =
                    Range { start: first.into(), end: i64::from(last) - 88, unit: Unit::Bit };
                let all = || usize::from(first)..=usize::from(last);
                assert_eq!(count(&bytes, range), all().filter(|&at| is_set(at)).count());
                for bit in [false, true] {
                    let expected = all().find(|&at| is_set(at) == bit);
                    assert_eq!(position(&bytes, bit, range), expected, "{range:?}");
                }
            }
        }
    }

    #[test]
    fn a_field_keeps_its_extremes_and_its_neighbors_at_every_offset() {
        for (width, offset) in (1..=64).flat_map(|width| (0..9).map(move |at| (width, at))) {
            let field = Field { offset, width, is_signed: true };
            for number in [i128::from(i64::MIN) * 2, i128::from(i64::MAX) * 2] {
                let value = field.fit(number, Overflow::Saturate).unwrap();
                let mut bytes = [0xff; 10];
                field.set(&mut bytes, value);
                assert_eq!(field.get(&bytes), value);
                let zeros = if number < 0 { width - 1 } else { 1 };
                assert_eq!(count(&bytes, Range::ALL), 80 - zeros);
                assert_eq!(field.fit(number, Overflow::Fail), None);
            }
        }
    }

    #[test]
    fn a_single_bit_is_found_anywhere_in_a_long_string() {
        for (bit, filler) in [(true, 0), (false, 0xff)] {
            assert_eq!(position(&[filler; 100], bit, Range::ALL), None);
            for at in 0..800 {
                let mut bytes = [filler; 100];
                Field::bit(at).set(&mut bytes, bit.into());
                assert_eq!(position(&bytes, bit, Range::ALL), Some(at));
            }
        }
    }
}
