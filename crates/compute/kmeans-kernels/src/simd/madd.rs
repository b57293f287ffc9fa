//! Scores from 16-bit integers with AVX2, which multiplies twice as many of them as floats.
//!
//! Each point and each centroid is scaled to a length of [`LEVELS`] and rounded. By the
//! Cauchy-Schwarz inequality no dot product overflows, and its error is a small share of `|x| |c|`,
//! like that of an `f32` score. So the scan and its bounds are those of `f32`, with a wider margin.
//!
//! Bytes would be no faster: without VNNI, 32 products of bytes take two multiplications too, and
//! one operand must lose a bit to avoid saturation, which leaves many more near ties.

use std::arch::x86_64::{
    __m256, _mm256_add_epi32, _mm256_blend_epi16, _mm256_castps_si256, _mm256_castsi256_ps,
    _mm256_cvtepi32_ps, _mm256_cvtps_epi32, _mm256_div_ps, _mm256_madd_epi16, _mm256_max_ps,
    _mm256_mul_ps, _mm256_set1_epi32, _mm256_setzero_si256, _mm256_slli_epi32, _mm256_sqrt_ps,
};

use crate::BLOCK;
use crate::centroids::Centroids;
use crate::number::{TINY, narrow};
use crate::simd::avx2::Avx2;
use crate::simd::flat::{self, LINE, Line};
use crate::simd::{Lanes, Scan, Scorer, scan_with};

/// The length of a scaled vector. Rounding errors keep its coordinates below 2^15.
const LEVELS: f32 = 32_000.0;

/// All centroids of a set, rounded.
#[derive(Clone, Debug)]
pub(crate) struct ShortCentroids {
    /// Row after row, two coordinates to an element, padded with a zero.
    pairs: Vec<[i16; 2]>,
    /// The value of 1 in each row.
    scales: Vec<f32>,
}

impl ShortCentroids {
    /// Rounds rows, given `|c|^2 / 2` of each.
    #[expect(clippy::cast_possible_truncation, reason = "about `LEVELS` at most")]
    pub(crate) fn new(dimension: usize, rows: &[f32], halves: &[f32]) -> Self {
        /// Adding this leaves the nearest integer in the low bits of a float.
        const ROUNDER: f32 = 12_582_912.0;
        let scale = |half: &f32| (2.0 * half).max(TINY).sqrt() / LEVELS;
        let scales: Vec<f32> = halves.iter().map(scale).collect();
        let words = dimension.div_ceil(2);
        let mut pairs = vec![[0; 2]; scales.len() * words];
        for (at, to) in pairs.chunks_exact_mut(words).enumerate() {
            let (row, factor) = (&rows[at * dimension..][..dimension], scales[at].recip());
            for (to, value) in to.as_flattened_mut().iter_mut().zip(row) {
                *to = ((value * factor + ROUNDER).to_bits() as u16).cast_signed();
            }
        }
        Self { pairs, scales }
    }

    /// Bounds the error that rounding both vectors causes in `x.c`, as a share of `|x| |c|`.
    /// Vectors that are shorter than the root of [`TINY`] count with that length.
    pub(crate) fn error(dimension: usize) -> f32 {
        // Half a level for each coordinate, and a margin for the `f32` lengths and factors.
        let one = narrow(0.51 * (dimension as f64).sqrt()) / LEVELS;
        one * (2.0 + one)
    }
}

/// The rounded points of a block.
#[derive(Debug, Default)]
pub(crate) struct ShortPoints {
    /// For each strip of 16 points, a line for every two coordinates. The floats hold integers.
    pairs: Vec<Line>,
}

struct Products<'a> {
    points: &'a [f32],
    /// The value of 1 for each point.
    scales: [f32; BLOCK],
    centroids: &'a ShortCentroids,
    halves: &'a [f32],
    words: usize,
}

/// Rounds the points of a block, whose squared lengths are `norms`, and scans them.
///
/// # Safety
///
/// As checked by [`super::scan`].
#[target_feature(enable = "avx2,fma")]
pub(super) unsafe fn scan(
    scan: &mut Scan<'_>,
    (buffer, norms): (&mut ShortPoints, &[f32; BLOCK]),
    centroids: &Centroids,
    candidates: &[u32],
) {
    let (dimension, mut scales) = (centroids.dimension(), [0.0; BLOCK]);
    let words = dimension.div_ceil(2);
    buffer.pairs.resize(BLOCK / LINE * words, Line([0.0; LINE]));
    let pairs = flat::values_mut(&mut buffer.pairs);
    // SAFETY: lanes end within BLOCK, `columns` has `dimension * BLOCK` floats, and `pairs` has
    // `words` lines for each strip.
    unsafe {
        let mut lane = 0;
        while lane < scan.count {
            let norm = _mm256_max_ps(Avx2::load(norms.as_ptr().add(lane)), Avx2::splat(TINY));
            let scale = _mm256_div_ps(_mm256_sqrt_ps(norm), Avx2::splat(LEVELS));
            Avx2::store(scales.as_mut_ptr().add(lane), scale);
            let factor = _mm256_div_ps(Avx2::splat(1.0), scale);
            let from = scan.columns.as_ptr().add(lane);
            let to = pairs.as_mut_ptr().add(flat::in_strips(lane, words));
            for word in 0..words {
                // A missing last coordinate repeats the one before; the centroids have 0 there.
                let (even, odd) = (2 * word, (2 * word + 1).min(dimension - 1));
                let low = _mm256_mul_ps(Avx2::load(from.add(even * BLOCK)), factor);
                let high = _mm256_mul_ps(Avx2::load(from.add(odd * BLOCK)), factor);
                let high = _mm256_slli_epi32::<16>(_mm256_cvtps_epi32(high));
                let pair = _mm256_blend_epi16::<0xaa>(_mm256_cvtps_epi32(low), high);
                Avx2::store(to.add(word * LINE), _mm256_castsi256_ps(pair));
            }
            lane += Avx2::WIDTH;
        }
        let (centroids, halves) = (centroids.shorts(), centroids.halves());
        let products = Products { points: pairs, scales, centroids, halves, words };
        scan_with::<Avx2, 2>(scan, &products, candidates);
    }
}

impl Scorer<Avx2> for Products<'_> {
    #[inline(always)]
    unsafe fn scores<const TILES: usize, const COUNT: usize>(
        &self,
        lane: usize,
        group: &[u32],
    ) -> [[__m256; TILES]; COUNT] {
        // SAFETY: candidates are centroids, which have `words` pairs each. Two tiles start at a
        // multiple of 16, so they lie in one strip.
        unsafe {
            let mut rows = [self.centroids.pairs.as_ptr().cast::<[u8; 4]>(); COUNT];
            for c in 0..COUNT {
                rows[c] = rows[c].add((*group.get_unchecked(c) as usize).wrapping_mul(self.words));
            }
            let mut sums = [[_mm256_setzero_si256(); TILES]; COUNT];
            let mut line = self.points.as_ptr().add(flat::in_strips(lane, self.words));
            for word in 0..self.words {
                let mut x = [_mm256_setzero_si256(); TILES];
                for tile in 0..TILES {
                    x[tile] = _mm256_castps_si256(Avx2::load(line.add(tile * Avx2::WIDTH)));
                }
                for c in 0..COUNT {
                    let pair = _mm256_set1_epi32(i32::from_ne_bytes(*rows[c].add(word)));
                    for tile in 0..TILES {
                        let products = _mm256_madd_epi16(x[tile], pair);
                        sums[c][tile] = _mm256_add_epi32(sums[c][tile], products);
                    }
                }
                line = line.wrapping_add(LINE);
            }
            let mut scores = [[Avx2::splat(0.0); TILES]; COUNT];
            for c in 0..COUNT {
                let at = *group.get_unchecked(c) as usize;
                let scale = Avx2::splat(*self.centroids.scales.get_unchecked(at));
                let half = Avx2::splat(*self.halves.get_unchecked(at));
                for tile in 0..TILES {
                    let dot = _mm256_mul_ps(_mm256_cvtepi32_ps(sums[c][tile]), scale);
                    let own = Avx2::load(self.scales.as_ptr().add(lane + tile * Avx2::WIDTH));
                    scores[c][tile] = Avx2::subtract_product(dot, own, half);
                }
            }
            scores
        }
    }
}
