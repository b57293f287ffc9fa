//! Submitting one step: its large side files first, and a note on what becomes of earlier work.

use mapreduce_data::Cancel;
use mapreduce_data::storage::{self, Storage};

use crate::checkpoint::Change;
use crate::cli::job::Step;
use crate::client::Client;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::spec::JobRequest;
use crate::{checkpoint, side_files};

/// Submits `request`, which is the step's own or continues it, and returns the job's ID.
pub(super) async fn submit(
    client: &mut Client,
    request: &JobRequest,
    step: &Step,
) -> Result<String, Error> {
    let id = request.id.clone().expect("every step has an ID");
    // The client of `submit` need not reach the output, and would wait for a store's timeouts.
    let is_noted = id.starts_with(publish::RUN)
        && request.function.setting(checkpoint::PROGRAMS).is_some()
        && request.function.setting(checkpoint::CONTINUES).is_none();
    let mut kept = 0;
    if is_noted {
        // If the output cannot be listed, the coordinator reports that.
        kept = on_output(request, |it| Ok(checkpoint::count(it)?)).await.unwrap_or(0);
    }
    let submitted = async {
        upload(request, &id, step).await?;
        client.submit_with(request, step.files.clone()).await
    };
    let submitted = submitted.await;
    if submitted.is_err() && !step.large.is_empty() {
        let folder = publish::large_files(&id);
        let removed = on_output(request, move |it| Ok(it.remove_folder(&folder)?)).await;
        if let Err(error) = removed {
            tracing::warn!("cannot remove the job's side files: {}", error.line());
        }
    }
    let job = submitted?;
    // A job that has already ended has no plan, and its summary says what it reused.
    if kept > 0
        && let Ok(Some(plan)) = on_output(request, checkpoint::Plan::read).await
    {
        let afresh = "starting afresh, without the tasks of an unfinished job";
        let resuming = format!("resuming an unfinished job; tasks that it kept: {kept}");
        match (plan.token == id, plan.change) {
            (true, _) if request.function.setting(checkpoint::RESUME).is_some() => {
                note!("note: {afresh}: another release has stored them");
            }
            (true, _) => note!("note: {afresh}: resuming was not requested"),
            (false, Some(Change::Options)) => {
                note!("note: {afresh}: its options or its table's columns were different");
            }
            (false, Some(Change::Mapper)) => note!(
                "note: {afresh}: its mapper, or a side file or variable of that, was different. If \
                 its tasks are good, stop this job and pass --trust-tasks (in Python, \
                 resume=\"keep\")"
            ),
            (false, Some(Change::Reducer)) => note!("note: {resuming}; its reducer was different"),
            (false, None) => note!("note: {resuming}"),
        }
    }
    Ok(job)
}

/// Removes the checkpoints that finished steps have kept, unless the user wants them.
pub(super) async fn finish_chain(steps: &[Step]) {
    let has_kept = |step: &&Step| step.request.function.setting(checkpoint::KEEP).is_some();
    for step in steps.iter().filter(has_kept).filter(|step| !step.keeps_tasks) {
        if let Err(error) = on_output(&step.request, |it| Ok(checkpoint::clear(it)?)).await {
            tracing::warn!("cannot remove the checkpoints of a step: {}", error.line());
        }
    }
}

async fn upload(request: &JobRequest, id: &str, step: &Step) -> Result<(), Error> {
    if step.large.is_empty() {
        return Ok(());
    }
    let guard = CancelOnDrop(Cancel::new());
    let (id, large, cancel) = (id.to_owned(), step.large.clone(), guard.0.clone());
    on_output(request, move |storage| side_files::upload(storage, &id, &large, &cancel)).await
}

/// Stops an upload when the command is interrupted.
struct CancelOnDrop(Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Runs a blocking operation on a job's output.
async fn on_output<T: Send + 'static>(
    request: &JobRequest,
    operation: impl FnOnce(&dyn Storage) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let storage = storage::open(&request.output)?;
    let done = tokio::task::spawn_blocking(move || operation(&*storage)).await;
    done.context("cannot use the output")?
}
