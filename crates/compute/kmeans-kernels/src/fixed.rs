//! Order-independent sums: fixed-point coordinates, and 128-bit sums of squares.

use crate::isa::Isa;
use crate::number::{power_of_two, to_f64};
use crate::points::Points;
use crate::simd;

/// Adding this to a small number leaves its nearest integer in the low bits.
const MAGIC: f64 = 6_755_399_441_055_744.0;
/// Coordinates become integers below 2^50, where `MAGIC` works.
const COORDINATE_BITS: i32 = 50;
/// And their sum must stay below 2^62.
const SUM_BITS: i32 = 62;

/// The power of two that turns coordinates into integers.
///
/// All workers must use the same one: it follows from the largest magnitude and the number of
/// rows of the whole data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Scale {
    exponent: i32,
}

impl Scale {
    /// The finest scale at which the sum of `rows` coordinates up to `magnitude` can't overflow.
    #[must_use]
    pub fn new(magnitude: f32, rows: u64) -> Self {
        let rows_bits = (64 - rows.leading_zeros()).cast_signed();
        let room = COORDINATE_BITS.min(SUM_BITS - rows_bits);
        Self { exponent: room - ceiling_exponent(f64::from(magnitude)) }
    }

    /// The scale with this exponent, as computed by another process.
    #[must_use]
    pub const fn from_exponent(exponent: i32) -> Self {
        Self { exponent }
    }

    /// The exponent of two.
    #[must_use]
    pub const fn exponent(self) -> i32 {
        self.exponent
    }

    #[inline]
    pub(crate) fn factor(self) -> f64 {
        power_of_two(self.exponent)
    }

    /// A coordinate as an integer.
    #[must_use]
    pub fn fixed(self, value: f32) -> i64 {
        fixed(value, self.factor())
    }

    /// A coordinate times a weight from 0 to 1, as an integer.
    #[inline]
    #[must_use]
    pub fn weighted(self, value: f32, weight: f64) -> i64 {
        fixed(value, self.factor() * weight)
    }

    /// The mean of `count` coordinates with this sum.
    #[must_use]
    pub fn mean(self, sum: i64, count: u64) -> f64 {
        to_f64(sum) * power_of_two(-self.exponent) / count as f64
    }
}

/// The smallest `e` with `value < 2^e`; 0 for zero.
fn ceiling_exponent(value: f64) -> i32 {
    if value == 0.0 {
        return 0;
    }
    exponent_bits(value) - 1022
}

/// The exponent of a non-negative number, as stored.
#[inline]
const fn exponent_bits(value: f64) -> i32 {
    ((value.to_bits() >> 52) & 0x7ff) as i32
}

#[inline(always)]
fn fixed(value: f32, factor: f64) -> i64 {
    let shifted = f64::from(value) * factor + MAGIC;
    shifted.to_bits().cast_signed().wrapping_sub(MAGIC.to_bits().cast_signed())
}

/// A row that changes its centroid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moved {
    pub(crate) row: u32,
    /// `NOWHERE` if it was in no sum yet.
    pub(crate) source: u32,
    pub(crate) target: u32,
}

/// The centroid of a row that has none yet.
pub(crate) const NOWHERE: u32 = u32::MAX;

/// Inlined into functions that enable wider instructions; see `simd` for why it has no `zip`.
#[inline(always)]
pub(crate) fn move_rows(points: &Points, moved: &[Moved], factor: f64, sums: &mut [i64]) {
    let dimension = points.dimension();
    for moved in moved {
        let row = &points.row(moved.row as usize)[..dimension];
        let target = &mut sums[moved.target as usize * dimension..][..dimension];
        for j in 0..dimension {
            target[j] = target[j].wrapping_add(fixed(row[j], factor));
        }
        if moved.source != NOWHERE {
            let source = &mut sums[moved.source as usize * dimension..][..dimension];
            for j in 0..dimension {
                source[j] = source[j].wrapping_sub(fixed(row[j], factor));
            }
        }
    }
}

/// Adds rows, each to the sum of its centroid, and counts them.
///
/// # Panics
///
/// If a row or a centroid is out of range.
pub fn add_rows(
    points: &Points,
    rows: impl Iterator<Item = (u32, u32)>,
    scale: Scale,
    sums: &mut [i64],
    counts: &mut [u64],
) {
    for (row, target) in rows {
        let moved = Moved { row, source: NOWHERE, target };
        move_rows(points, &[moved], scale.factor(), sums);
        counts[target as usize] += 1;
    }
}

/// The squared distance of a row from a point, in `f64`. The order of operations is fixed, so the
/// result is the same for every instruction set.
///
/// # Panics
///
/// If the point has fewer coordinates than the row.
#[inline(always)]
#[must_use]
pub fn distance_squared(row: &[f32], from: &[f64]) -> f64 {
    let (rows, row_rest) = row.as_chunks::<16>();
    let (points, point_rest) = from[..row.len()].as_chunks::<16>();
    let mut total = 0.0;
    if !rows.is_empty() {
        // Sixteen partial sums, so that an addition need not wait for the previous one.
        let mut sums = [0.0; 16];
        for chunk in 0..rows.len() {
            let (x, c) = (&rows[chunk], &points[chunk]);
            for at in 0..16 {
                let difference = f64::from(x[at]) - c[at];
                sums[at] += difference * difference;
            }
        }
        let mut halves = [0.0; 8];
        for at in 0..8 {
            halves[at] = sums[at] + sums[at + 8];
        }
        let [a, b, c, d, e, f, g, h] = halves;
        total = ((a + e) + (c + g)) + ((b + f) + (d + h));
    }
    for at in 0..row_rest.len() {
        let difference = f64::from(row_rest[at]) - point_rest[at];
        total += difference * difference;
    }
    total
}

/// For the rows from `first` on, the squared distance of each from the centre that `nearest` names.
#[inline(always)]
pub(crate) fn squares(
    points: &Points,
    first: usize,
    centers: &[f64],
    nearest: &[u32],
    out: &mut [f64],
    mut distance_squared: impl FnMut(&[f32], &[f64]) -> f64,
) {
    let dimension = points.dimension();
    for at in 0..nearest.len() {
        let center = &centers[nearest[at] as usize * dimension..][..dimension];
        out[at] = distance_squared(points.row(first + at), center);
    }
}

/// For each pair of a row and a centre, their squared distance.
#[inline(always)]
pub(crate) fn pair_squares(
    points: &Points,
    centers: &[f64],
    pairs: &[(u32, u32)],
    out: &mut [f64],
    distance_squared: impl Fn(&[f32], &[f64]) -> f64,
) {
    let dimension = points.dimension();
    for at in 0..pairs.len() {
        let (row, center) = pairs[at];
        let center = &centers[center as usize * dimension..][..dimension];
        out[at] = distance_squared(points.row(row as usize), center);
    }
}

/// The sum of the integer parts of up to [`Exact::BATCH`] values times `factor * 2^40`, or `None`
/// unless each value times `factor` is from 0 to 2^40. Every step is exact.
#[inline(always)]
pub(crate) fn sum_steps(values: &[f64], factor: f64) -> Option<u128> {
    const HALF: f64 = (1_u64 << Exact::HALF_BITS) as f64;
    let integer = |whole: f64| (whole + MAGIC).to_bits().wrapping_sub(MAGIC.to_bits());
    let (mut high, mut low, mut fits) = (0_u64, 0_u64, true);
    for value in values {
        let scaled = value * factor;
        let whole = scaled.floor();
        fits &= scaled.to_bits() <= HALF.to_bits();
        high = high.wrapping_add(integer(whole));
        low = low.wrapping_add(integer(((scaled - whole) * HALF).floor()));
    }
    fits.then(|| (u128::from(high) << Exact::HALF_BITS) + u128::from(low))
}

/// A sum of non-negative numbers, kept as an integer of 128 bits so that its order does not
/// matter: numbers up to `2^exponent`, in steps of `2^(exponent - 80)`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Exact {
    exponent: i32,
    sum: u128,
}

impl Exact {
    const STEPS_BITS: i32 = 80;
    const HALF_BITS: i32 = Self::STEPS_BITS / 2;
    /// The halves of this many numbers are summed in 64 bits.
    const BATCH: usize = 1 << 12;
    /// Within this range of exponents, scaling a number loses no significant bits.
    const EXPONENT_MAX: i32 = 900;

    /// Zero, for numbers up to `largest`.
    #[must_use]
    pub fn new(largest: f64) -> Self {
        Self { exponent: ceiling_exponent(largest), sum: 0 }
    }

    /// Adds a number within the bound.
    #[inline]
    pub fn add(&mut self, value: f64) {
        let bits = value.to_bits();
        let biased = exponent_bits(value);
        if biased == 0 {
            return;
        }
        let mantissa = u128::from((bits & ((1 << 52) - 1)) | (1 << 52));
        // The mantissa is in units of 2^(biased - 1075); the sum in units of 2^(exponent - 80).
        let shift = biased - 1075 - self.exponent + Self::STEPS_BITS;
        self.sum += match shift {
            0..=64 => mantissa << shift,
            -63..0 => mantissa >> -shift,
            _ => 0,
        };
    }

    /// Adds numbers with SIMD. The sum is that of [`Self::add`] for each.
    ///
    /// # Panics
    ///
    /// If this CPU lacks the instructions.
    pub fn add_all(&mut self, isa: Isa, values: &[f64]) {
        let factor = power_of_two(Self::HALF_BITS - self.exponent);
        for values in values.chunks(Self::BATCH) {
            let sum = simd::sum_steps(isa, values, factor);
            match sum.filter(|_| self.exponent.abs() <= Self::EXPONENT_MAX) {
                Some(sum) => self.sum += sum,
                None => values.iter().for_each(|&value| self.add(value)),
            }
        }
    }

    /// A `largest` that gives the same steps, even if its last bits are rounded in transit.
    #[must_use]
    pub fn largest(self) -> f64 {
        0.75 * power_of_two(self.exponent)
    }

    /// The sum as an integer, to send to another process.
    #[must_use]
    pub const fn raw(self) -> u128 {
        self.sum
    }

    /// Adds what another process has summed with the same bound.
    pub const fn add_raw(&mut self, raw: u128) {
        self.sum += raw;
    }

    /// If the sum of `terms` numbers has fewer than 30 reliable bits, a smaller bound on them with
    /// which to sum again. That happens when an outlier sets the bound and adds nothing itself.
    #[must_use]
    pub fn finer(self, terms: u64) -> Option<f64> {
        // Each term was rounded down by less than one step.
        let lost = terms as f64 * power_of_two(self.exponent - Self::STEPS_BITS);
        (self.sum >> 30 < u128::from(terms)).then(|| self.value() + lost)
    }

    /// The sum.
    #[must_use]
    pub fn value(self) -> f64 {
        self.sum as f64 * power_of_two(self.exponent - Self::STEPS_BITS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinates_become_the_nearest_integers() {
        let scale = Scale::from_exponent(3);
        for (value, integer) in [(0.0, 0), (1.0, 8), (-1.0, -8), (0.06, 0), (0.07, 1), (-2.57, -21)]
        {
            assert_eq!(scale.fixed(value), integer, "{value}");
        }
    }

    #[test]
    fn the_scale_leaves_room_for_every_row() {
        for (magnitude, rows) in [(1.0, 1), (0.3, 1_000_000), (1e15, 1 << 40), (1e-30, 7)] {
            let scale = Scale::new(magnitude, rows);
            let one = i128::from(scale.fixed(magnitude));
            assert!(one <= 1 << 50, "{magnitude}");
            assert!(one * i128::from(rows) < 1 << 62, "{magnitude} x {rows}");
            assert!(one > 1 << 19, "{magnitude} keeps its digits");
        }
        assert_eq!(Scale::new(0.0, 10).fixed(0.0), 0);
    }

    #[test]
    fn a_mean_is_exact_where_the_sum_is() {
        let scale = Scale::new(100.0, 4);
        let sum: i64 = [1.5f32, 2.5, 99.25, -3.0].map(|x| scale.fixed(x)).iter().sum();
        assert_eq!(scale.mean(sum, 4), 100.25 / 4.0);
    }

    #[test]
    fn wide_sums_have_no_order() {
        let values = [1e9, 1e-9, 0.1, 3.0, 0.0, 1e9];
        let mut forward = Exact::new(1e9);
        let mut backward = Exact::new(1e9);
        values.iter().for_each(|&value| forward.add(value));
        values.iter().rev().for_each(|&value| backward.add(value));
        assert_eq!(forward, backward);
        assert_eq!(forward.value(), 2_000_000_003.1);
    }

    #[test]
    fn batches_give_the_sum_of_single_numbers() {
        let mut prng = stdx::Prng::from_seed(1);
        for case in 0..300 {
            let exponent = [-1020, -950, -890, -100, 0, 3, 120][case % 7];
            let largest = power_of_two(exponent);
            let mut value = |_| {
                let mantissa = 1.0 + (prng.next_u64() >> 12) as f64 * f64::EPSILON;
                mantissa * largest * 0.5_f64.powi(i32::try_from(prng.index(100)).unwrap())
            };
            let mut values: Vec<f64> = (0..case * case % 5000).map(&mut value).collect();
            // Zero, a subnormal number, the bound itself, and a value beyond the bound.
            values.push([0.0, 1e-310, 2.0 * largest, 9.0 * largest][case % 4]);
            let mut expected = Exact::new(largest);
            values.iter().for_each(|&value| expected.add(value));
            for isa in Isa::all_here() {
                let mut found = Exact::new(largest);
                found.add_all(isa, &values);
                assert_eq!(found, expected, "{isa}, case {case}");
            }
        }
    }

    #[test]
    fn a_bound_survives_rounding() {
        for largest in [0.0, 2f64.powi(-70), 1.0, 1e30] {
            let sum = Exact::new(largest);
            assert_eq!(Exact::new(sum.largest().next_down()), sum);
            assert_eq!(Exact::new(sum.largest().next_up()), sum);
        }
    }

    #[test]
    fn distances_agree_with_the_plain_sum() {
        for dimension in 1..40u8 {
            let row: Vec<f32> = (0..dimension).map(f32::from).collect();
            let from = vec![1.0; row.len()];
            let plain: f64 = row.iter().map(|&x| (f64::from(x) - 1.0).powi(2)).sum();
            assert_eq!(distance_squared(&row, &from), plain);
        }
    }
}
