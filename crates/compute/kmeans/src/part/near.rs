//! The distance of every row from its nearest centre, for seeding and for one-off queries.
//!
//! Seeding only appends centres, so the distances are cached and just the new centres are scanned.
//! Any other change of the centres invalidates the cache.

use std::hint::select_unpredictable;

use kmeans_kernels::{
    BLOCK, Centroids, Exact, Isa, Points, distances_squared, for_each_block, narrow,
    pair_distances_squared,
};

use super::{Answer, View};
use crate::chance::Draws;

/// Distances from the centres so far.
#[derive(Debug, Default)]
pub(super) struct Near {
    centers: Vec<f64>,
    squares: Vec<f64>,
    nearest: Vec<u32>,
}

impl Near {
    /// Updates the distances for centres of which the known ones are a prefix.
    pub(super) fn update(&mut self, isa: Isa, points: &Points, centers: &[f64], dimension: usize) {
        if self.nearest.len() != points.rows() || !centers.starts_with(&self.centers) {
            self.centers.clear();
            self.squares.clear();
            self.squares.resize(points.rows(), f64::INFINITY);
            self.nearest.clear();
            self.nearest.resize(points.rows(), 0);
        }
        let fresh = &centers[self.centers.len()..];
        let known = u32::try_from(self.centers.len() / dimension).expect("centres are bounded");
        if fresh.len() == dimension {
            self.add_one(isa, points, fresh, known);
        } else if !fresh.is_empty() {
            self.add_several(isa, points, fresh, known);
        }
        self.centers = centers.to_vec();
    }

    /// The last of `centers`, if the others are those that are cached.
    pub(super) fn trial<'a>(&self, centers: &'a [f64], dimension: usize) -> Option<&'a [f64]> {
        let last = centers.strip_prefix(&self.centers[..])?;
        (!self.centers.is_empty() && last.len() == dimension).then_some(last)
    }

    /// Adds up the squared distances as if there were one more centre. The cache stays valid for
    /// the next trial of greedy k-means++.
    pub(super) fn add_trial(&self, isa: Isa, view: View<'_>, center: &[f64], total: &mut Exact) {
        let mut squares = [0.0; BLOCK];
        for (first, own) in (0..).step_by(BLOCK).zip(self.squares.chunks(BLOCK)) {
            distances_squared(
                isa,
                view.points,
                first,
                center,
                &[0; BLOCK][..own.len()],
                &mut squares,
            );
            squares.iter_mut().zip(own).for_each(|(new, old)| *new = new.min(*old));
            view.add_squares(isa, first, &squares[..own.len()], total);
        }
    }

    fn add_one(&mut self, isa: Isa, points: &Points, center: &[f64], index: u32) {
        let mut squares = [0.0; BLOCK];
        for first in (0..points.rows()).step_by(BLOCK) {
            let count = BLOCK.min(points.rows() - first);
            distances_squared(isa, points, first, center, &[0; BLOCK][..count], &mut squares);
            let own = &mut self.squares[first..][..count];
            let nearest = &mut self.nearest[first..][..count];
            for at in 0..count {
                let is_nearer = squares[at] < own[at];
                own[at] = select_unpredictable(is_nearer, squares[at], own[at]);
                nearest[at] = select_unpredictable(is_nearer, index, nearest[at]);
            }
        }
    }

    /// Adds centres whose indexes begin at `known`. Distances are computed in `f64` only for the rows
    /// that a scan does not show to be nearer to an old centre.
    fn add_several(&mut self, isa: Isa, points: &Points, fresh: &[f64], known: u32) {
        let centroids = Centroids::new(points.dimension(), fresh);
        // A scan's bounds apply to the rounded centres. Seeding uses rows as centres, so its
        // rounding is exact.
        let is_rounded = fresh.iter().any(|&value| f64::from(narrow(value)) != value);
        let (mut pairs, mut squares) = ([(0, 0); BLOCK], [0.0; BLOCK]);
        for_each_block(isa, points, points.ids(), &centroids, |rows, block| {
            let own = &self.squares[rows[0] as usize..][..rows.len()];
            let (floors, indexes) = (&block.floors()[..rows.len()], &block.indexes()[..rows.len()]);
            let mut count = 0;
            for at in 0..rows.len() {
                pairs[count % BLOCK] = (rows[at], indexes[at]);
                // False if the scores have overflowed and the floor is NaN.
                let is_farther = f64::from(floors[at]) > own[at];
                count += usize::from(is_rounded | !is_farther);
            }
            pair_distances_squared(isa, points, fresh, &pairs[..count], &mut squares);
            for at in 0..count {
                let (row, index) = (pairs[at].0 as usize, pairs[at].1);
                if squares[at] < self.squares[row] {
                    (self.squares[row], self.nearest[row]) = (squares[at], known + index);
                }
            }
        });
    }

    /// One row, with a probability proportional to its weighted squared distance.
    pub(super) fn race(&self, view: View<'_>, draws: Draws) -> Answer {
        let shares = (0..self.squares.len()).map(|row| self.weighted_square(view, row));
        let winner = draws.race(shares).map(|(key, row)| view.row(row, key, self.nearest[row]));
        Answer::of(winner.into_iter())
    }

    /// Rows drawn independently.
    pub(super) fn oversample(&self, view: View<'_>, draws: Draws, factor: f64) -> Answer {
        let mut answer = Answer::default();
        for row in 0..self.squares.len() {
            if draws.unit(row) < factor * self.weighted_square(view, row) {
                answer.rows.push(view.row(row, 0.0, self.nearest[row]));
            }
        }
        answer
    }

    /// The squared distance of each row from its nearest centre.
    pub(super) fn squares(&self) -> &[f64] {
        &self.squares
    }

    /// For each centre, the sum of `value` over the rows nearest to it.
    pub(super) fn totals(&self, count: usize, value: impl Fn(usize) -> u64) -> Answer {
        let mut counts = vec![0; count];
        for (row, &center) in self.nearest.iter().enumerate() {
            counts[center as usize] += value(row);
        }
        Answer { counts, ..Answer::default() }
    }

    /// The rows with the largest distances, and those distances. Rows of weight 0 are left out.
    pub(super) fn farthest(&self, view: View<'_>, count: usize) -> Answer {
        let pairs = self.squares.iter().copied().enumerate();
        let mut ranked: Vec<(f64, usize)> = pairs
            .filter(|&(row, _)| view.weights.mass(row) > 0)
            .map(|(row, square)| (square, row))
            .collect();
        if count < ranked.len() {
            let order =
                |a: &(f64, usize), b: &(f64, usize)| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1));
            ranked.select_nth_unstable_by(count, order);
            ranked.truncate(count);
        }
        Answer::of(ranked.into_iter().map(|(key, row)| view.row(row, key, self.nearest[row])))
    }

    #[inline]
    fn weighted_square(&self, view: View<'_>, row: usize) -> f64 {
        f64::from(narrow(self.squares[row])) * view.weights.share(row)
    }
}

#[cfg(test)]
mod tests {
    use kmeans_kernels::distance_squared;
    use stdx::Prng;

    use super::*;

    #[test]
    fn centres_added_in_rounds_give_the_plain_minimum() {
        for seed in 0..24 {
            let mut prng = Prng::from_seed(seed);
            let (dimension, rows) = (1 + prng.index(40), 1 + prng.index(200));
            // Few levels produce ties; an offset makes the scores imprecise.
            let (levels, offset) = ([2, 1000][prng.index(2)], [0.0, 3e4][prng.index(2)]);
            let value = |_| offset + prng.index(levels) as f64 / 7.0;
            let values: Vec<f64> = (0..rows * dimension).map(value).collect();
            let points = Points::from_f64(dimension, &values);
            let (mut centers, mut expected) = (Vec::new(), vec![(f64::INFINITY, 0); rows]);
            let mut states: Vec<_> =
                (Isa::all_here().into_iter()).map(|isa| (isa, Near::default())).collect();
            for count in [1, 5, 0, 50, 2, 1] {
                for _ in 0..count {
                    let center = points.row(prng.index(rows)).iter();
                    let center: Vec<f64> = center.copied().map(f64::from).collect();
                    let index = u32::try_from(centers.len() / dimension).unwrap();
                    for (row, best) in expected.iter_mut().enumerate() {
                        let square = distance_squared(points.row(row), &center);
                        if square < best.0 {
                            *best = (square, index);
                        }
                    }
                    centers.extend(center);
                }
                for (isa, near) in &mut states {
                    near.update(*isa, &points, &centers, dimension);
                    let found = near.squares.iter().copied().zip(near.nearest.clone());
                    assert!(found.eq(expected.iter().copied()), "{isa}, seed {seed}");
                }
            }
        }
    }
}
