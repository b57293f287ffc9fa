//! Seeding: the choice of the initial centroids.
//!
//! k-means|| (Bahmani et al., 2012) starts with one random row. In each of a few rounds it samples
//! about k rows, with a probability proportional to their squared distance from the earlier
//! candidates. It then weights each candidate by the rows nearest to it, and runs k-means++ on the
//! candidates. A row's draw depends on the seed, the round and the row number, so the result does
//! not depend on the partitioning.

use std::path::Path;

use kmeans_kernels::{Centroids, Isa, Points, distance_squared, for_each_block};

use super::{Cluster, Job};
use crate::chance;
use crate::input::columns::Columns;
use crate::input::read_named;
use crate::job::JobError;
use crate::limits::{OVERSAMPLING, ROUNDS};
use crate::part::{Question, Row};

/// Lloyd iterations over the small candidate set of k-means||.
const POLISH_ITERATIONS: usize = 10;

impl<C: Cluster> Job<'_, C> {
    pub(super) fn seed_from_file(&self, path: &Path) -> Result<Vec<f64>, JobError> {
        let (names, mut values) = read_named(&path.to_string_lossy())?;
        let found_dimension = names.len();
        let (k, dimension) = (self.options.k, self.dataset.dimension());
        if found_dimension != dimension || values.len() != k * dimension {
            return Err(JobError::InitialCentroids {
                path: path.to_path_buf(),
                found: values.len() / found_dimension,
                found_dimension,
                k,
                dimension,
            });
        }
        let columns = Columns { names: &names, count: dimension };
        let places = columns.positions(self.dataset.names());
        if let Some(places) = places.filter(|places| places.len() == dimension) {
            let rows = values.chunks_exact(dimension);
            values = rows.flat_map(|row| places.iter().map(|&at| row[at])).collect();
        } else {
            // Columns are then matched by position, which must not contradict a name.
            let mut wanted = self.dataset.names().iter().enumerate();
            if let Some((_, name)) =
                wanted.find(|(at, name)| columns.position(name).is_some_and(|it| it != *at))
            {
                let what = format!(
                    "has `{name}` at a different position than in the input, and lacks other input columns: rename its columns"
                );
                return Err(crate::input::InputError::file(&path.to_string_lossy(), what).into());
            }
        }
        Ok(self.dataset.transform().encode(&values))
    }

    pub(super) async fn seed_first(&mut self) -> Result<Vec<f64>, JobError> {
        let count = self.options.k as u64;
        let answer = self.cluster.ask(Question::First { count }, &[]).await?;
        Ok(values_of(&answer.rows))
    }

    pub(super) async fn seed_random(&mut self, run: u32) -> Result<Vec<f64>, JobError> {
        let rows = self.random_rows(run, self.options.k).await?;
        Ok(values_of(&rows))
    }

    async fn random_rows(&mut self, run: u32, count: usize) -> Result<Vec<Row>, JobError> {
        let question = Question::Smallest { seed: self.seed_of(run), count };
        Ok(self.cluster.ask(question, &[]).await?.rows)
    }

    /// Greedy k-means++: each centre is the one of several samples that lowers the potential most.
    pub(super) async fn seed_plus_plus(&mut self, run: u32) -> Result<Vec<f64>, JobError> {
        self.seed_by_trials(run, chance::trials(self.options.k)).await
    }

    async fn seed_by_trials(&mut self, run: u32, trials: u64) -> Result<Vec<f64>, JobError> {
        let mut centers = self.seed_random_one(run).await?;
        for round in 1..self.options.k as u64 {
            let mut best: Option<(f64, Vec<f64>)> = None;
            for trial in 0..trials {
                let question =
                    Question::Race { seed: self.seed_of(run), round: trial << 32 | round };
                let answer = self.cluster.ask(question, &centers).await?;
                if answer.rows.is_empty() {
                    break;
                }
                let tried = [&centers[..], &values_of(&answer.rows)].concat();
                let potential = if trials > 1 { self.potential(&tried).await? } else { 0.0 };
                if best.as_ref().is_none_or(|(least, _)| potential < *least) {
                    best = Some((potential, tried));
                }
            }
            match best {
                Some((_, tried)) => centers = tried,
                // Every row is a centre already: the rest are empty clusters.
                None => centers.extend_from_within(..self.dataset.dimension()),
            }
        }
        Ok(centers)
    }

    async fn seed_random_one(&mut self, run: u32) -> Result<Vec<f64>, JobError> {
        let rows = self.random_rows(run, 1).await?;
        Ok(values_of(&rows))
    }

    pub(super) async fn seed_parallel(&mut self, run: u32) -> Result<Vec<f64>, JobError> {
        let seed = self.seed_of(run);
        let dimension = self.dataset.dimension();
        let mut centers = self.seed_random_one(run).await?;
        for round in 1..=ROUNDS {
            let potential = self.potential(&centers).await?;
            if potential <= 0.0 {
                break;
            }
            let question = Question::Oversample {
                seed,
                round,
                factor: OVERSAMPLING * self.options.k as f64 / potential,
            };
            let answer = self.cluster.ask(question, &centers).await?;
            centers.extend(values_of(&answer.rows));
        }
        if centers.len() / dimension <= self.options.k {
            return self.seed_by_trials(run, 1).await;
        }
        let answer = self.cluster.ask(Question::Weights, &centers).await?;
        let candidates = Candidates { values: centers, weights: answer.counts, dimension };
        Ok(candidates.choose(self.options.k, seed))
    }
}

fn values_of(rows: &[Row]) -> Vec<f64> {
    let values = rows.iter().flat_map(|row| row.values.iter().copied());
    values.map(f64::from).collect()
}

/// Weighted points among which k are chosen, in this process.
struct Candidates {
    values: Vec<f64>,
    weights: Vec<u64>,
    dimension: usize,
}

impl Candidates {
    /// Greedy weighted k-means++, followed by a few Lloyd iterations.
    fn choose(&self, k: usize, seed: u64) -> Vec<f64> {
        let points = Points::from_f64(self.dimension, &self.values);
        let weights: Vec<f64> = self.weights.iter().map(|&weight| weight as f64).collect();
        let squares = |&center: &usize| -> Vec<f64> {
            (0..points.rows())
                .map(|at| distance_squared(points.row(at), self.row(center)))
                .collect()
        };
        let chosen = chance::choose(&weights, k, seed, |rows| rows.iter().map(squares).collect());
        let mut centers: Vec<f64> = chosen.iter().flat_map(|&at| self.row(at)).copied().collect();
        for _ in 0..POLISH_ITERATIONS {
            self.polish(&points, &mut centers);
        }
        centers
    }

    /// One weighted iteration.
    fn polish(&self, points: &Points, centers: &mut [f64]) {
        let centroids = Centroids::new(self.dimension, centers);
        let mut sums = vec![0.0; centers.len()];
        let mut totals = vec![0.0; centroids.count()];
        for_each_block(Isa::detect(), points, points.ids(), &centroids, |rows, block| {
            for (&row, &center) in rows.iter().zip(block.indexes()) {
                let weight = self.weights[row as usize] as f64;
                let sums = &mut sums[center as usize * self.dimension..];
                for (sum, &value) in sums.iter_mut().zip(points.row(row as usize)) {
                    *sum += weight * f64::from(value);
                }
                totals[center as usize] += weight;
            }
        });
        let rows = centers.chunks_exact_mut(self.dimension).zip(sums.chunks_exact(self.dimension));
        for ((center, sums), total) in rows.zip(totals).filter(|(_, total)| *total > 0.0) {
            center.iter_mut().zip(sums).for_each(|(center, sum)| *center = sum / total);
        }
    }

    fn row(&self, at: usize) -> &[f64] {
        &self.values[at * self.dimension..(at + 1) * self.dimension]
    }
}
