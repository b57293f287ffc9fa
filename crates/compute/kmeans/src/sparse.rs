//! k-means on a sparse matrix in this process, for the Python package. Internal.
//!
//! The rules and the random draws are those of a dense job. That job cannot run here, because it
//! passes centroids and seeding candidates around as dense rows; here they are sparse too.

use kmeans_kernels::sparse::Matrix;

use crate::input::transform::{WEIGHT_MIN, Weighting};
use crate::{Distance, Init, JobError, Options, chance};

mod passes;
mod seeding;

use passes::{Nearest, Passes};

/// A row lies on its centroid if their squared distance is below this share of its squared length:
/// the mean of equal rows differs from them by rounding.
const COINCIDENT: f64 = 1e-20;

/// The best run.
#[derive(Debug, PartialEq)]
pub struct Fit {
    /// The centroids.
    pub centers: Matrix,
    /// The centroid of each row.
    pub assigned: Vec<u32>,
    /// The weighted sum of squared distances.
    pub inertia: f64,
    /// The number of iterations.
    pub iterations: usize,
}

/// Clusters the rows of a matrix on up to `options.mappers` threads.
///
/// `input` holds the points and the centroids for [`Init::File`], each an encoded [`Matrix`] without
/// unused columns, and then either nothing or each row's weight as a little-endian `f64`.
///
/// # Errors
///
/// If the input or an option is invalid.
pub fn fit(input: Vec<u8>, options: &Options, distance: Distance) -> Result<Fit, JobError> {
    options.validate().map_err(JobError::Options)?;
    let mut rest = &input[..];
    let mut points = Matrix::decode(&mut rest).map_err(JobError::Options)?;
    let start = Matrix::decode(&mut rest).map_err(JobError::Options)?;
    let (weighting, weights) = decode_weights(rest, points.rows())?;
    drop(input);
    let (k, width) = (options.k, points.width().max(start.width()));
    if points.rows() < k {
        return Err(JobError::TooFewPoints { k, rows: points.rows() as u64 });
    }
    if width > points.stored() + start.stored() {
        return Err(JobError::Options("the sparse matrix has unused columns".to_owned()));
    }
    if distance == Distance::Cosine {
        points.normalize();
    }
    let mut passes = Passes::new(&points, weights, width, options.mappers);
    let threshold = options.tolerance * passes.variance() / width.max(1) as f64;
    let mut run = |number: u32| {
        let seed = chance::seed_of(options.seed, number);
        let is_weighted = weighting != Weighting::UNIFORM;
        let seeding = seeding::Seeding { passes: &mut passes, k, seed, is_weighted };
        let centers = match options.init {
            Init::Parallel => seeding.parallel(),
            Init::PlusPlus => seeding.plus_plus(chance::trials(k)),
            Init::Random => points.select(&seeding.random(k)),
            Init::First => (0..k).map(|at| points.row(at)).collect(),
            Init::File(_) if start.rows() == k => start.clone(),
            Init::File(_) => return Err(JobError::Options(format!("init needs {k} centroids"))),
        };
        Ok(iterate(&mut passes, centers, distance, threshold, options.max_iterations as usize))
    };
    let mut best = run(1)?;
    for number in 2..=options.restarts {
        best = std::cmp::min_by(best, run(number)?, |a, b| a.inertia.total_cmp(&b.inertia));
    }
    Ok(Fit { inertia: weighting.restore(best.inertia), ..best })
}

/// The weights as shares of at most 1.
fn decode_weights(bytes: &[u8], rows: usize) -> Result<(Weighting, Vec<f64>), JobError> {
    if bytes.is_empty() {
        return Ok((Weighting::UNIFORM, vec![1.0; rows]));
    }
    let weights = bytes.as_chunks().0.iter().copied().map(f64::from_le_bytes);
    let (limit, largest) = (kmeans_kernels::MAGNITUDE_MAX, weights.clone().fold(0.0, f64::max));
    let is_valid = weights.clone().all(|weight| (0.0..=limit).contains(&weight));
    if bytes.len() != 8 * rows || !is_valid || largest < WEIGHT_MIN {
        let what = format!("each row needs a weight from 0 to {limit:e}, and not all may be 0");
        return Err(JobError::Options(what));
    }
    let weighting = Weighting::new(largest, rows as u64);
    Ok((weighting, weights.map(|it| weighting.mass(it) as f64 * weighting.unit).collect()))
}

/// Lloyd iterations, until the squared movement of the centroids is at most `threshold`.
fn iterate(
    passes: &mut Passes<'_>,
    mut centers: Matrix,
    distance: Distance,
    threshold: f64,
    iterations_max: usize,
) -> Fit {
    if distance == Distance::Cosine {
        centers.normalize();
    }
    let (mut nearest, mut shift, mut iterations) = (passes.assign(&centers), f64::INFINITY, 0);
    while iterations == 0 || shift > threshold && iterations < iterations_max {
        let mut clusters = passes.clusters(&nearest, centers.rows());
        if clusters.iter().any(Vec::is_empty) {
            fill_empty(passes.points, &nearest, &mut clusters);
        }
        (centers, shift) = passes.means(&clusters, &centers, distance);
        if shift > 0.0 {
            nearest = passes.assign(&centers);
        }
        iterations += 1;
    }
    let index = |it: &Nearest| u32::try_from(it.center).expect("centroids are bounded");
    let assigned = nearest.iter().map(index).collect();
    Fit { centers, assigned, inertia: passes.potential(&nearest), iterations }
}

/// Gives each empty cluster the farthest row that is not the last of its own cluster.
fn fill_empty(points: &Matrix, nearest: &[Nearest], clusters: &mut [Vec<usize>]) {
    let mut rows = clusters.concat();
    rows.retain(|&row| nearest[row].square > COINCIDENT * points.row(row).square());
    rows.sort_unstable_by(|&a, &b| nearest[b].square.total_cmp(&nearest[a].square).then(a.cmp(&b)));
    let mut rows = rows.into_iter();
    for target in 0..clusters.len() {
        if clusters[target].is_empty()
            && let Some(row) = rows.find(|&row| clusters[nearest[row].center].len() > 1)
        {
            clusters[nearest[row].center].retain(|&other| other != row);
            clusters[target].push(row);
        }
    }
}
