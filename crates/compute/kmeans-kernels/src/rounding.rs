//! Error bounds for the `f32` scores, and the exact comparison used when they cannot decide.
//!
//! Let `u = 2^-24`, `g` slightly more than `(d + 8) u`, and `D` the squared distance of a point `x`
//! from a centroid `c`, computed as `|x|^2 + 2 score`. The score is a chain of `d` fused steps from
//! a rounded half square, so `2 score` is off by less than `g |c| (|c| + 2 |x|)`, and `|x|^2` by
//! less than `g |x|^2`. Two bounds on `|c|` turn the first term into something known:
//!
//! * the longest centroid, which is tight for embeddings, whose centroids are short;
//! * `|c| <= |x| + sqrt(D)`, which gives `g (5 |x|^2 + 3 D)`, or `g (6 |x|^2 + 4 D)` in terms of
//!   the computed values. It keeps one outlier from making every other point a near tie.
//!
//! The smaller one applies. A centroid at least as near as the best-scored one has at most the same
//! error, so the best score is the nearest centroid if the second is worse by more than that.
//!
//! 16-bit scores add up to `2 h |x| |c|` to the error of `2 score`, so `h` is added to `g` in the
//! second bound.
//!
//! These functions are inlined into the ones in `simd` that enable wider instructions.

use crate::BLOCK;
use crate::centroids::Centroids;
use crate::number::{ENOUGH, TINY, above, below};
use crate::simd::flat::{LINE, Line};

/// Half a unit in the last place of an `f32` 1.
pub(crate) const UNIT: f64 = 1.0 / 16_777_216.0;
/// The error of two `f64` distances, as a multiple of `g D`, with a factor of 4 to spare.
const EXACT_ERROR: f64 = 1.0 / 67_108_864.0;

/// The constants of the error bound for some points and centroids.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rounding {
    /// `g`.
    pub(crate) relative: f32,
    /// The error of `2 score` for the longest point and the longest centroid.
    worst: f32,
    /// `g + h`.
    local: f32,
    /// `2 |x| |c|` for the longest point and the longest centroid.
    #[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "only x86 has 16 bits"))]
    product: f32,
}

/// What is known about each point of a block.
#[derive(Debug)]
pub(crate) struct Scores {
    /// Squared lengths.
    pub(crate) norms: [f32; BLOCK],
    pub(crate) best: [f32; BLOCK],
    pub(crate) second: [f32; BLOCK],
    /// Lower bounds on the squared distance to every candidate.
    pub(crate) floor: [f32; BLOCK],
    /// Upper bounds on the distance to the chosen centroid.
    pub(crate) upper: [f32; BLOCK],
    /// Lower bounds on the distance to every other candidate.
    pub(crate) lower: [f32; BLOCK],
    /// Whether the best score is certain to be the nearest candidate.
    pub(crate) certain: [bool; BLOCK],
}

/// The outcome of comparing `f64` distances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Nearest {
    pub(crate) index: u32,
    pub(crate) upper: f32,
    pub(crate) lower: f32,
}

impl Rounding {
    /// For points no longer than `norm`.
    pub(crate) fn new(centroids: &Centroids, norm: f32) -> Self {
        let (x, c) = (f64::from(norm), centroids.norm());
        let first_order = (centroids.dimension() + 8) as f64 * UNIT;
        let relative = first_order * (1.0 + 8.0 * first_order);
        // The second term defers ties at `f64` precision to `nearest`, so that a point gets the
        // same centroid on either path.
        let worst = c * (c + 2.0 * x) + EXACT_ERROR * (x + c) * (x + c);
        let shortest = f64::from(TINY).sqrt();
        Self {
            relative: above(relative),
            worst: above(relative * worst),
            local: above(relative),
            product: above(2.0 * x.max(shortest) * c.max(shortest)),
        }
    }

    /// The bound for dot products with a further error of `share * |x| |c|`.
    #[cfg(target_arch = "x86_64")]
    pub(crate) fn widened(self, share: f32) -> Self {
        Self { worst: self.worst + share * self.product, local: self.local + share, ..self }
    }

    /// Derives the distance bounds from the scores, and tells which choices are certain.
    #[inline(always)]
    pub(crate) fn bound(self, scores: &mut Scores) {
        for lane in 0..BLOCK {
            let (norm, best) = (scores.norms[lane], scores.best[lane]);
            let second = scores.second[lane];
            let near = norm + 2.0 * best;
            let (near_error, norm_error) = (self.error(norm, near), self.relative * norm);
            let upper = (near + (near_error + norm_error)).max(0.0);
            scores.floor[lane] = near - (near_error + norm_error);
            scores.upper[lane] = upper.sqrt() * (1.0 + ENOUGH);
            scores.lower[lane] = self.lower(norm, second);
            scores.certain[lane] = second - best > near_error;
        }
    }

    /// Turns the stored scores of a scan into lower bounds on distances.
    #[inline(always)]
    pub(crate) fn lowers(self, norms: &[f32; BLOCK], stored: &mut [Line]) {
        let (norms, count) = (norms.as_chunks::<LINE>().0, stored.len() / (BLOCK / LINE));
        for (strip, &norms) in norms.iter().enumerate() {
            for Line(scores) in &mut stored[strip * count..][..count] {
                for lane in 0..LINE {
                    scores[lane] = self.lower(norms[lane], scores[lane]);
                }
            }
        }
    }

    /// By how much the score of the nearest centroid can exceed a point's best score.
    #[cfg(target_arch = "x86_64")]
    pub(crate) fn margin(self, norm: f32, best: f32) -> f32 {
        self.error(norm, norm + 2.0 * best)
    }

    /// A lower bound on the distance from a centroid with at least this score.
    #[inline(always)]
    fn lower(self, norm: f32, score: f32) -> f32 {
        let square = norm + 2.0 * score;
        let error = self.error(norm, square) + self.relative * norm;
        (square - error).max(0.0).sqrt() * (1.0 - ENOUGH)
    }

    /// The error of `2 score` for centroids within a computed squared distance of a point.
    #[inline(always)]
    fn error(self, norm: f32, square: f32) -> f32 {
        let local = self.local * (6.0 * norm + 4.0 * square.max(0.0));
        local.min(self.worst) + TINY
    }
}

/// The nearest candidate by `f64` distances; the first one on a tie.
#[inline(always)]
pub(crate) fn nearest(
    centroids: &Centroids,
    candidates: &[u32],
    distance_squared: impl Fn(&[f32]) -> f64,
) -> Nearest {
    let (mut index, mut best, mut second) = (0, f64::INFINITY, f64::INFINITY);
    for &candidate in candidates {
        let square = distance_squared(centroids.row(candidate as usize));
        if square < best {
            (index, best, second) = (candidate, square, best);
        } else if square < second {
            second = square;
        }
    }
    Nearest { index, upper: above(best.sqrt()) + TINY, lower: below(second.sqrt()) }
}
