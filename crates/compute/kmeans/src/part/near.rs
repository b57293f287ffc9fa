//! The distance of every row from its nearest centre, for seeding and for single questions.
//!
//! Seeding only appends centres, so the distances are cached and just the new centres are scanned.
//! Any other change of the centres invalidates the cache.

use std::hint::select_unpredictable;

use kmeans_kernels::{BLOCK, Centroids, Isa, Points, distances_squared, for_each_block, narrow};

use super::{Answer, View};

/// Distances from the centres so far.
#[derive(Debug, Default)]
pub(super) struct Near {
    centers: Vec<f64>,
    squares: Vec<f64>,
    nearest: Vec<u32>,
}

impl Near {
    /// Brings the distances up to date with centres of which the known ones are a beginning.
    pub(super) fn update(&mut self, isa: Isa, points: &Points, centers: &[f64], dimension: usize) {
        if self.nearest.len() != points.rows() || !centers.starts_with(&self.centers) {
            *self = Self {
                centers: Vec::new(),
                squares: vec![f64::INFINITY; points.rows()],
                nearest: vec![0; points.rows()],
            };
        }
        let fresh = &centers[self.centers.len()..];
        if fresh.is_empty() {
            return;
        }
        let known = u32::try_from(self.centers.len() / dimension).expect("centres are bounded");
        let mut squares = [0.0; BLOCK];
        let mut offer = |first: usize, centers: &[u32]| {
            distances_squared(isa, points, first, fresh, centers, &mut squares);
            let own = &mut self.squares[first..][..centers.len()];
            let nearest = &mut self.nearest[first..][..centers.len()];
            for at in 0..centers.len() {
                let is_nearer = squares[at] < own[at];
                own[at] = select_unpredictable(is_nearer, squares[at], own[at]);
                nearest[at] = select_unpredictable(is_nearer, known + centers[at], nearest[at]);
            }
        };
        if fresh.len() == dimension {
            for first in (0..points.rows()).step_by(BLOCK) {
                offer(first, &[0; BLOCK][..BLOCK.min(points.rows() - first)]);
            }
        } else {
            let centroids = Centroids::new(dimension, fresh);
            for_each_block(isa, points, points.ids(), &centroids, |rows, block| {
                offer(rows[0] as usize, block.indexes());
            });
        }
        self.centers = centers.to_vec();
    }

    /// The winner of a race in which every row takes `-ln(draw) / square`: the probability to
    /// win is proportional to `square`, however the rows are divided.
    pub(super) fn race(&self, view: View<'_>, draw: impl Fn(usize) -> f64) -> Answer {
        let mut best = (f64::INFINITY, 0);
        for row in 0..self.squares.len() {
            let square = self.weighted_square(view, row);
            // A draw is below 1 and has 53 bits, so `1 - draw` is exact and never 0; and as
            // `-ln(u) >= 1 - u`, the draw alone rules most rows out without a logarithm.
            let draw = draw(row);
            if square > 0.0 && draw < best.0 * square {
                let time = -(1.0 - draw).ln() / square;
                if time < best.0 {
                    best = (time, row);
                }
            }
        }
        let (key, row) = best;
        let winner = key
            .is_finite()
            .then(|| view.row(row, key, self.nearest[row]));
        Answer::of(winner.into_iter())
    }

    /// Rows drawn independently.
    pub(super) fn oversample(
        &self,
        view: View<'_>,
        draw: impl Fn(usize) -> f64,
        factor: f64,
    ) -> Answer {
        let rows = 0..self.squares.len();
        let taken = rows.filter(|&row| draw(row) < factor * self.weighted_square(view, row));
        Answer::of(taken.map(|row| view.row(row, 0.0, self.nearest[row])))
    }

    /// The squared distance of each row from its nearest centre.
    pub(super) fn squares(&self) -> impl Iterator<Item = f64> {
        self.squares.iter().copied()
    }

    /// For each centre, the sum of `value` over the rows nearest to it.
    pub(super) fn totals(&self, count: usize, value: impl Fn(usize) -> u64) -> Answer {
        let mut counts = vec![0; count];
        for (row, &center) in self.nearest.iter().enumerate() {
            counts[center as usize] += value(row);
        }
        Answer {
            counts,
            ..Answer::default()
        }
    }

    /// The rows with the largest distances, and those distances. Rows of weight 0 are left out.
    pub(super) fn farthest(&self, view: View<'_>, count: usize) -> Answer {
        let pairs = self.squares().enumerate();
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
        Answer::of(
            ranked
                .into_iter()
                .map(|(key, row)| view.row(row, key, self.nearest[row])),
        )
    }

    fn weighted_square(&self, view: View<'_>, row: usize) -> f64 {
        f64::from(narrow(self.squares[row])) * view.weights.share(row)
    }
}
