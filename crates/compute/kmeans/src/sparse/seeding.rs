//! The seeding methods of a dense job, with row numbers in place of the candidates' coordinates.

use kmeans_kernels::sparse::Matrix;

use super::passes::Passes;
use crate::chance::{self, Draws};
use crate::limits::{OVERSAMPLING, ROUNDS};

pub(super) struct Seeding<'a, 'b> {
    pub(super) passes: &'a mut Passes<'b>,
    pub(super) k: usize,
    pub(super) seed: u64,
    pub(super) is_weighted: bool,
}

impl Seeding<'_, '_> {
    pub(super) fn random(&self, count: usize) -> Vec<usize> {
        let weights = self.passes.weights.iter().map(|&it| self.is_weighted.then_some(it));
        Draws::new(self.seed, 0, 0).sample(weights, count).map(|(_, row)| row).collect()
    }

    pub(super) fn plus_plus(self, trials: u64) -> Matrix {
        let (first, weights) = (self.random(1)[0], self.passes.weights.clone());
        let sample = |round: u64, shares: &[f64]| {
            let race = |trial: u64| {
                Draws::new(self.seed, trial << 32 | round, 0).race(shares.iter().copied())
            };
            // Without a winner, every row is a centre already: the rest are empty clusters.
            (0..trials).map(|trial| race(trial).map_or(first, |(_, row)| row)).collect()
        };
        let rows = chance::greedy(&weights, self.k, first, sample, |it| self.passes.squares(it));
        self.passes.points.select(&rows)
    }

    pub(super) fn parallel(self) -> Matrix {
        let (points, mut rows) = (self.passes.points, self.random(1));
        let mut nearest = self.passes.assign(&points.select(&rows));
        for round in 1..=ROUNDS {
            let potential = self.passes.potential(&nearest);
            if potential <= 0.0 {
                break;
            }
            let (draws, known) = (Draws::new(self.seed, round, 0), rows.len());
            let share = |row: usize| nearest[row].square * self.passes.weights[row] / potential;
            let expected = OVERSAMPLING * self.k as f64;
            rows.extend((0..points.rows()).filter(|&row| draws.unit(row) < expected * share(row)));
            self.passes.add_centers(&points.select(&rows[known..]), known, &mut nearest);
        }
        if rows.len() <= self.k {
            return self.plus_plus(1);
        }
        let mut weights = vec![0.0; rows.len()];
        for (nearest, weight) in nearest.iter().zip(&self.passes.weights) {
            weights[nearest.center] += weight;
        }
        let (candidates, threads) = (points.select(&rows), self.passes.threads());
        let mut passes = Passes::new(&candidates, weights.clone(), candidates.width(), threads);
        let chosen = chance::choose(&weights, self.k, self.seed, |rows| passes.squares(rows));
        // No iterations among the candidates follow. Documents are nearly orthogonal, so the mean of
        // a few is nearer to all others than a single one is, and would take every row.
        candidates.select(&chosen)
    }
}
