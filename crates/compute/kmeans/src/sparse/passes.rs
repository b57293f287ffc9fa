//! Parallel passes over weighted sparse rows. One thread computes a whole distance or a whole mean,
//! so the result does not depend on the number of threads.

use std::sync::atomic::{AtomicUsize, Ordering};

use kmeans_kernels::sparse::{Accumulator, Column, LANES, Matrix, Tile};

use crate::{Distance, threads};

/// Starting a thread takes about as long as a pass over this many values.
const THREAD_VALUES_MIN: usize = 1 << 15;

/// A row's nearest centre, and their squared distance.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nearest {
    pub(super) center: usize,
    pub(super) square: f64,
}

pub(super) struct Passes<'a> {
    pub(super) points: &'a Matrix,
    pub(super) weights: Vec<f64>,
    table: Vec<Column>,
    /// One for each thread.
    accumulators: Vec<Accumulator>,
}

impl<'a> Passes<'a> {
    pub(super) fn new(points: &'a Matrix, weights: Vec<f64>, width: usize, threads: usize) -> Self {
        let threads = (points.stored() / THREAD_VALUES_MIN).clamp(1, threads);
        let accumulators = vec![Accumulator::new(width); threads];
        Self { points, weights, table: vec![Column::default(); width], accumulators }
    }

    pub(super) const fn threads(&self) -> usize {
        self.accumulators.len()
    }

    /// The nearest centre of each row. Ties go to the lower index.
    pub(super) fn assign(&mut self, centers: &Matrix) -> Vec<Nearest> {
        let mut nearest = vec![Nearest { center: 0, square: f64::INFINITY }; self.points.rows()];
        self.add_centers(centers, 0, &mut nearest);
        nearest
    }

    /// Updates an assignment for more centres, whose indexes begin at `known`.
    pub(super) fn add_centers(&mut self, centers: &Matrix, known: usize, nearest: &mut [Nearest]) {
        for first in (0..centers.rows()).step_by(LANES) {
            self.scan(centers, first, nearest, |best, squares| {
                for (center, square) in (known + first..).zip(squares) {
                    if square < best.square {
                        *best = Nearest { center, square };
                    }
                }
            });
        }
    }

    /// For each of a few rows, the squared distances of all rows from it.
    pub(super) fn squares(&mut self, rows: &[usize]) -> Vec<Vec<f64>> {
        let (mut all, mut tile) = (Vec::new(), vec![[0.0; LANES]; self.points.rows()]);
        for rows in rows.chunks(LANES) {
            self.scan(&self.points.select(rows), 0, &mut tile, |to, squares| *to = squares);
            all.extend(
                (0..rows.len()).map(|lane| tile.iter().map(|it| it[lane]).collect::<Vec<_>>()),
            );
        }
        all
    }

    /// The weighted sum of the squared distances.
    pub(super) fn potential(&self, nearest: &[Nearest]) -> f64 {
        nearest.iter().zip(&self.weights).map(|(it, weight)| it.square * weight).sum()
    }

    /// The sum of the variances of the columns.
    pub(super) fn variance(&mut self) -> f64 {
        let rows: Vec<usize> = self.weighted_rows().collect();
        let mean = self.accumulators[0].mean(self.points, &self.weights, &rows);
        let nearest = self.assign(&mean);
        self.potential(&nearest) / self.weights.iter().sum::<f64>()
    }

    /// The rows of each of `count` centres, except those of weight 0.
    pub(super) fn clusters(&self, nearest: &[Nearest], count: usize) -> Vec<Vec<usize>> {
        let mut clusters = vec![Vec::new(); count];
        self.weighted_rows().for_each(|row| clusters[nearest[row].center].push(row));
        clusters
    }

    /// The new centroids and their total squared movement. That of an empty cluster stays.
    pub(super) fn means(
        &mut self,
        clusters: &[Vec<usize>],
        old: &Matrix,
        distance: Distance,
    ) -> (Matrix, f64) {
        let next = AtomicUsize::new(0);
        let shares = threads::map(&mut self.accumulators, |accumulator| {
            let taken = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            let means = taken.take_while(|&at| at < clusters.len()).map(|at| {
                if clusters[at].is_empty() {
                    return (at, 0.0, old.select(&[at]));
                }
                let mut mean = accumulator.mean(self.points, &self.weights, &clusters[at]);
                if distance == Distance::Cosine {
                    mean.normalize();
                }
                (at, mean.row(0).distance_squared(old.row(at)), mean)
            });
            means.collect::<Vec<_>>()
        });
        let mut means: Vec<_> = shares.into_iter().flatten().collect();
        means.sort_unstable_by_key(|(at, ..)| *at);
        let shift = means.iter().map(|(_, shift, _)| shift).sum();
        (means.iter().map(|(.., mean)| mean.row(0)).collect(), shift)
    }

    fn weighted_rows(&self) -> impl Iterator<Item = usize> {
        (0..self.points.rows()).filter(|&row| self.weights[row] > 0.0)
    }

    /// Gives `keep` each row's element of `out`, and its squared distances from one tile of centres.
    fn scan<T: Send>(
        &mut self,
        centers: &Matrix,
        first: usize,
        out: &mut [T],
        keep: impl Fn(&mut T, [f64; LANES]) + Sync,
    ) {
        let rows = out.len().div_ceil(self.threads());
        let tile = Tile::new(&mut self.table, centers, first);
        threads::map(out.chunks_mut(rows).enumerate(), |(share, out)| {
            for (row, to) in (share * rows..).zip(out) {
                keep(to, tile.squares(self.points.row(row)));
            }
        });
    }
}
