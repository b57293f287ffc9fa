//! Restores the digits of small columns in the final centroids.
//!
//! Sums are integers in one unit, which follows from the largest coordinate. Beside timestamps in
//! milliseconds, that unit may exceed a column of prices. Such a column is too small to decide an
//! assignment, but its means are results too.

use kmeans_kernels::{Points, Scale};

use super::{Cluster, F32_ROUNDING, Job, JobError, Run};
use crate::input::transform::Distance;
use crate::part::Question;

impl<C: Cluster> Job<'_, C> {
    /// A run's centroids, and the unit in which each column was summed. `masses` are those of the
    /// clusters.
    pub(super) async fn refined(
        &mut self,
        run: &Run,
        masses: &[u64],
        sample: &Points,
    ) -> Result<(Vec<f64>, Vec<f64>), JobError> {
        let (step, dimension) = (self.scale.mean(1, 1), self.dataset.dimension());
        let (mut centers, mut steps) = (run.centers.clone(), vec![step; dimension]);
        let columns = coarse_columns(sample, step);
        let are_means =
            !run.iterations.is_empty() && self.dataset.transform().distance == Distance::Euclidean;
        if columns.is_empty() || !are_means {
            return Ok((centers, steps));
        }
        #[expect(clippy::cast_possible_truncation, reason = "it is a power of two")]
        let fine = Scale::new(step as f32, self.facts.rows);
        let question = Question::Remainders { scale: self.scale.exponent(), fine: fine.exponent() };
        let remainders = self.cluster.ask(question, &run.centers).await?.counts;
        let clusters = centers.chunks_exact_mut(dimension).zip(remainders.chunks_exact(dimension));
        for ((center, sums), &mass) in clusters.zip(masses).filter(|(_, mass)| **mass > 0) {
            for &at in &columns {
                center[at] += fine.mean(sums[at].cast_signed(), mass) / self.weighting.unit;
            }
        }
        columns.iter().for_each(|&at| steps[at] = fine.mean(1, 1));
        Ok((centers, steps))
    }
}

/// The columns in which rounding to `step` costs most values more than `f32` has.
fn coarse_columns(sample: &Points, step: f64) -> Vec<usize> {
    let mut votes = vec![0_i64; sample.dimension()];
    for row in 0..sample.rows() {
        for (vote, &value) in votes.iter_mut().zip(sample.row(row)).filter(|it| *it.1 != 0.0) {
            *vote += if f64::from(value.abs()) * F32_ROUNDING < step { 1 } else { -1 };
        }
    }
    (0..votes.len()).filter(|&at| votes[at] > 0).collect()
}
