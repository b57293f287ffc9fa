//! A running job, and the actions of its state machine that concern no other job.

use std::collections::BTreeMap;
use std::sync::Arc;

use mapreduce_core::{AttemptId, Batch, Job, Receipt, Stage, TaskId, ToWorker, WorkerId};
use mapreduce_data::storage::Storage;
use mapreduce_data::{Digest, input_digest};
use stdx::Instant;
use tokio::sync::mpsc;

use crate::coordinator::driver::Input;
use crate::coordinator::history::{EntryContent, History};
use crate::coordinator::peer::Peer;
use crate::coordinator::{publish, state};
use crate::spec::{Details, JobSpec, State, Status};
use crate::wire::encode;
use crate::wire::v1::{Envelope, coordinator_message};
use crate::{checkpoint, widening};

#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) spec: JobSpec,
    pub(crate) job: Job,
    pub(crate) history: History,
    pub(crate) since: tokio::time::Instant,
    pub(crate) storage: Arc<dyn Storage>,
}

impl Running {
    /// Adds a worker that is shared by this many running jobs.
    pub(crate) fn register(&mut self, peer: &Peer, now: Instant, jobs: usize) {
        let id = WorkerId(peer.hello.worker).to_string();
        self.history.add(EntryContent::Named(id, peer.hello.name.clone()));
        peer.register(&mut self.job, now, &self.spec.id, jobs);
    }

    pub(crate) fn status(&self) -> Status {
        Status {
            summary: self.spec.summary(State::Running),
            view: Some(self.job.view()),
            elapsed: self.since.elapsed(),
            input_bytes: self.spec.input_bytes(),
        }
    }

    pub(crate) fn send(
        &self,
        peer: &Peer,
        message: &ToWorker,
        addresses: &BTreeMap<WorkerId, String>,
    ) {
        let details = match message {
            ToWorker::Assign(assignment) => {
                let sources = assignment.sources.iter().map(|source| source.worker);
                let details = self.details(Some(assignment.task), sources, addresses);
                encode(&Details { is_audit: self.job.is_audit(assignment.attempt), ..details })
            }
            ToWorker::Moved { source, .. } => {
                encode(&self.details(None, [source.worker].into_iter(), addresses))
            }
            _ => Ok(bytes::Bytes::new()),
        };
        let (Ok(body), Ok(details)) = (encode(message), details) else {
            tracing::error!(?message, "cannot encode a message as JSON");
            return;
        };
        peer.send(coordinator_message::Kind::Envelope(Envelope {
            job: self.spec.id.clone(),
            epoch: self.job.epoch().0,
            body,
            details,
        }));
    }

    fn details(
        &self,
        task: Option<TaskId>,
        sources: impl Iterator<Item = WorkerId>,
        addresses: &BTreeMap<WorkerId, String>,
    ) -> Details {
        let spec = &self.spec;
        let reads = task
            .filter(|task| task.stage == Stage::Map)
            .and_then(|task| spec.splits.get(task.index as usize));
        let split = reads.and_then(|reads| reads.single().cloned());
        let together = reads.filter(|_| split.is_none()).cloned();
        let marks = reads.filter(|_| split.is_some()).map(|reads| reads.marks().to_vec());
        let is_stored = task.is_some_and(|task| task.stage == Stage::Reduce)
            && spec.request.function.setting(checkpoint::TOKEN).is_some();
        let map_inputs = is_stored.then(|| {
            let digests = self.job.map_inputs().map(|digest| Digest::from_u128(digest.0));
            input_digest(&digests.collect::<Vec<_>>())
        });
        let addresses = sources.filter_map(|worker| {
            let address = addresses.get(&worker)?.clone();
            Some((format!("{:x}", worker.0), address))
        });
        Details {
            function: spec.request.function.clone(),
            maps: spec.plan.maps,
            reduces: spec.plan.reduces,
            options: spec.request.options,
            output: spec.request.output.clone(),
            split,
            together,
            marks: marks.unwrap_or_default(),
            map_inputs,
            is_audit: false,
            addresses: addresses.collect(),
        }
    }

    pub(crate) fn journal(
        &self,
        state: state::State,
        inputs: mpsc::Sender<Input>,
        seq: u64,
        batch: Batch,
    ) {
        let job = self.spec.id.clone();
        tokio::spawn(async move {
            let result = state.append(&job, seq, &batch).await;
            let _gone = inputs.send(Input::Journaled { job, seq, result }).await;
        });
    }

    pub(crate) fn publish(&self, inputs: mpsc::Sender<Input>, receipt: Receipt) {
        let job = self.spec.id.clone();
        let JobSpec { request, splits, inputs_changed, skipped_files, concatenates, .. } =
            &self.spec;
        // Only built-in jobs read by column, so a native job need not be resolved.
        let functions = self.spec.request.function.resolve(&mapreduce_data::Registry::new());
        let functions = functions.ok();
        let columns = functions.as_ref().and_then(|job| job.columns_read());
        let table = functions
            .and_then(|job| Some((job.output_layout()?, job.output_fields().unwrap_or_default())));
        let planned = publish::Planned {
            sources: request.inputs.clone(),
            splits: splits.clone(),
            inputs_changed: *inputs_changed,
            columns,
            table,
            skipped_files: skipped_files.clone(),
            concatenated: concatenates.then_some(request.options.output.durability),
        };
        let storage = Arc::clone(&self.storage);
        let (function, skip_max) = (request.function.clone(), request.config.skip_max);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = mapreduce_core::check_receipt(&receipt) {
                tracing::error!(error, "the receipt is inconsistent");
            }
            let result = crate::skipped::check_count(&receipt, skip_max)
                .and_then(|()| widening::check(&*storage, &job, &function, &receipt))
                .and_then(|()| publish::publish(&*storage, &job, &planned, receipt));
            let _gone = inputs.blocking_send(Input::Published { job, result });
        });
    }

    /// Removes the file of an attempt that will never be a result.
    pub(crate) fn remove(&self, attempt: AttemptId, task: TaskId) {
        let file = publish::attempt_file(&self.spec.id, &self.spec.request.function, task, attempt);
        let storage = Arc::clone(&self.storage);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = storage.remove(&[&publish::attempt_path(&file)]) {
                tracing::warn!(%error, "cannot remove an attempt file");
            }
        });
    }
}
