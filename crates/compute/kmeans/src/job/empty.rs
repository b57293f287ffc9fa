//! Reseeds empty clusters with the points farthest from their centroids.

use super::{Cluster, Iteration, Job};
use crate::job::JobError;
use crate::part::{Question, Sums};

impl<C: Cluster> Job<'_, C> {
    /// Gives each empty cluster the farthest remaining point, as scikit-learn does, and subtracts
    /// it from its own cluster's sums.
    ///
    /// Ties go to the lower row. A cluster's last point is never taken, nor one that lies on its
    /// centroid.
    pub(super) async fn fill_empty(
        &mut self,
        centers: &[f64],
        sums: &mut Sums,
        report: &mut Iteration,
    ) -> Result<(), JobError> {
        let dimension = self.dataset.dimension();
        let empty: Vec<usize> = (0..sums.counts.len()).filter(|&at| sums.counts[at] == 0).collect();
        // Request spares: some of the farthest rows may be the last of their cluster.
        let count = 2 * sums.counts.len();
        let answer = self.cluster.ask(Question::Farthest { count }, centers).await?;
        let mut rows = answer.rows.into_iter();
        for target in empty {
            let taken =
                rows.find(|row| row.key > 0.0 && sums.counts[row.center as usize] > row.mass);
            let Some(row) = taken else {
                report.empty.push(u32::try_from(target).expect("centroids are bounded"));
                continue;
            };
            let source = row.center as usize;
            let share = row.mass as f64 * self.weighting.unit;
            for (j, &value) in row.values.iter().enumerate() {
                let fixed = self.scale.weighted(value, share);
                sums.sums[source * dimension + j] -= fixed;
                sums.sums[target * dimension + j] = fixed;
            }
            sums.counts[source] -= row.mass;
            sums.counts[target] = row.mass;
            report.reseeded.push(u32::try_from(target).expect("centroids are bounded"));
        }
        Ok(())
    }
}
