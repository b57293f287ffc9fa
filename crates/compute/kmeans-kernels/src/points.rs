//! Rows of `f32` in one aligned buffer.

use std::fmt;
#[cfg(target_arch = "x86_64")]
use std::sync::OnceLock;

use crate::number::{above, narrow, short};
#[cfg(target_arch = "x86_64")]
use crate::quantized::{BATCH, Rounded};
use crate::simd;
use crate::simd::flat::{self, LINE, Line};
use crate::{BLOCK, MAGNITUDE_MAX};

/// Points in row-major order.
///
/// Invariants: the buffer reaches at least one line beyond the last row, so that a kernel may load
/// a whole register from any place in a row; every value is finite; there are fewer than 2^32 - 1
/// rows.
#[derive(Clone)]
pub struct Points {
    lines: Vec<Line>,
    rows: usize,
    dimension: usize,
    magnitude: f32,
    norm: f64,
    /// For each batch of consecutive rows that screening has rounded, what it measured. That is two
    /// thirds of the work of rounding, and 8 bytes for a row; the integers would take `dimension`.
    #[cfg(target_arch = "x86_64")]
    rounded: OnceLock<Vec<OnceLock<Rounded>>>,
}

impl fmt::Debug for Points {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Points({} x {})", self.rows, self.dimension)
    }
}

impl Points {
    /// Creates an empty set with capacity for `rows`.
    ///
    /// # Panics
    ///
    /// If the dimension is zero.
    #[must_use]
    pub fn new(dimension: usize, rows: usize) -> Self {
        assert!(dimension > 0, "a point has at least one coordinate");
        let lines = (rows * dimension).div_ceil(LINE) + 1;
        let mut vec = Vec::with_capacity(lines);
        vec.push(Line([0.0; LINE]));
        Self {
            lines: vec,
            rows: 0,
            dimension,
            magnitude: 0.0,
            norm: 0.0,
            #[cfg(target_arch = "x86_64")]
            rounded: OnceLock::new(),
        }
    }

    /// Adds a row.
    ///
    /// # Panics
    ///
    /// If the row has another dimension, a value that is not finite, or is one too many.
    pub fn push(&mut self, row: &[f32]) {
        assert_eq!(row.len(), self.dimension, "all rows have one dimension");
        assert!(self.rows < (u32::MAX - 1) as usize, "a shard holds fewer than 2^32 rows");
        let start = self.rows * self.dimension;
        let need = (start + row.len()).div_ceil(LINE) + 1;
        while self.lines.len() < need {
            self.lines.push(Line([0.0; LINE]));
        }
        flat::values_mut(&mut self.lines)[start..start + row.len()].copy_from_slice(row);
        let norm = square_of(row);
        // Magnitudes keep their order as integer bit patterns, which are compared eight at a time.
        let bits = row.iter().fold(0, |most: u32, value| most.max(value.abs().to_bits()));
        let magnitude = f32::from_bits(bits);
        assert!(norm < f64::from(f32::MAX), "values are finite and not huge");
        self.magnitude = self.magnitude.max(magnitude);
        self.norm = self.norm.max(norm);
        self.rows += 1;
    }

    /// Adds rows of little-endian floats of `N` bytes (4 or 8), less `shift` and rounded to `f32`.
    /// Returns false, and adds none, if a value is NaN or larger than [`MAGNITUDE_MAX`].
    ///
    /// # Panics
    ///
    /// If the rows or the shift have another dimension, the shift is too large, or there are too
    /// many rows.
    pub fn extend_shifted<const N: usize>(&mut self, values: &[[u8; N]], shift: &[f64]) -> bool {
        assert!(N == 4 || N == 8, "a float has 4 or 8 bytes");
        assert_eq!(shift.len(), self.dimension, "all rows have one dimension");
        assert!(values.len().is_multiple_of(self.dimension), "rows are whole");
        let rows = self.rows + values.len() / self.dimension;
        assert!(rows < u32::MAX as usize, "a shard holds fewer than 2^32 rows");
        let (start, end) = (self.rows * self.dimension, rows * self.dimension);
        self.lines.resize(end.div_ceil(LINE) + 1, Line([0.0; LINE]));
        let out = &mut flat::values_mut(&mut self.lines)[start..end];
        let Some((magnitude, norm)) = simd::shift_rows(values, shift, out) else {
            out.fill(0.0);
            return false;
        };
        assert!(norm < f64::from(f32::MAX), "values are finite and not huge");
        self.magnitude = self.magnitude.max(magnitude);
        self.norm = self.norm.max(norm);
        self.rows = rows;
        true
    }

    /// The number of rows.
    #[inline]
    #[must_use]
    pub const fn rows(&self) -> usize {
        self.rows
    }

    /// The number of coordinates of a row.
    #[inline]
    #[must_use]
    pub const fn dimension(&self) -> usize {
        self.dimension
    }

    /// The largest magnitude of a coordinate.
    #[inline]
    #[must_use]
    pub const fn magnitude(&self) -> f32 {
        self.magnitude
    }

    /// A bound on the length of a row.
    pub(crate) fn norm(&self) -> f32 {
        above(self.norm.sqrt())
    }

    /// One row.
    ///
    /// # Panics
    ///
    /// If there is no such row.
    #[inline(always)]
    #[must_use]
    pub fn row(&self, row: usize) -> &[f32] {
        assert!(row < self.rows, "rows are of these points");
        &self.padded()[row.wrapping_mul(self.dimension)..][..self.dimension]
    }

    /// All values, in row-major order.
    #[inline]
    #[must_use]
    pub fn values(&self) -> &[f32] {
        &flat::values(&self.lines)[..self.rows * self.dimension]
    }

    /// All values, followed by the padding that kernels may load.
    #[inline]
    pub(crate) fn padded(&self) -> &[f32] {
        flat::values(&self.lines)
    }

    /// The block after a block of consecutive rows; nothing after other rows.
    #[inline]
    pub(crate) fn following(&self, rows: &[u32]) -> &[f32] {
        let next = rows[0] as usize + BLOCK;
        if rows[rows.len() - 1] as usize + 1 != next {
            return &[];
        }
        let range = next * self.dimension..(next + BLOCK) * self.dimension;
        self.values().get(range).unwrap_or_default()
    }

    /// The cache for a whole batch of rows; `None` for rows that were added after its first use.
    #[cfg(target_arch = "x86_64")]
    #[inline]
    pub(crate) fn rounded(&self, batch: usize) -> Option<&OnceLock<Rounded>> {
        let new = || vec![OnceLock::new(); self.rows / BATCH];
        self.rounded.get_or_init(new).get(batch)
    }

    /// Row numbers as they are stored.
    #[must_use]
    pub fn ids(&self) -> std::ops::Range<u32> {
        0..short(self.rows)
    }

    /// Points from rows, rounded to `f32`.
    ///
    /// # Panics
    ///
    /// As [`Self::push`].
    #[must_use]
    pub fn from_f64(dimension: usize, values: &[f64]) -> Self {
        let mut points = Self::new(dimension, values.len() / dimension);
        let mut row = vec![0.0; dimension];
        for values in values.chunks_exact(dimension) {
            for (to, from) in row.iter_mut().zip(values) {
                *to = narrow(*from);
            }
            points.push(&row);
        }
        points
    }
}

/// Does the arithmetic of [`Points::extend_shifted`]. Returns the largest magnitude and the largest
/// squared length. Inlined into functions that enable wider instructions.
#[inline(always)]
pub(crate) fn shift_rows<const N: usize>(
    values: &[[u8; N]],
    shift: &[f64],
    out: &mut [f32],
) -> Option<(f32, f64)> {
    let dimension = shift.len();
    let float = |bytes: &[u8; N]| match (bytes.first_chunk(), bytes.first_chunk()) {
        (Some(bytes), _) => f64::from_le_bytes(*bytes),
        (_, Some(bytes)) => f64::from(f32::from_le_bytes(*bytes)),
        (None, None) => f64::NAN,
    };
    let mut is_valid = true;
    for value in values {
        is_valid &= float(value).abs() <= MAGNITUDE_MAX;
    }
    if !is_valid {
        return None;
    }
    let (columns, _) = shift.as_chunks::<8>();
    for start in (0..out.len()).step_by(dimension) {
        let (from, to) = (&values[start..][..dimension], &mut out[start..][..dimension]);
        // Chunks of eight: the auto-vectorized loop is only entered with 64 or more coordinates.
        let (from_eights, to_eights) = (from.as_chunks::<8>().0, to.as_chunks_mut::<8>().0);
        for chunk in 0..columns.len() {
            let (eight, shift, mut shifted) = (from_eights[chunk], columns[chunk], [0.0; 8]);
            for at in 0..8 {
                shifted[at] = narrow(float(&eight[at]) - shift[at]);
            }
            to_eights[chunk] = shifted;
        }
        for at in columns.len() * 8..dimension {
            to[at] = narrow(float(&from[at]) - shift[at]);
        }
    }
    let (mut bits, mut norm) = (0, 0.0_f64);
    for value in &*out {
        bits = bits.max(value.abs().to_bits());
    }
    for row in out.chunks_exact(dimension) {
        norm = norm.max(square_of(row));
    }
    Some((f32::from_bits(bits), norm))
}

/// The squared length of a row. Eight partial sums break the dependency chain of the additions.
#[inline(always)]
fn square_of(row: &[f32]) -> f64 {
    let (eights, rest) = row.as_chunks::<8>();
    let mut sums = [0.0; 8];
    for eight in eights {
        for at in 0..8 {
            sums[at] += f64::from(eight[at]) * f64::from(eight[at]);
        }
    }
    let mut total = 0.0;
    for sum in sums {
        total += sum;
    }
    for &value in rest {
        total += f64::from(value) * f64::from(value);
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_bytes_are_shifted_or_refused() {
        let values: Vec<f32> = (0..33_u8).map(|at| f32::from(at) * -0.7).collect();
        let shift: Vec<f64> = (0..11).map(|at| f64::from(at) / 3.0).collect();
        let shifted = values.iter().zip(shift.iter().cycle());
        let shifted: Vec<f64> = shifted.map(|(x, by)| f64::from(*x) - by).collect();
        let expected = Points::from_f64(11, &shifted.repeat(2));
        let mut points = Points::new(11, 0);
        let narrow: Vec<_> = values.iter().map(|x| x.to_le_bytes()).collect();
        let mut wide: Vec<_> = values.iter().map(|x| f64::from(*x).to_le_bytes()).collect();
        assert!(points.extend_shifted(&narrow, &shift) && points.extend_shifted(&wide, &shift));
        for invalid in [f64::NAN, -2e15] {
            wide[32] = invalid.to_le_bytes();
            assert!(!points.extend_shifted(&wide, &shift));
        }
        assert_eq!(points.values(), expected.values());
        assert_eq!(points.magnitude(), expected.magnitude());
        assert_eq!(points.norm(), expected.norm());
    }
}
