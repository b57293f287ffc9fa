//! The limits of a job.

/// Coordinates of a point.
pub(crate) const DIMENSION_MAX: usize = 65_536;
/// Centroids.
pub(crate) const CENTERS_MAX: usize = 1 << 20;
/// Parts, and processes of each kind.
pub(crate) const PARTS_MAX: usize = 4096;
/// The number of leading rows whose median centers the data.
pub(crate) const SHIFT_ROWS: usize = 1024;
/// The limit on the total coordinates of those rows.
pub(crate) const SHIFT_VALUES_MAX: usize = 1 << 22;
/// A message between processes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// Attempts of one task before the job fails.
pub(crate) const ATTEMPTS_MAX: u32 = 100;
/// Attempts of a mapper to read its part while an object store is unavailable.
pub(crate) const READS_MAX: u32 = 16;
/// How many processes are started to replace lost ones.
pub(crate) const REPLACEMENTS_MAX: u32 = 100;
/// Sampling rounds of k-means||.
pub(crate) const ROUNDS: u64 = 4;
/// Candidates per round and centroid.
pub(crate) const OVERSAMPLING: f64 = 1.0;
/// Points in the scatter plot.
pub(crate) const PLOT_POINTS: u64 = 4000;
/// Points of that sample whose silhouette is computed, at quadratic cost.
pub(crate) const SILHOUETTE_POINTS_MAX: usize = 2000;
/// Assignments in one message.
pub(crate) const ASSIGNMENTS_PER_MESSAGE: usize = 1 << 18;
