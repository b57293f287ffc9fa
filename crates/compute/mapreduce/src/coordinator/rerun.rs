//! Running a table job again after a key that began with numbers turned out to hold codes.
//!
//! The rerun is a job of its own. It is stored before the first job's failure is, so no client sees
//! that failure without it. Each rerun declares one more key as text, which bounds their number.

use std::collections::BTreeMap;
use std::sync::Arc;

use mapreduce_core::Outcome;
use mapreduce_data::Registry;
use tokio::sync::watch;

use crate::coordinator::plan;
use crate::spec::{JobRequest, JobSpec, Status, rerun_id};

type Jobs = BTreeMap<String, watch::Sender<Status>>;

/// A rerun that is not planned yet.
pub(super) struct Rerun {
    request: JobRequest,
    registry: Arc<Registry>,
}

impl Rerun {
    /// The rerun that a job's outcome calls for, unless an earlier leader has stored it.
    pub(super) fn of(
        spec: &JobSpec,
        outcome: &Outcome,
        jobs: &Jobs,
        registry: &Arc<Registry>,
    ) -> Option<Self> {
        let Outcome::Failed(error) = outcome else { return None };
        let function = spec.request.function.with_text_key(&error.to_string())?.1;
        let id = Some(rerun_id(&spec.id)).filter(|id| !jobs.contains_key(id))?;
        let request = JobRequest { id: Some(id), function, ..spec.request.clone() };
        Some(Self { request, registry: Arc::clone(registry) })
    }

    /// Plans the job and claims its output. If that fails, the first job's error names the remedy.
    pub(super) async fn plan(self) -> Option<Box<JobSpec>> {
        let Self { request, registry } = self;
        match tokio::task::spawn_blocking(move || plan::plan(request, &[], &registry)).await {
            Ok(Ok(spec)) => return Some(Box::new(spec)),
            Ok(Err(error)) => tracing::warn!("cannot run a job again: {}", error.line()),
            Err(error) => tracing::warn!(%error, "cannot run a job again"),
        }
        None
    }
}

/// The ID of a job's last rerun, or its own.
pub(super) fn latest(jobs: &Jobs, mut id: String) -> String {
    while let (Some(job), Some(next)) = (jobs.get(&id), jobs.get(&rerun_id(&id)))
        && job.borrow().summary.error.is_some()
        && job.borrow().summary.output == next.borrow().summary.output
    {
        id = rerun_id(&id);
    }
    id
}
