//! [`distance_squared`](crate::distance_squared) with AVX, in the same order of operations.
//!
//! The compiler vectorizes the portable code only two lanes wide, because of its final additions.

use std::arch::x86_64::{
    __m256d, _mm_add_pd, _mm_cvtsd_f64, _mm_loadu_ps, _mm_unpackhi_pd, _mm256_add_pd,
    _mm256_castpd256_pd128, _mm256_cvtps_pd, _mm256_extractf128_pd, _mm256_loadu_pd, _mm256_mul_pd,
    _mm256_setzero_pd, _mm256_sub_pd,
};

/// A coordinate of either precision.
pub(super) trait Coordinate: Copy + Into<f64> {
    /// # Safety
    ///
    /// The CPU has AVX, and `from` points to four values.
    unsafe fn load(from: *const Self) -> __m256d;
}

impl Coordinate for f32 {
    #[inline(always)]
    unsafe fn load(from: *const Self) -> __m256d {
        // SAFETY: guaranteed by the caller.
        unsafe { _mm256_cvtps_pd(_mm_loadu_ps(from)) }
    }
}

impl Coordinate for f64 {
    #[inline(always)]
    unsafe fn load(from: *const Self) -> __m256d {
        // SAFETY: guaranteed by the caller.
        unsafe { _mm256_loadu_pd(from) }
    }
}

#[target_feature(enable = "avx2")]
#[inline]
pub(super) fn distance_squared<T: Coordinate>(row: &[f32], from: &[T]) -> f64 {
    let (rows, row_rest) = row.as_chunks::<16>();
    let (points, point_rest) = from[..row.len()].as_chunks::<16>();
    let mut sums = [_mm256_setzero_pd(); 4];
    for chunk in 0..rows.len() {
        let (x, c) = (rows[chunk].as_ptr(), points[chunk].as_ptr());
        for at in 0..4 {
            // SAFETY: this function enables AVX, and a chunk has 16 values.
            let (x, c) = unsafe { (f32::load(x.add(4 * at)), T::load(c.add(4 * at))) };
            let difference = _mm256_sub_pd(x, c);
            sums[at] = _mm256_add_pd(sums[at], _mm256_mul_pd(difference, difference));
        }
    }
    let (low, high) = (_mm256_add_pd(sums[0], sums[2]), _mm256_add_pd(sums[1], sums[3]));
    let four = _mm256_add_pd(low, high);
    let two = _mm_add_pd(_mm256_castpd256_pd128(four), _mm256_extractf128_pd::<1>(four));
    let mut total = _mm_cvtsd_f64(two) + _mm_cvtsd_f64(_mm_unpackhi_pd(two, two));
    for at in 0..row_rest.len() {
        let difference = f64::from(row_rest[at]) - point_rest[at].into();
        total += difference * difference;
    }
    total
}

#[cfg(test)]
mod tests {
    use crate::{Isa, Points, distance_squared, distances_squared};

    #[test]
    fn every_instruction_set_gives_the_same_bits() {
        let mut prng = stdx::Prng::from_seed(1);
        for dimension in 1..70 {
            let values: Vec<f64> =
                (0..9 * dimension).map(|_| prng.next_u64() as f64 / 3e17).collect();
            let (center, rows) = values.split_at(dimension);
            let points = Points::from_f64(dimension, rows);
            for isa in Isa::all_here() {
                let mut found = [0.0; 8];
                distances_squared(isa, &points, 0, center, &[0; 8], &mut found);
                let expected = std::array::from_fn(|row| distance_squared(points.row(row), center));
                assert_eq!(found, expected, "{isa}, {dimension}");
            }
        }
    }
}
