//! Finalization and cleanup in a job's output store when the job ends. It runs outside the event
//! loop, because that store may be unresponsive.

use std::time::Duration;

use mapreduce_core::Outcome;
use mapreduce_data::storage;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::coordinator::driver::Input;
use crate::coordinator::history::History;
use crate::coordinator::publish;
use crate::coordinator::rerun::Rerun;
use crate::error::Error;
use crate::spec::{JobRequest, JobSpec};
use crate::wire::v1::SideFile;
use crate::{checkpoint, limits};

/// The event loop waits this long to learn whether a job that was just planned holds its claim.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Submission = (JobRequest, Vec<SideFile>, oneshot::Sender<Result<String, Error>>);

/// Stores the history of a job that has run, cleans up after a failure, plans its rerun, and
/// reports [`Input::Closed`].
pub(super) fn close(
    spec: JobSpec,
    history: Option<History>,
    outcome: Outcome,
    rerun: Option<Rerun>,
    inputs: mpsc::Sender<Input>,
) {
    let words = match &outcome {
        Outcome::Succeeded => "succeeded".to_owned(),
        Outcome::Failed(error) => format!("failed: {error}"),
    };
    let is_failed = matches!(outcome, Outcome::Failed(_));
    tokio::spawn(async move {
        // A rerun must not take the output back from a later job.
        let may_rerun = rerun.is_some() && has_claim(&spec).await;
        let last_words = async {
            if let Some(history) = history {
                history.close(words, !is_failed).await;
            }
            if is_failed {
                give_back(&spec).await;
            }
        };
        // An unavailable object store must not keep the job from finishing.
        if timeout(limits::LAST_WORDS, last_words).await.is_err() {
            tracing::warn!("the output store timed out; temporary files may remain");
        }
        let rerun = match rerun {
            Some(rerun) if may_rerun => rerun.plan().await,
            _ => None,
        };
        let job = spec.id;
        let _gone = inputs.send(Input::Closed { job, outcome, rerun }).await;
    });
}

/// Whether a job is known to hold the claim on its output.
pub(super) async fn has_claim(spec: &JobSpec) -> bool {
    let output = spec.request.output.clone();
    let read = move || publish::claimant(&*storage::open(&output)?);
    let read = timeout(CLAIM_TIMEOUT, tokio::task::spawn_blocking(read)).await;
    let Ok(Ok(Ok(claimant))) = read else {
        tracing::warn!(
            "cannot read the claim on {}: its earlier job keeps running",
            spec.request.output
        );
        return false;
    };
    claimant.is_some_and(|it| it == spec.id)
}

/// Releases a job's claim on an output that it will not publish.
pub(super) async fn give_back(spec: &JobSpec) {
    let (job, output) = (spec.id.clone(), spec.request.output.clone());
    let released = tokio::task::spawn_blocking(move || {
        let storage = storage::open(&output)?;
        storage.remove_folder(&publish::large_files(&job))?;
        // Another job may have claimed the output, and then owns the attempt files.
        if publish::claimant(&*storage)?.is_some_and(|claimant| claimant != job) {
            return Ok(());
        }
        publish::release(&*storage)?;
        checkpoint::prune(&*storage, &job)
    });
    match released.await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "cannot remove attempt files"),
        Err(error) => tracing::warn!(%error, "cannot remove attempt files"),
    }
}
