//! Sample weights of a shard, and the weighted sums of its clusters.
//!
//! Each weight is an integer, the row's mass, which takes the place of a count of 1. Sums therefore
//! stay independent of their order. Without weights every mass is 1.

use kmeans_kernels::{Points, Scale};

use super::Sums;

/// The masses of a shard's points.
#[derive(Debug)]
pub(super) struct Weights {
    /// Empty without weights.
    masses: Vec<u64>,
    /// Turns a mass into a share from 0 to 1.
    unit: f64,
    /// The last sums, with the scale and the assignments that they are of.
    cache: Option<(Scale, Vec<u32>, Sums)>,
}

impl Weights {
    pub(super) const fn new(masses: Vec<u64>, unit: f64) -> Self {
        Self { masses, unit, cache: None }
    }

    pub(super) const fn is_uniform(&self) -> bool {
        self.masses.is_empty()
    }

    pub(super) fn mass(&self, row: usize) -> u64 {
        self.masses.get(row).copied().unwrap_or(1)
    }

    #[inline]
    pub(super) fn share(&self, row: usize) -> f64 {
        self.masses.get(row).map_or(1.0, |&mass| mass as f64 * self.unit)
    }

    /// Adds a row to the sums of a cluster, or subtracts it if `sign` is -1.
    pub(super) fn add(
        &self,
        points: &Points,
        (row, center): (usize, u32),
        sign: i64,
        scale: Scale,
        to: &mut Sums,
    ) {
        let (center, share) = (center as usize, self.share(row));
        let sums = &mut to.sums[center * points.dimension()..];
        for (sum, &value) in sums.iter_mut().zip(points.row(row)) {
            *sum += sign * scale.weighted(value, share);
        }
        to.counts[center] =
            to.counts[center].wrapping_add_signed(sign * self.mass(row).cast_signed());
    }

    /// The masses and weighted sums of `count` clusters. Only rows that have moved are touched.
    pub(super) fn sums(
        &mut self,
        points: &Points,
        assigned: &[u32],
        count: usize,
        scale: Scale,
    ) -> &Sums {
        let (before, mut sums) = match self.cache.take() {
            Some((old, before, sums)) if old == scale && sums.counts.len() == count => {
                (before, sums)
            }
            _ => (Vec::new(), Sums::zero(count, points.dimension())),
        };
        for (row, &target) in assigned.iter().enumerate() {
            match before.get(row) {
                Some(&source) if source == target => continue,
                Some(&source) => self.add(points, (row, source), -1, scale, &mut sums),
                None => {}
            }
            self.add(points, (row, target), 1, scale, &mut sums);
        }
        &self.cache.insert((scale, assigned.to_vec(), sums)).2
    }
}
