//! The names of the result files, and which of them a new result makes stale.

pub(super) const ASSIGNMENTS_CSV: &str = "assignments.csv";
pub(super) const ASSIGNMENTS_NPY: &str = "assignments.npy";
pub(super) const BY_ID: &str = "assignments-by-id.csv";
pub(super) const CENTROIDS: &str = "centroids.csv";
pub(super) const MODEL: &str = "centroids.model.json";
pub(super) const ITERATIONS: &str = "iterations.csv";
pub(super) const SUMMARY: &str = "summary.json";
pub(super) const CLUSTERS: &str = "clusters.svg";
pub(super) const CONVERGENCE: &str = "convergence.svg";
pub(super) const SWEEP: &str = "sweep.csv";
pub(super) const ELBOW: &str = "elbow.svg";
pub(super) const SILHOUETTE: &str = "silhouette.svg";

/// The files that a job with one k may write.
pub(super) const OF_JOB: [&str; 9] = [
    CENTROIDS,
    MODEL,
    ASSIGNMENTS_CSV,
    ASSIGNMENTS_NPY,
    BY_ID,
    ITERATIONS,
    SUMMARY,
    CLUSTERS,
    CONVERGENCE,
];
/// The files that compare a range of k.
pub(super) const OF_SWEEP: [&str; 3] = [SWEEP, ELBOW, SILHOUETTE];

/// The files of an earlier run that the new ones do not replace. `exists` tells what the output
/// holds before they are written.
///
/// The output may be a directory with the user's own `summary.json`. So a set of files counts as
/// an earlier run's only if its plot is there.
pub(super) fn stale<E>(
    is_new: impl Fn(&str) -> bool,
    exists: impl Fn(&str) -> Result<bool, E>,
) -> Result<Vec<&'static str>, E> {
    let mut stale = Vec::new();
    if !is_new(CENTROIDS) && !is_new(SWEEP) {
        return Ok(stale);
    }
    if exists(CONVERGENCE)? {
        stale.extend(OF_JOB);
    } else if is_new(CENTROIDS) {
        stale.extend([MODEL, BY_ID]);
    }
    if exists(SILHOUETTE)? {
        stale.extend(OF_SWEEP);
    }
    stale.retain(|name| !is_new(name));
    Ok(stale)
}
