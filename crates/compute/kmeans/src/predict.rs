//! Assigning new points to centroids that were found before.

use kmeans_kernels::{Exact, Isa, Scale};

use crate::input::Dataset;
use crate::job::JobError;
use crate::part::{Part, Question};
use crate::rereading;

/// The result of assigning new points.
#[derive(Clone, Debug)]
pub struct Prediction {
    /// The nearest centroid of every row, or [`SKIPPED`](crate::SKIPPED).
    pub assigned: Vec<u32>,
    /// The sum of squared distances.
    pub inertia: f64,
}

/// Assigns the points of a dataset, in this process.
///
/// # Errors
///
/// If the input can't be read, or the centroids are of another dimension.
pub fn predict(
    dataset: &Dataset,
    (dimension, centers): (usize, &[f64]),
    threads: usize,
    isa: Isa,
) -> Result<Prediction, JobError> {
    if dimension != dataset.dimension() {
        return Err(JobError::Options(format!(
            "the centroids have {dimension} coordinates, the points {}",
            dataset.dimension()
        )));
    }
    let transform = dataset.transform();
    let whole = dataset.split(1).concat();
    let mut part = Part::read(&whole, transform, threads, isa)?;
    if dataset.grown()?.is_some() {
        rereading::confirm(dataset, part.ask(Question::Digest, &[]).total)?;
    }
    let facts = part.facts();
    let centred = transform.encode(centers);
    let scale = Scale::new(facts.magnitude, facts.rows);
    let most = centred.iter().fold(f64::from(facts.magnitude), |most, c| most.max(c.abs()));
    let mut sum = |largest| {
        let scale = scale.exponent();
        let mut total = Exact::new(largest);
        total.add_raw(part.ask(Question::Inertia { largest, scale }, &centred).total);
        total
    };
    let inertia = sum(8.0 * most * most * dimension as f64);
    let inertia = inertia.finer(facts.rows).map_or(inertia, sum);
    Ok(Prediction { assigned: part.assign(&centred, scale), inertia: inertia.value() })
}
