//! Centroids in the layout of the kernels, with their norms and mutual distances.

use std::sync::OnceLock;

use crate::number::{TINY, below, narrow, short};
#[cfg(target_arch = "x86_64")]
use crate::quantized::Quantized;
use crate::rounding::UNIT;
use crate::simd;

/// Beyond this many centroids their mutual distances are not kept: the square of it in floats
/// is 64 MiB.
const DISTANCES_MAX: usize = 4096;

/// A set of centroids.
#[derive(Clone, Debug)]
pub struct Centroids {
    dimension: usize,
    values: Vec<f32>,
    /// Half the squared length of each.
    halves: Vec<f32>,
    all: Vec<u32>,
    norm: f64,
    /// Computed lazily, so a step without bounds never pays for them; `None` if they are not
    /// wanted.
    distances: Option<OnceLock<Distances>>,
    #[cfg(target_arch = "x86_64")]
    quantized: OnceLock<Quantized>,
}

/// Lower bounds on the distances between centroids.
#[derive(Clone, Debug)]
struct Distances {
    /// For each pair.
    pairs: Vec<f32>,
    /// From each to the nearest other.
    nearest: Vec<f32>,
}

impl Centroids {
    /// Centroids from their coordinates, rounded to `f32`.
    ///
    /// # Panics
    ///
    /// If there are none, or the coordinates are not a multiple of the dimension.
    #[must_use]
    pub fn new(dimension: usize, coordinates: &[f64]) -> Self {
        assert!(!coordinates.is_empty(), "there is at least one centroid");
        assert_eq!(coordinates.len() % dimension, 0, "centroids are whole");
        let values: Vec<f32> = coordinates.iter().copied().map(narrow).collect();
        let count = coordinates.len() / dimension;
        let squares = values.chunks_exact(dimension).map(|row| {
            let squares = row.iter().map(|&c| f64::from(c) * f64::from(c));
            squares.sum::<f64>()
        });
        let squares: Vec<f64> = squares.collect();
        Self {
            dimension,
            halves: squares.iter().map(|square| narrow(square / 2.0)).collect(),
            all: (0..count).map(short).collect(),
            norm: squares.iter().fold(0.0f64, |norm, &square| norm.max(square)).sqrt(),
            distances: None,
            #[cfg(target_arch = "x86_64")]
            quantized: OnceLock::new(),
            values,
        }
    }

    /// Enables the pairwise distances, which [`crate::State`] needs to be fast.
    #[must_use]
    pub fn with_distances(mut self) -> Self {
        self.distances = (self.count() <= DISTANCES_MAX).then(OnceLock::new);
        self
    }

    fn mutual(&self) -> Option<&Distances> {
        Some(self.distances.as_ref()?.get_or_init(|| {
            let count = self.count();
            let (mut pairs, mut nearest) = (vec![0.0; count * count], vec![f32::INFINITY; count]);
            simd::mutual_squares(self.dimension, &self.values, &mut pairs);
            // The terms are positive, so the rounding error is relative to the sum.
            let certain = 1.0 - 2.0 * (self.dimension + 8) as f64 * UNIT;
            for a in 0..count {
                for b in 0..a {
                    let square = f64::from(pairs[a * count + b].min(f32::MAX) - TINY) * certain;
                    let distance = below(square.max(0.0).sqrt());
                    pairs[a * count + b] = distance;
                    pairs[b * count + a] = distance;
                    nearest[a] = nearest[a].min(distance);
                    nearest[b] = nearest[b].min(distance);
                }
            }
            Distances { pairs, nearest }
        }))
    }

    #[cfg(target_arch = "x86_64")]
    pub(crate) fn quantized(&self) -> &Quantized {
        let new = || Quantized::new(self.dimension, &self.values, &self.halves, self.norm);
        self.quantized.get_or_init(new)
    }

    /// The number of centroids.
    #[inline]
    #[must_use]
    pub const fn count(&self) -> usize {
        self.halves.len()
    }

    /// The number of coordinates of a centroid.
    #[inline]
    #[must_use]
    pub const fn dimension(&self) -> usize {
        self.dimension
    }

    /// Every index, in order.
    #[must_use]
    pub fn all(&self) -> &[u32] {
        &self.all
    }

    /// The coordinates of one centroid.
    #[inline]
    #[must_use]
    pub fn row(&self, at: usize) -> &[f32] {
        &self.values[at * self.dimension..(at + 1) * self.dimension]
    }

    #[inline]
    pub(crate) fn values(&self) -> &[f32] {
        &self.values
    }

    #[inline]
    pub(crate) fn halves(&self) -> &[f32] {
        &self.halves
    }

    /// Lower bounds on the distances from one centroid to all others, if they are kept.
    pub(crate) fn distances(&self, from: usize) -> Option<&[f32]> {
        self.mutual()?.pairs.chunks_exact(self.count()).nth(from)
    }

    /// A lower bound on the distance from one to the nearest other; 0 if unknown.
    pub(crate) fn nearest(&self, from: usize) -> f32 {
        self.mutual().map_or(0.0, |mutual| mutual.nearest[from])
    }

    /// The length of the longest centroid.
    pub(crate) const fn norm(&self) -> f64 {
        self.norm
    }
}

/// The distance between two rows.
pub(crate) fn apart(a: &[f32], b: &[f32]) -> f64 {
    let mut sums = [0.0f64; 8];
    let ((left, left_rest), (right, right_rest)) = (a.as_chunks::<8>(), b.as_chunks::<8>());
    for at in 0..left_rest.len() {
        sums[at] = (f64::from(left_rest[at]) - f64::from(right_rest[at])).powi(2);
    }
    for chunk in 0..left.len() {
        let (a, b) = (&left[chunk], &right[chunk]);
        for at in 0..8 {
            let difference = f64::from(a[at]) - f64::from(b[at]);
            sums[at] += difference * difference;
        }
    }
    sums.iter().sum::<f64>().sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_are_bounds_from_below() {
        let centroids = Centroids::new(2, &[0.0, 0.0, 3.0, 4.0, 0.0, 1.0]).with_distances();
        let row = centroids.distances(0).unwrap();
        assert!(row[1] <= 5.0 && row[1] > 4.9999);
        assert!(row[2] <= 1.0 && row[2] > 0.9999);
        assert!((centroids.nearest(1) - 18f32.sqrt()).abs() < 1e-4);
        assert_eq!(centroids.count(), 3);
    }

    #[test]
    fn one_centroid_has_no_neighbour() {
        let centroids = Centroids::new(1, &[7.0]).with_distances();
        assert_eq!(centroids.nearest(0), f32::INFINITY);
    }
}
