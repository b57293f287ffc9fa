//! Centroids as 8-bit integers, for screening: ruling out most centroids of a point at a quarter of
//! the cost of `f32` scores.
//!
//! A vector `v` is rounded to `v' = s q`, with one scale `s` and integers `q` from -127 to 127, and
//! the length of `v - v'` is measured. By the Cauchy-Schwarz inequality, `x'.c'` differs from `x.c`
//! by at most `|x - x'| |c| + |x'| |c - c'|`. So a centroid whose approximate score is worse than
//! the best by more than twice that cannot be the nearest. The others are compared in `f64`.

use crate::number::{TINY, above};

/// The largest magnitude of an integer.
pub(crate) const LEVELS: f32 = 127.0;
/// The smallest scale, so that its reciprocal is finite.
pub(crate) const SCALE_MIN: f32 = 1e-30;
/// The instruction multiplies unsigned by signed bytes, so this is added to a point's integers.
pub(crate) const OFFSET: i32 = 128;
/// The coordinates in one 32-bit lane.
pub(crate) const PACKED: usize = 4;

/// All centroids of a set, rounded.
#[derive(Clone, Debug)]
pub(crate) struct Quantized {
    /// Row after row, four coordinates to an element, padded with zeros.
    pub(crate) values: Vec<i32>,
    pub(crate) scales: Vec<f32>,
    /// For each, the initial value of a dot product, which cancels [`OFFSET`].
    pub(crate) starts: Vec<i32>,
    /// The largest `|c|` and `|c - c'|`.
    norm: f32,
    error: f32,
}

impl Quantized {
    /// Rounds rows that are no longer than `norm`.
    #[expect(clippy::cast_possible_truncation, reason = "at most `LEVELS`")]
    pub(crate) fn new(dimension: usize, rows: &[f32], norm: f64) -> Self {
        let (mut values, mut scales, mut starts) = (Vec::new(), Vec::new(), Vec::new());
        let mut worst = 0.0_f64;
        for row in rows.chunks_exact(dimension) {
            let bits = row.iter().map(|value| value.abs().to_bits()).max();
            let scale = (f32::from_bits(bits.unwrap_or(0)) / LEVELS).max(SCALE_MIN);
            let (factor, mut sum, mut error) = (scale.recip(), 0, 0.0);
            for coordinates in row.chunks(PACKED) {
                let mut bytes = [0; PACKED];
                for (byte, &value) in bytes.iter_mut().zip(coordinates) {
                    let integer = (value * factor + 0.5_f32.copysign(value)) as i8;
                    error += (f64::from(value) - f64::from(scale) * f64::from(integer)).powi(2);
                    sum += i32::from(integer);
                    *byte = integer.cast_unsigned();
                }
                values.push(i32::from_le_bytes(bytes));
            }
            scales.push(scale);
            starts.push(sum.wrapping_mul(-OFFSET));
            worst = worst.max(error);
        }
        Self {
            values,
            scales,
            starts,
            norm: above(norm) + TINY,
            error: above(worst.sqrt()) + TINY,
        }
    }

    /// Bounds the error of a point's approximate scores, given its computed `|x|^2` and
    /// `|x - x'|^2`. `relative` bounds the rounding of an `f32` sum over the coordinates; with it,
    /// the result also covers all rounding on the way from a score to a distance.
    #[inline(always)]
    pub(crate) fn score_error(&self, norm: f32, residual: f32, relative: f32) -> f32 {
        let residual = (residual + TINY).sqrt();
        let length = (norm + TINY).sqrt() + residual;
        let span = length + self.norm + self.error;
        let quantization = residual * self.norm + length * self.error;
        quantization + 2.0 * relative * (quantization + span * span) + TINY
    }
}
