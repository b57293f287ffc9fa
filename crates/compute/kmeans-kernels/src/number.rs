//! Deliberately lossy numeric conversions, in one place.

/// A relative margin for the rounding of a few `f32` operations.
pub(crate) const ENOUGH: f32 = 1.0 / 1_048_576.0;
/// An absolute margin for everything that underflows.
pub(crate) const TINY: f32 = f32::MIN_POSITIVE * 1024.0;

/// The nearest `f32`.
#[expect(clippy::cast_possible_truncation, reason = "rounding is what is asked for")]
#[inline]
#[must_use]
pub const fn narrow(value: f64) -> f32 {
    value as f32
}

/// The nearest `f64` of an exact sum.
#[inline]
#[must_use]
pub const fn to_f64(value: i64) -> f64 {
    value as f64
}

/// An index as it is stored: rows of a shard and centroids are below 2^32.
#[expect(clippy::cast_possible_truncation, reason = "bounded by `Points` and `Centroids`")]
#[inline]
pub(crate) const fn short(index: usize) -> u32 {
    index as u32
}

/// The positions of the set bits in a mask, from the lowest.
#[inline(always)]
pub(crate) fn ones(mask: impl Into<u64>) -> impl Iterator<Item = usize> {
    let mut mask = mask.into();
    std::iter::from_fn(move || {
        let lowest = (mask != 0).then_some(mask.trailing_zeros() as usize);
        mask &= mask.wrapping_sub(1);
        lowest
    })
}

/// `2^exponent`, for exponents of normal numbers.
#[inline]
pub(crate) fn power_of_two(exponent: i32) -> f64 {
    let biased = u64::try_from(exponent.clamp(-1022, 1023) + 1023).expect("clamped above");
    f64::from_bits(biased << 52)
}

/// Rounds up to `f32`, with a margin for the rounding of a few operations.
pub(crate) fn above(value: f64) -> f32 {
    narrow(value * (1.0 + 1e-6))
}

/// Rounds down to `f32` with the same margin; never negative.
pub(crate) fn below(value: f64) -> f32 {
    narrow((value * (1.0 - 1e-6)).max(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powers_are_exact() {
        for exponent in [-1000, -1, 0, 1, 52, 1000] {
            assert_eq!(power_of_two(exponent), 2f64.powi(exponent));
        }
    }

    #[test]
    fn bounds_enclose() {
        for value in [0.0, 1e-30, 0.1, 1.0, 12_345.678] {
            assert!(f64::from(below(value)) <= value);
            assert!(f64::from(above(value)) >= value);
        }
    }
}
