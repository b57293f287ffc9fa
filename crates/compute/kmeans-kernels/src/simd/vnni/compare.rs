//! Choosing among a point's contenders by their distances.
//!
//! The terms of a squared distance are positive, so its error in `f32` is relative to the distance
//! itself. Only ties that are closer than that need `f64`.

use std::arch::x86_64::{
    _mm512_fmadd_ps, _mm512_maskz_loadu_ps, _mm512_reduce_add_ps, _mm512_setzero_ps, _mm512_sub_ps,
};
use std::hint::select_unpredictable;

use super::{Outcome, RANKS, register};
use crate::number::{TINY, ones};
use crate::quantized::BATCH;
use crate::rounding;
use crate::simd::{Screening, exact};

/// The two smallest of some squared distances, and the centroid of the smallest.
#[derive(Clone, Copy)]
struct Nearest {
    index: u32,
    best: f32,
    second: f32,
}

impl Nearest {
    #[inline(always)]
    const fn new(index: u32, square: f32) -> Self {
        Self { index, best: square, second: f32::INFINITY }
    }

    #[inline(always)]
    fn offer(&mut self, index: u32, square: f32) {
        let is_nearer = square < self.best;
        let farther = select_unpredictable(is_nearer, self.best, square);
        self.index = select_unpredictable(is_nearer, index, self.index);
        self.second = select_unpredictable(farther < self.second, farther, self.second);
        self.best = select_unpredictable(is_nearer, square, self.best);
    }
}

#[inline(always)]
fn above(square: f32, relative: f32) -> f32 {
    square * (1.0 + 2.0 * relative) + TINY
}

#[inline(always)]
fn below(square: f32, relative: f32) -> f32 {
    square * (1.0 - 2.0 * relative) - TINY
}

/// Decides the points in `lanes`, which have two contenders, or three if they are also in `three`.
/// Returns those that are too close to decide.
#[target_feature(enable = "avx512f,avx512dq,avx512bw,avx2,fma,bmi1")]
pub(super) fn few(
    block: &Screening<'_>,
    rows: &[u32],
    indexes: &[[u32; BATCH]; RANKS],
    (lanes, three): (u32, u32),
    outcome: &mut Outcome,
) -> u32 {
    let (points, centroids) = (block.points.values(), block.centroids.values());
    let dimension = block.points.dimension();
    let row = |values, at: u32| -> &[f32] {
        let values: &[f32] = values;
        &values[(at as usize).wrapping_mul(dimension)..][..dimension]
    };
    // Compute all distances first, as they are independent; then select all winners at once.
    let mut squares = [[f32::INFINITY; BATCH]; 3];
    for lane in ones(lanes) {
        let centers = [row(centroids, indexes[0][lane]), row(centroids, indexes[1][lane])];
        [squares[0][lane], squares[1][lane]] = distances_squared(row(points, rows[lane]), centers);
    }
    for lane in ones(lanes & three) {
        let center = row(centroids, indexes[2][lane]);
        [squares[2][lane]] = distances_squared(row(points, rows[lane]), [center]);
    }
    let mut ties = 0;
    for lane in 0..BATCH {
        let mut nearest = Nearest::new(indexes[0][lane], squares[0][lane]);
        nearest.offer(indexes[1][lane], squares[1][lane]);
        nearest.offer(indexes[2][lane], squares[2][lane]);
        let (upper, lower) =
            (above(nearest.best, block.relative), below(nearest.second, block.relative));
        // With infinite squares, the other lanes stay as they are.
        outcome.index[lane] = nearest.index;
        outcome.upper[lane] =
            select_unpredictable(upper < outcome.upper[lane], upper, outcome.upper[lane]);
        outcome.lower[lane] =
            select_unpredictable(lower < outcome.lower[lane], lower, outcome.lower[lane]);
        ties |= u32::from(lower <= upper) << lane;
    }
    ties & lanes
}

/// Decides one point, given all its contenders in ascending order.
#[target_feature(enable = "avx512f,avx512dq,avx512bw,avx2,fma,bmi1")]
pub(super) fn many(
    block: &Screening<'_>,
    (row, lane): (u32, usize),
    contenders: &[u32],
    outcome: &mut Outcome,
) {
    let point = block.points.row(row as usize);
    let mut nearest = Nearest::new(0, f32::INFINITY);
    for &index in contenders {
        let [square] = distances_squared(point, [block.centroids.row(index as usize)]);
        nearest.offer(index, square);
    }
    let upper = above(nearest.best, block.relative);
    let mut lower = below(nearest.second, block.relative);
    if lower <= upper {
        let square = |center: &[f32]| exact::distance_squared(center, point);
        nearest.index = rounding::nearest(block.centroids, contenders, square).index;
        lower = below(nearest.best, block.relative);
    }
    outcome.index[lane] = nearest.index;
    outcome.upper[lane] = upper;
    outcome.lower[lane] = outcome.lower[lane].min(lower);
}

/// The squared distances of a point from some centroids, in `f32`.
#[target_feature(enable = "avx512f,avx512dq,avx512bw,avx2,fma,bmi1")]
#[inline]
fn distances_squared<const N: usize>(point: &[f32], centers: [&[f32]; N]) -> [f32; N] {
    let (chunks, rest) = point.as_chunks();
    let mut sums = [_mm512_setzero_ps(); N];
    for at in 0..chunks.len() {
        for c in 0..N {
            let center = centers[c][..point.len()].as_chunks().0[at];
            let difference = _mm512_sub_ps(register(chunks[at]), register(center));
            sums[c] = _mm512_fmadd_ps(difference, difference, sums[c]);
        }
    }
    if !rest.is_empty() {
        let mask = (1 << rest.len()) - 1;
        for c in 0..N {
            let center = &centers[c][point.len() - rest.len()..point.len()];
            // SAFETY: the mask covers the elements of each slice, and no others are read.
            let difference = unsafe {
                _mm512_sub_ps(
                    _mm512_maskz_loadu_ps(mask, rest.as_ptr()),
                    _mm512_maskz_loadu_ps(mask, center.as_ptr()),
                )
            };
            sums[c] = _mm512_fmadd_ps(difference, difference, sums[c]);
        }
    }
    let mut squares = [0.0; N];
    for c in 0..N {
        squares[c] = _mm512_reduce_add_ps(sums[c]);
    }
    squares
}
