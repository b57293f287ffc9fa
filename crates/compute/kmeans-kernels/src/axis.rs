//! The neighbours of a centroid in few dimensions, without the distances of all pairs.
//!
//! The centroids are sorted along their widest coordinate. Those within some distance of one then
//! form a short window around it.

use crate::number::short;

/// With more coordinates, a window holds too large a share of the centroids.
pub(crate) const DIMENSION_MAX: usize = 3;

/// Centroids in the order of one coordinate.
#[derive(Clone, Debug)]
pub(crate) struct Axis {
    coordinate: usize,
    /// Each centroid's coordinates, padded with zeros, and its index.
    sorted: Vec<([f64; DIMENSION_MAX], u32)>,
}

impl Axis {
    pub(crate) fn new(dimension: usize, values: &[f32]) -> Self {
        let rows = values.chunks_exact(dimension).enumerate();
        let mut sorted = Vec::from_iter(rows.map(|(at, row)| (padded(row), short(at))));
        let width = |coordinate: usize| {
            let values = || sorted.iter().map(|it| it.0[coordinate]);
            values().fold(f64::MIN, f64::max) - values().fold(f64::MAX, f64::min)
        };
        let coordinate = (0..dimension).fold(0, |a, b| if width(b) > width(a) { b } else { a });
        sorted.sort_unstable_by(|a, b| a.0[coordinate].total_cmp(&b.0[coordinate]));
        Self { coordinate, sorted }
    }

    /// Lists the centroids up to `reach` from a place, in the order of their indexes.
    pub(crate) fn within(&self, place: &[f32], reach: f32, candidates: &mut Vec<u32>) {
        let (place, reach) = (padded(place), f64::from(reach));
        let gap = |it: &([f64; DIMENSION_MAX], u32)| it.0[self.coordinate] - place[self.coordinate];
        let rest = &self.sorted[self.sorted.partition_point(|it| gap(it) < -reach)..];
        let window = &rest[..rest.partition_point(|it| gap(it) <= reach)];
        candidates.clear();
        for (other, index) in window {
            let square: f64 = other.iter().zip(&place).map(|(a, b)| (a - b) * (a - b)).sum();
            if square <= reach * reach {
                candidates.push(*index);
            }
        }
        candidates.sort_unstable();
    }
}

fn padded(row: &[f32]) -> [f64; DIMENSION_MAX] {
    core::array::from_fn(|at| row.get(at).copied().map_or(0.0, f64::from))
}
