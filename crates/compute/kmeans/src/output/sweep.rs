//! Choosing k: the inertia (elbow) and silhouette of jobs with different numbers of clusters.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use kmeans_kernels::distance_squared;

use super::{Staging, names, picture};
use crate::job::{JobError, Outcome};
use crate::limits::SILHOUETTE_POINTS_MAX;

/// The quality of one job's clusters.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Score {
    /// The number of clusters.
    pub k: usize,
    /// The sum of squared distances of all points from their centroids.
    pub inertia: f64,
    /// The mean silhouette coefficient of a sample, from -1 to 1; higher is better. `None` if the
    /// sample has only one cluster.
    pub silhouette: Option<f64>,
}

impl Score {
    /// Scores a finished job.
    #[must_use]
    pub fn of(outcome: &Outcome) -> Self {
        Self { k: outcome.counts.len(), inertia: outcome.inertia, silhouette: silhouette(outcome) }
    }
}

/// Writes `sweep.csv`, `elbow.svg` and `silhouette.svg` to a directory and returns their paths.
/// Removes the results of an earlier job with one k from it.
///
/// # Errors
///
/// If a file cannot be written.
pub fn write_sweep(directory: &Path, scores: &[Score]) -> Result<Vec<PathBuf>, JobError> {
    let mut table = "k,inertia,silhouette\n".to_owned();
    let (mut inertias, mut silhouettes) = (Vec::new(), Vec::new());
    for score in scores {
        let silhouette = score.silhouette.map(|value| value.to_string());
        writeln!(table, "{},{},{}", score.k, score.inertia, silhouette.unwrap_or_default())
            .expect("writing to a string cannot fail");
        inertias.push((score.k as f64, score.inertia));
        silhouettes.extend(score.silhouette.map(|value| (score.k as f64, value)));
    }
    let elbow = picture::line_chart("inertia by number of clusters", ["k", "inertia"], &inertias);
    let title = "silhouette by number of clusters (higher is better)";
    let silhouette = picture::line_chart(title, ["k", "silhouette"], &silhouettes);
    let mut staging = Staging::new(directory)?;
    for (name, text) in
        [(names::SWEEP, table), (names::ELBOW, elbow), (names::SILHOUETTE, silhouette)]
    {
        staging.add_text(&directory.join(name), &text)?;
    }
    staging.remove_stale(directory)?;
    staging.commit()
}

/// Rousseeuw's silhouette: `(b - a) / max(a, b)`, where `a` is a point's mean distance to the rest
/// of its cluster and `b` that to the nearest other cluster; 0 for a point that is alone.
fn silhouette(outcome: &Outcome) -> Option<f64> {
    let (points, assigned) = (&outcome.centred_sample, picture::assign_sample(outcome));
    let mut rows: Vec<usize> = (0..points.rows()).collect();
    rows.sort_by_key(|&row| crate::chance::bits(0, 0, row as u64));
    rows.truncate(SILHOUETTE_POINTS_MAX);
    let mut counts = vec![0.0; outcome.counts.len()];
    rows.iter().for_each(|&row| counts[assigned[row] as usize] += 1.0);
    let mut total = 0.0;
    for &row in &rows {
        let point: Vec<f64> = points.row(row).iter().copied().map(f64::from).collect();
        let mut sums = vec![0.0; counts.len()];
        for &other in &rows {
            sums[assigned[other] as usize] += distance_squared(points.row(other), &point).sqrt();
        }
        let own = assigned[row] as usize;
        let others = (0..counts.len()).filter(|&at| at != own && counts[at] > 0.0);
        let outside = others.map(|at| sums[at] / counts[at]).reduce(f64::min)?;
        if counts[own] > 1.0 {
            let inside = sums[own] / (counts[own] - 1.0);
            total += (outside - inside) / outside.max(inside);
        }
    }
    Some(total / rows.len() as f64)
}
