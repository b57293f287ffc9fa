//! The algorithm: seeding, iterations, convergence and empty clusters.
//!
//! It runs on a [`Cluster`] of parts, in this process ([`crate::local`]) or over gRPC
//! ([`crate::remote`]). Every decision depends only on exact sums and on rows in input order, so
//! the partitioning never affects the result.

use std::future::poll_fn;
use std::path::PathBuf;
use std::task::Poll;
use std::time::{Duration, Instant};

use kmeans_kernels::{Exact, Points, Scale, Work, to_f64};
use serde::Serialize;

use crate::input::transform::Weighting;
use crate::input::{Dataset, InputError};
use crate::options::{Init, Options};
use crate::part::{Answer, Facts, Question, Sample, Sums};
use crate::rereading;

mod checkpoint;
mod empty;
mod refining;
mod seeding;

pub use checkpoint::Checkpoint;
use checkpoint::{Progress, Run, Saver};

/// The largest relative error of rounding to `f32`.
const F32_ROUNDING: f64 = 1.0 / 16_777_216.0;
/// Rounding is reported when it can account for this share of the inertia.
const ROUNDING_SHARE_MAX: f64 = 0.01;

/// Why a job failed.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    /// The input is not usable.
    #[error(transparent)]
    Input(#[from] InputError),
    /// An option is not usable.
    #[error("{0}")]
    Options(String),
    /// There are fewer points than centroids.
    #[error("k is {k}, but the input has only {rows} points")]
    TooFewPoints {
        /// The number of centroids.
        k: usize,
        /// The number of points.
        rows: u64,
    },
    /// The file with initial centroids does not fit.
    #[error(
        "{path}: has {found} points of {found_dimension} coordinates; {k} of {dimension} are needed"
    )]
    InitialCentroids {
        /// The file.
        path: PathBuf,
        /// Its number of points.
        found: usize,
        /// Their dimension.
        found_dimension: usize,
        /// The number of centroids.
        k: usize,
        /// The dimension of the input.
        dimension: usize,
    },
    /// A task exceeded its limit of attempts.
    #[error("{task} failed {attempts} times; last error: {last}")]
    Attempts {
        /// The task.
        task: String,
        /// The number of attempts.
        attempts: u32,
        /// The last error.
        last: String,
    },
    /// A worker could not be started.
    #[error("cannot start a worker")]
    Spawn(#[source] std::io::Error),
    /// No worker is left.
    #[error("no {0} is left: all of them were lost")]
    NobodyLeft(&'static str),
    /// A worker rejected a request, and a retry elsewhere would fail too.
    #[error("{0}")]
    Refused(String),
    /// A result could not be written.
    #[error("cannot write {path}")]
    Write {
        /// The destination.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

impl JobError {
    /// Converts an error of the directory or object store at `location`.
    pub(crate) fn output<E: std::error::Error + Send + Sync + 'static>(
        location: &str,
    ) -> impl FnOnce(E) -> Self + use<E> {
        let path = PathBuf::from(location);
        |error| Self::Write { path, source: std::io::Error::other(error) }
    }
}

/// Executes operations on all parts, locally or on workers.
pub(crate) trait Cluster {
    /// Reads the input, and returns the merged facts of all parts.
    async fn load(&mut self) -> Result<Facts, JobError>;
    /// One map and one reduce.
    async fn step(
        &mut self,
        centers: &[f64],
        scale: Scale,
        sample: Option<Sample>,
    ) -> Result<Sums, JobError>;
    /// Queries all parts and merges their answers.
    async fn ask(&mut self, question: Question, centers: &[f64]) -> Result<Answer, JobError>;
    /// The centroid of every row, in order.
    async fn assign(
        &mut self,
        centers: &[f64],
        scale: Scale,
        sink: &mut dyn FnMut(&[u32]) -> Result<(), JobError>,
    ) -> Result<(), JobError>;
}

/// A job's progress event.
#[derive(Clone, Debug)]
pub enum Event<'a> {
    /// The input was read.
    Loaded {
        /// The number of points.
        rows: u64,
        /// Their dimension.
        dimension: usize,
    },
    /// A run has its first centroids (in the input's coordinates).
    Seeded {
        /// Counted from 1.
        run: u32,
        /// The centroids, in row-major order.
        centers: &'a [f64],
    },
    /// An iteration has finished.
    Iterated {
        /// Counted from 1.
        run: u32,
        /// Its statistics.
        report: &'a Iteration,
        /// The new centroids.
        centers: &'a [f64],
    },
}

/// One iteration.
#[derive(Clone, Debug, Serialize)]
pub struct Iteration {
    /// Counted from 1.
    pub iteration: u32,
    /// The sum of squared distances before the centroids moved; absent for a mini-batch.
    pub inertia: Option<f64>,
    /// The sum of the centroids' squared movements.
    pub shift: f64,
    /// Clusters that were empty and got a new centroid.
    pub reseeded: Vec<u32>,
    /// Empty clusters that were not reseeded, because every point lies on its centroid.
    pub empty: Vec<u32>,
    /// Points that their bounds could not prune.
    pub visited: u64,
    /// Distances that were evaluated.
    pub evaluated: u64,
    /// The duration.
    pub milliseconds: f64,
}

/// A job's result.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The number of points.
    pub rows: u64,
    /// Their dimension.
    pub dimension: usize,
    /// The centroids of the best run, in row-major order.
    pub centers: Vec<f64>,
    /// The number of points in each cluster.
    pub counts: Vec<u64>,
    /// The sum of squared distances of all points from their centroids.
    pub inertia: f64,
    /// Whether it stopped because the centroids converged.
    pub converged: bool,
    /// The best run's iterations.
    pub iterations: Vec<Iteration>,
    /// Counted from 1.
    pub best_run: u32,
    /// The inertia of every run.
    pub runs: Vec<f64>,
    /// [`Self::centred_sample`] as it was read, if a plot can show that: in one or two dimensions.
    pub(crate) sample: Vec<f64>,
    /// The time spent in the iterations of all runs.
    pub iterating: Duration,
    /// The run and the iteration of the checkpoint from which the job resumed, if it did.
    pub resumed: Option<(u32, usize)>,
    pub(crate) scale: Scale,
    /// `centers` in preprocessed coordinates.
    pub(crate) centred: Vec<f64>,
    /// A stratified sample of the points, in preprocessed coordinates.
    pub(crate) centred_sample: Points,
    /// The total sample weight of each cluster.
    weights: Vec<f64>,
}

impl Outcome {
    /// A warning if rounding the points may have changed the clusters. That takes values that are
    /// about a million cluster radii from the median.
    #[must_use]
    pub fn precision_warning(&self) -> Option<String> {
        let step = self.scale.mean(1, 1);
        let (mut noise, mut worst) = (0.0, 0.0_f64);
        for (at, center) in self.centred.chunks_exact(self.dimension).enumerate() {
            // Rounding cannot distort a single-point cluster.
            if self.counts[at] > 1 {
                let errors = center.iter().map(|value| value.abs() * F32_ROUNDING + step);
                let square: f64 = errors.map(|error| error * error).sum();
                noise += self.weights[at] * square;
                worst = worst.max(square.sqrt());
            }
        }
        (self.inertia > 0.0 && noise > ROUNDING_SHARE_MAX * self.inertia).then(|| {
            let radius = (self.inertia / self.weights.iter().sum::<f64>()).sqrt();
            format!(
                "some values are so far from the rest that they are rounded by up to {worst:.1e}, \
                 and the typical cluster radius is {radius:.1e}, so clusters may be imprecise: \
                 remove placeholder values, or cluster distant groups separately"
            )
        })
    }
}

/// A running job.
pub(crate) struct Job<'a, C> {
    pub(crate) cluster: &'a mut C,
    pub(crate) options: &'a Options,
    pub(crate) dataset: &'a Dataset,
    pub(crate) facts: Facts,
    scale: Scale,
    weighting: Weighting,
    /// The sum of the squared lengths of all (centred) points.
    squares: f64,
    saver: Option<Saver>,
    observer: &'a mut dyn FnMut(Event<'_>),
}

/// Rounds a value to the decimals that its error leaves certain.
fn round(value: f64, error: f64) -> f64 {
    /// Powers of ten up to this are exact.
    const POWERS: [f64; 23] = [
        1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16,
        1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
    ];
    /// Integers up to this are exact.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    let decimals = -(2.0 * error).log10().floor();
    if !(0.0..POWERS.len() as f64).contains(&decimals) {
        return value;
    }
    let mut found = value;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked above")]
    for scale in POWERS[..=decimals as usize].iter().rev() {
        let scaled = value * scale;
        // Adding 0 turns -0 into 0.
        let rounded = scaled.round() / scale + 0.0;
        if scaled.abs() > EXACT_MAX || (rounded - value).abs() > error {
            break;
        }
        found = rounded;
    }
    found
}

/// Fails if the cluster's points may be from two versions of the input.
pub(crate) async fn confirm_input<C: Cluster>(
    cluster: &mut C,
    dataset: &Dataset,
) -> Result<(), JobError> {
    if dataset.grown()?.is_some() {
        rereading::confirm(dataset, cluster.ask(Question::Digest, &[]).await?.total)?;
    }
    Ok(())
}

/// Loads the input, performs all runs, and keeps the best.
pub(crate) async fn run<C: Cluster>(
    cluster: &mut C,
    options: &Options,
    dataset: &Dataset,
    checkpoint: Option<&Checkpoint>,
    observer: &mut dyn FnMut(Event<'_>),
) -> Result<Outcome, JobError> {
    options.validate().map_err(JobError::Options)?;
    let facts = cluster.load().await?;
    confirm_input(cluster, dataset).await?;
    let dimension = dataset.dimension();
    observer(Event::Loaded { rows: facts.rows, dimension });
    if facts.rows < options.k as u64 {
        return Err(JobError::TooFewPoints { k: options.k, rows: facts.rows });
    }
    let mut job = Job {
        scale: Scale::new(facts.magnitude, facts.rows),
        weighting: dataset.transform().weighting(),
        cluster,
        options,
        dataset,
        facts,
        squares: 0.0,
        saver: None,
        observer,
    };
    let origin = vec![0.0; dimension];
    job.squares = job.potential(&origin).await?;
    let mut progress = match checkpoint {
        Some(checkpoint) => job.resume(checkpoint).await?,
        None => Progress::default(),
    };
    let resumed = progress.position();
    while progress.number() <= options.restarts {
        job.once(&mut progress).await?;
    }
    let (best_run, run) = progress.best.expect("there is at least one run");
    let outcome = job.outcome(best_run, run, progress.inertias, progress.iterating).await?;
    Ok(Outcome { resumed, ..outcome })
}

impl<C: Cluster> Job<'_, C> {
    async fn outcome(
        &mut self,
        best_run: u32,
        run: Run,
        runs: Vec<f64>,
        iterating: Duration,
    ) -> Result<Outcome, JobError> {
        let sums = self.cluster.step(&run.centers, self.scale, None).await?;
        let weights = sums.counts.iter().map(|&mass| mass as f64 / self.weighting.factor);
        let weights = weights.collect();
        let counts = match self.dataset.transform().weighting {
            Some(_) => self.cluster.ask(Question::Counts, &run.centers).await?.counts,
            None => sums.counts.clone(),
        };
        let stride = self.facts.rows.div_ceil(crate::limits::PLOT_POINTS);
        let sample = self.cluster.ask(Question::Stratified { stride }, &[]).await?;
        let dimension = self.dataset.dimension();
        let mut centred_sample = Points::new(dimension, sample.rows.len());
        sample.rows.iter().for_each(|row| centred_sample.push(&row.values));
        let shown = if dimension <= 2 { centred_sample.values() } else { &[] };
        let shown: Vec<f64> = shown.iter().copied().map(f64::from).collect();
        let (centers, steps) = self.refined(&run, &sums.counts, &centred_sample).await?;
        Ok(Outcome {
            rows: self.facts.rows,
            dimension,
            centers: self.exact(&centers, &steps),
            counts,
            weights,
            inertia: run.inertia,
            converged: run.converged,
            iterations: run.iterations,
            best_run,
            runs,
            sample: self.uncentred(&shown),
            centred_sample,
            iterating,
            resumed: None,
            scale: self.scale,
            centred: run.centers,
        })
    }

    /// Completes the current run, or seeds and completes the next one.
    async fn once(&mut self, progress: &mut Progress) -> Result<(), JobError> {
        let number = progress.number();
        let mut run = match progress.current.take() {
            Some(run) => run,
            None => self.start(number).await?,
        };
        while !run.converged && run.iterations.len() < self.options.max_iterations as usize {
            let started = Instant::now();
            self.advance(number, &mut run).await?;
            progress.iterating += started.elapsed();
            if let Some(saver) = &mut self.saver {
                saver.offer(progress, &run);
            }
        }
        run.inertia = self.inertia(&run.centers).await?;
        progress.inertias.push(run.inertia);
        if progress.best.as_ref().is_none_or(|(_, best)| run.inertia < best.inertia) {
            progress.best = Some((number, run));
        }
        Ok(())
    }

    async fn start(&mut self, number: u32) -> Result<Run, JobError> {
        let mut centers = self.seed(number).await?;
        self.dataset.transform().project(&mut centers);
        let uncentred = self.uncentred(&centers);
        (self.observer)(Event::Seeded { run: number, centers: &uncentred });
        Ok(Run { centers, seen: vec![0; self.options.k], ..Run::default() })
    }

    /// One iteration of a run.
    async fn advance(&mut self, number: u32, run: &mut Run) -> Result<(), JobError> {
        let started = Instant::now();
        let iteration = run.iterations.last().map_or(1, |last| last.iteration + 1);
        let (mut next, sums, mut report) = match self.options.mini_batch {
            None => self.iterate(&run.centers).await?,
            Some(rows) => {
                self.batch(&run.centers, &mut run.seen, rows, (number, iteration)).await?
            }
        };
        self.dataset.transform().project(&mut next);
        if iteration == 1 {
            run.threshold = self.options.tolerance * self.variance(&sums);
        }
        report.iteration = iteration;
        report.shift = squared_distance(&run.centers, &next);
        report.milliseconds = started.elapsed().as_secs_f64() * 1e3;
        // A mini-batch always moves the centroids a little.
        run.converged = report.shift <= run.threshold && self.options.mini_batch.is_none();
        run.centers = next;
        let uncentred = self.uncentred(&run.centers);
        (self.observer)(Event::Iterated { run: number, report: &report, centers: &uncentred });
        run.iterations.push(report);
        Ok(())
    }

    /// One exact iteration: the new centroids, the sums, and a report without its number.
    async fn iterate(&mut self, centers: &[f64]) -> Result<(Vec<f64>, Sums, Iteration), JobError> {
        let mut sums = self.cluster.step(centers, self.scale, None).await?;
        let mut report = Iteration::of(sums.work);
        report.inertia = Some(self.inertia_of_sums(centers, &sums));
        if sums.counts.contains(&0) {
            self.fill_empty(centers, &mut sums, &mut report).await?;
        }
        let dimension = self.dataset.dimension();
        let mut next = centers.to_vec();
        for (center, &count) in sums.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            let range = center * dimension..(center + 1) * dimension;
            for (to, &sum) in next[range.clone()].iter_mut().zip(&sums.sums[range]) {
                *to = self.mean(sum, count);
            }
        }
        Ok((next, sums, report))
    }

    /// One mini-batch step: each centroid moves to the mean of all points ever assigned to it.
    async fn batch(
        &mut self,
        centers: &[f64],
        seen: &mut [u128],
        rows: u64,
        (run, iteration): (u32, u32),
    ) -> Result<(Vec<f64>, Sums, Iteration), JobError> {
        let sample = Sample {
            seed: self.seed_of(run),
            round: 1 << 40 | u64::from(iteration),
            probability: rows as f64 / self.facts.rows as f64,
        };
        let sums = self.cluster.step(centers, self.scale, Some(sample)).await?;
        let dimension = self.dataset.dimension();
        let mut next = centers.to_vec();
        for (center, &count) in sums.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            seen[center] += u128::from(count);
            let rate = count as f64 / seen[center] as f64;
            let range = center * dimension..(center + 1) * dimension;
            for (to, &sum) in next[range.clone()].iter_mut().zip(&sums.sums[range]) {
                *to += rate * (self.mean(sum, count) - *to);
            }
        }
        let report = Iteration::of(sums.work);
        Ok((next, sums, report))
    }

    fn mean(&self, sum: i64, mass: u64) -> f64 {
        self.scale.mean(sum, mass) / self.weighting.unit
    }

    /// The inertia before a step, from its sums alone: `sum |x|^2 - 2 c.S + n |c|^2`.
    fn inertia_of_sums(&self, centers: &[f64], sums: &Sums) -> f64 {
        let dimension = self.dataset.dimension();
        let mut inertia = self.squares;
        for (center, &count) in sums.counts.iter().enumerate() {
            let range = center * dimension..(center + 1) * dimension;
            for (c, &sum) in centers[range.clone()].iter().zip(&sums.sums[range]) {
                inertia +=
                    c * (count as f64 * self.weighting.unit * c - 2.0 * self.scale.mean(sum, 1));
            }
        }
        self.weighting.restore(inertia.max(0.0))
    }

    /// The mean variance of a coordinate.
    fn variance(&self, sums: &Sums) -> f64 {
        let dimension = self.dataset.dimension();
        let mass = sums.counts.iter().sum::<u64>().max(1);
        let mut totals = vec![0.0; dimension];
        for row in sums.sums.chunks_exact(dimension) {
            totals.iter_mut().zip(row).for_each(|(total, &sum)| *total += to_f64(sum));
        }
        let factor = self.mean(1, mass);
        let mean: f64 = totals.iter().map(|total| (total * factor).powi(2)).sum();
        (self.squares / (mass as f64 * self.weighting.unit) - mean).max(0.0) / dimension as f64
    }

    async fn inertia(&mut self, centers: &[f64]) -> Result<f64, JobError> {
        let scale = self.scale.exponent();
        let question = |largest| Question::Inertia { largest, scale };
        let total = self.total(question, centers).await?;
        Ok(self.weighting.restore(total))
    }

    /// The sum of squared distances from the nearest of some centres.
    pub(crate) async fn potential(&mut self, centers: &[f64]) -> Result<f64, JobError> {
        self.total(|largest| Question::Potential { largest }, centers).await
    }

    /// A sum of squared distances; `question` asks for it, given a bound on its terms.
    async fn total(
        &mut self,
        question: impl Fn(f64) -> Question,
        centers: &[f64],
    ) -> Result<f64, JobError> {
        let (largest, rows) = (self.largest(centers), self.facts.rows);
        let mut total = self.sum(&question, centers, largest).await?;
        if let Some(largest) = total.finer(rows) {
            total = self.sum(&question, centers, largest).await?;
        }
        Ok(total.value())
    }

    async fn sum(
        &mut self,
        question: &impl Fn(f64) -> Question,
        centers: &[f64],
        largest: f64,
    ) -> Result<Exact, JobError> {
        let mut total = Exact::new(largest);
        let question = question(total.largest());
        total.add_raw(self.cluster.ask(question, centers).await?.total);
        Ok(total)
    }

    /// A bound on a squared distance between a point and a centre.
    fn largest(&self, centers: &[f64]) -> f64 {
        let most =
            centers.iter().fold(f64::from(self.facts.magnitude), |most, c| most.max(c.abs()));
        8.0 * most * most * self.dataset.dimension() as f64
    }

    pub(crate) fn uncentred(&self, centers: &[f64]) -> Vec<f64> {
        self.dataset.transform().decode(centers)
    }

    /// Centroids without the digits that only come from rounding points to `f32`: 26, not 25.99997.
    /// Each column was summed in units of its step.
    fn exact(&self, centers: &[f64], steps: &[f64]) -> Vec<f64> {
        let columns = self.dataset.transform().factors.iter().zip(steps).cycle();
        let errors = centers.iter().zip(columns);
        let errors = errors.map(|(it, (factor, step))| (it.abs() * F32_ROUNDING + step) / factor);
        let pairs = self.uncentred(centers).into_iter().zip(errors);
        pairs.map(|(value, error)| round(value, error)).collect()
    }

    /// A distinct seed for each run.
    pub(crate) fn seed_of(&self, run: u32) -> u64 {
        crate::chance::seed_of(self.options.seed, run)
    }

    async fn seed(&mut self, run: u32) -> Result<Vec<f64>, JobError> {
        match &self.options.init {
            Init::Parallel => self.seed_parallel(run).await,
            Init::PlusPlus => self.seed_plus_plus(run).await,
            Init::Random => self.seed_random(run).await,
            Init::First => self.seed_first().await,
            Init::File(path) => self.seed_from_file(path),
        }
    }
}

impl Iteration {
    const fn of(work: Work) -> Self {
        Self {
            iteration: 0,
            inertia: None,
            shift: 0.0,
            reseeded: Vec::new(),
            empty: Vec::new(),
            visited: work.visited,
            evaluated: work.evaluated,
            milliseconds: 0.0,
        }
    }
}

/// Awaits all futures concurrently, on this task.
pub(crate) async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut pending: Vec<_> = futures.map(|future| (Some(Box::pin(future)), None)).collect();
    poll_fn(|context| {
        let mut ready = true;
        for (future, output) in &mut pending {
            if let Some(running) = future {
                match running.as_mut().poll(context) {
                    Poll::Ready(value) => {
                        *output = Some(value);
                        *future = None;
                    }
                    Poll::Pending => ready = false,
                }
            }
        }
        if ready { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    pending.into_iter().filter_map(|(_, output)| output).collect()
}

fn squared_distance(a: &[f64], b: &[f64]) -> f64 {
    a.iter().zip(b).map(|(a, b)| (a - b) * (a - b)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_that_mean_nothing_are_left_out() {
        assert_eq!(round(25.999_97, 6e-5), 26.0);
        assert_eq!(round(1.000_000_04, 1e-7), 1.0);
        assert_eq!(round(25.999_97, 4.6e-5), 26.0);
        assert_eq!(round(10.254_321, 1e-9), 10.254_321);
        assert_eq!(round(-1e-9, 1e-7).to_bits(), 0);
        assert_eq!(round(1e15 + 3.0, 1e8), 1e15 + 3.0);
        assert_eq!(round(0.1, 0.0), 0.1);
    }
}
