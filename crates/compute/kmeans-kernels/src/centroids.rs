//! Centroids in the layout of the kernels, with their norms and mutual distances.

use std::sync::OnceLock;

use crate::BLOCK;
use crate::axis::{self, Axis};
use crate::block::Block;
use crate::isa::Isa;
use crate::number::{narrow, short};
use crate::points::Points;
#[cfg(target_arch = "x86_64")]
use crate::quantized::Quantized;
use crate::rounding::Rounding;
#[cfg(target_arch = "x86_64")]
use crate::simd::ShortCentroids;
use crate::simd::flat::LINE;

/// Beyond this many centroids their mutual distances are not kept: the square of it in floats
/// is 64 MiB.
const DISTANCES_MAX: usize = 4096;
/// Up to this many, the distances take too little time to matter.
const DISTANCES_CHEAP_MAX: usize = 64;
/// Beyond that they must cost at most one in this many parts of a step without bounds.
const DISTANCES_SHARE: usize = 4;
/// In few dimensions, an [`Axis`] replaces them from this many centroids on.
const AXIS_CENTROIDS_MIN: usize = 512;
/// Ranking a score, and storing a distance, cost as much as this many coordinates of a score.
const RANKING_COST: usize = 6;
const STORING_COST: usize = 64;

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
    axis: Option<Axis>,
    #[cfg(target_arch = "x86_64")]
    quantized: OnceLock<Quantized>,
    #[cfg(target_arch = "x86_64")]
    shorts: OnceLock<ShortCentroids>,
}

/// Lower bounds on the distances between centroids.
#[derive(Clone, Debug)]
struct Distances {
    /// For each pair; rows are padded to whole lines.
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
            axis: None,
            #[cfg(target_arch = "x86_64")]
            quantized: OnceLock::new(),
            #[cfg(target_arch = "x86_64")]
            shorts: OnceLock::new(),
            values,
        }
    }

    /// Enables the pairwise distances, which [`crate::State`] needs to be fast.
    #[must_use]
    pub fn with_distances(mut self) -> Self {
        if self.suits_axis() {
            self.axis = Some(Axis::new(self.dimension, &self.values));
            return self;
        }
        // They are computed with the centroids as points, whose squared lengths must be finite.
        let is_finite = self.halves.iter().all(|&half| half < f32::MAX / 4.0);
        self.distances = (self.count() <= DISTANCES_MAX && is_finite).then(OnceLock::new);
        self
    }

    /// Enables the pairwise distances if they can pay for themselves in a step over so many rows.
    #[must_use]
    pub fn with_distances_for(self, rows: usize) -> Self {
        let cost = self.count() * (self.dimension + STORING_COST);
        let is_cheap = DISTANCES_SHARE * cost <= rows.saturating_mul(self.dimension + RANKING_COST);
        let pays = is_cheap || self.count() <= DISTANCES_CHEAP_MAX || self.suits_axis();
        if pays { self.with_distances() } else { self }
    }

    const fn suits_axis(&self) -> bool {
        self.dimension <= axis::DIMENSION_MAX && self.count() >= AXIS_CENTROIDS_MIN
    }

    fn mutual(&self) -> Option<&Distances> {
        Some(self.distances.as_ref()?.get_or_init(|| Distances::new(self, Isa::detect())))
    }

    #[cfg(target_arch = "x86_64")]
    pub(crate) fn shorts(&self) -> &ShortCentroids {
        self.shorts.get_or_init(|| ShortCentroids::new(self.dimension, &self.values, &self.halves))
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
        let row =
            self.mutual()?.pairs.chunks_exact(self.count().next_multiple_of(LINE)).nth(from)?;
        Some(&row[..self.count()])
    }

    pub(crate) const fn axis(&self) -> Option<&Axis> {
        self.axis.as_ref()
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

impl Distances {
    /// Scans the centroids as points.
    fn new(centroids: &Centroids, isa: Isa) -> Self {
        let (count, dimension) = (centroids.count(), centroids.dimension);
        let mut points = Points::new(dimension, count);
        centroids.values.chunks_exact(dimension).for_each(|row| points.push(row));
        let rounding = Rounding::new(centroids, points.norm());
        let (mut block, width) = (Block::new(isa, dimension), count.div_ceil(LINE));
        let (mut pairs, mut nearest) = (vec![[0.0; LINE]; count * width], Vec::new());
        for (at, rows) in centroids.all.chunks(BLOCK).enumerate() {
            let lowers = block.all_lowers((&points, rows), centroids, rounding);
            for (from, row) in pairs.chunks_exact_mut(width).enumerate() {
                for strip in 0..rows.len().div_ceil(LINE) {
                    row[at * (BLOCK / LINE) + strip] = lowers[strip * count + from].0;
                }
            }
            // A centroid has its own best score, or else this bound is 0.
            nearest.extend_from_slice(&block.lowers()[..rows.len()]);
        }
        Self { pairs: pairs.into_flattened(), nearest }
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
    fn distances_are_close_to_the_plain_ones_on_every_instruction_set() {
        let mut prng = stdx::Prng::from_seed(1);
        for (count, dimension) in [(2, 1), (17, 3), (64, 16), (150, 37)] {
            let mut values: Vec<f64> =
                (0..count * dimension).map(|_| prng.index(2000) as f64 / 999.0 - 1.0).collect();
            values.extend_from_within(..dimension);
            let centroids = Centroids::new(dimension, &values);
            let is_close =
                |bound: f32, plain: f64| (plain - 0.02..=plain).contains(&f64::from(bound));
            for isa in Isa::all_here() {
                let Distances { pairs, nearest } = Distances::new(&centroids, isa);
                for (a, row) in pairs.chunks((count + 1).next_multiple_of(LINE)).enumerate() {
                    let plain = |b| apart(centroids.row(a), centroids.row(b));
                    assert!((0..=count).all(|b| is_close(row[b], plain(b))), "{isa}, {a}");
                    let others = (0..=count).filter(|&b| b != a).map(plain);
                    assert!(is_close(nearest[a], others.fold(f64::INFINITY, f64::min)));
                }
            }
        }
    }

    #[test]
    fn distances_are_left_out_for_few_rows_and_for_huge_centroids() {
        let centroids = Centroids::new(4, &[1.0; 4000]);
        assert!(centroids.clone().with_distances_for(5_000).distances(0).is_none());
        assert!(centroids.with_distances_for(50_000).distances(0).is_some());
        assert!(Centroids::new(1, &[0.0, 1e30]).with_distances().distances(0).is_none());
    }

    #[test]
    fn one_centroid_has_no_neighbour() {
        let centroids = Centroids::new(1, &[7.0]).with_distances();
        assert_eq!(centroids.nearest(0), f32::INFINITY);
    }
}
