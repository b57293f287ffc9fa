//! The names of the result files, and which of them a new result makes stale.

pub(super) const ASSIGNMENTS_CSV: &str = "assignments.csv";
pub(super) const ASSIGNMENTS_NPY: &str = "assignments.npy";
pub(super) const BY_ID: &str = "assignments-by-id.csv";
pub(super) const DISTANCES_CSV: &str = "centroid-distances.csv";
pub(super) const DISTANCES_NPY: &str = "centroid-distances.npy";
pub(super) const CENTROIDS: &str = "centroids.csv";
pub(super) const MODEL: &str = "centroids.model.json";
pub(super) const ITERATIONS: &str = "iterations.csv";
pub(crate) const SUMMARY: &str = "summary.json";
pub(super) const CLUSTERS: &str = "clusters.svg";
pub(super) const CONVERGENCE: &str = "convergence.svg";
pub(super) const SWEEP: &str = "sweep.csv";
pub(super) const ELBOW: &str = "elbow.svg";
pub(super) const SILHOUETTE: &str = "silhouette.svg";

/// The files that a job with one k may write.
pub(super) const OF_JOB: [&str; 11] = [
    CENTROIDS,
    MODEL,
    ASSIGNMENTS_CSV,
    ASSIGNMENTS_NPY,
    BY_ID,
    DISTANCES_CSV,
    DISTANCES_NPY,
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
        stale.extend([MODEL, BY_ID, DISTANCES_CSV, DISTANCES_NPY]);
    }
    if exists(SILHOUETTE)? {
        stale.extend(OF_SWEEP);
    }
    stale.retain(|name| !is_new(name));
    Ok(stale)
}

/// A step in replacing an earlier result.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Step<'a> {
    /// Puts the new file with this index in place.
    Put(usize),
    Remove(&'a str),
}

/// The order in which new files replace an earlier result. Wherever it is interrupted, the centroids
/// are absent or have their own model: `predict` would accept another run's.
pub(super) fn steps<'a>(new: &[&str], stale: &[&'a str]) -> Vec<Step<'a>> {
    let position = |name| new.iter().position(|it| *it == name).map(Step::Put);
    let others = (0..new.len()).filter(|at| ![CENTROIDS, MODEL].contains(&new[*at]));
    let mut steps: Vec<_> = others.map(Step::Put).collect();
    if new.contains(&MODEL) || stale.contains(&MODEL) {
        steps.push(Step::Remove(CENTROIDS));
    }
    steps.extend(stale.iter().copied().map(Step::Remove));
    steps.extend([MODEL, CENTROIDS].into_iter().filter_map(position));
    steps
}

#[cfg(test)]
mod tests {
    use super::Step::{Put, Remove};
    use super::*;

    #[test]
    fn centroids_are_never_beside_the_model_of_another_run() {
        let scaled = steps(&[CENTROIDS, MODEL, SUMMARY], &[]);
        assert_eq!(scaled, [Put(2), Remove(CENTROIDS), Put(1), Put(0)]);
        let plain = steps(&[CENTROIDS], &[MODEL]);
        assert_eq!(plain, [Remove(CENTROIDS), Remove(MODEL), Put(0)]);
    }
}
