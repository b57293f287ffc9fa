//! One attempt on its thread.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use mapreduce_core::{Assignment, Consumed, Digest, Failure, MapDone, ReduceDone, Report, Tally};
use mapreduce_data::storage::{self, StorageError};
use mapreduce_data::{
    Cancel, Durability, FunctionSpec, Job, MapOutput, MapTask, Progress, ReduceOutput, ReduceTask,
    Rejected, SourceError, SpecError, TaskError, UserError, find_record, run_map_of, run_reduce,
    settings,
};
use stdx::error::describe;

use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::skipped::{self, Skipped};
use crate::spec::{Details, MapInput};
use crate::worker::checkpoint as stored;
use crate::worker::fetch::Extents;
use crate::worker::outputs::Output;
use crate::worker::{file_list, result_files};
use crate::{checkpoint, marks, side_files, widening};

/// The inputs of an attempt.
#[derive(Debug)]
pub(crate) struct Work {
    pub(crate) job_id: String,
    pub(crate) job: Arc<dyn Job>,
    pub(crate) side_files: Arc<side_files::Cache>,
    pub(crate) assignment: Assignment,
    pub(crate) details: Details,
    /// It runs a program, which a scheduler may signal together with the worker.
    pub(crate) shares_signals: bool,
    /// For a map.
    pub(crate) reads: Option<MapInput>,
    /// The job's number of maps.
    pub(crate) maps: u32,
    pub(crate) dir: PathBuf,
    pub(crate) progress: Arc<Progress>,
    pub(crate) cancel: Cancel,
    /// For a reduce.
    pub(crate) extents: Option<Extents>,
}

/// How an attempt ended.
#[derive(Debug)]
pub(crate) enum Ended {
    Done(Report, Option<Output>),
    Failed(Failure),
    Cancelled,
}

/// Executes an attempt. Returns even if the job's code fails or panics.
pub(crate) fn execute(mut work: Work) -> Ended {
    let extents = work.extents.take();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        work.side_files.provide(&work.details.function, &work.dir, &work.progress, &work.cancel)?;
        match extents {
            None => map(&work),
            Some(extents) => reduce(&work, extents),
        }
    }));
    if let Err(error) = save_stderr(&work) {
        tracing::warn!("cannot save a program's standard error: {}", error.line());
    }
    match outcome {
        Ok(Ok((report, output))) => Ended::Done(report, output),
        Ok(Err(TaskError::Cancelled)) => Ended::Cancelled,
        Ok(Err(error)) => Ended::Failed(failure(&error, &work)),
        Err(panic) => Ended::Failed(Failure::User {
            record: None,
            message: panic_text(panic.as_ref()),
            certain: false,
        }),
    }
}

/// Copies the standard error of the attempt's programs to the job's logs.
fn save_stderr(work: &Work) -> Result<(), Error> {
    let text = match std::fs::read(work.dir.join(settings::STDERR_FILE)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        other => other.context("cannot read it")?,
    };
    let storage = storage::open(&work.details.output)?;
    // Without the claim the job has ended, or this worker cannot reach the output.
    if publish::claimant(&*storage)?.as_ref() == Some(&work.job_id) {
        let Assignment { task, attempt, .. } = &work.assignment;
        let logs = publish::logs(&work.job_id);
        storage.replace(&format!("{logs}/{task}-{attempt}.stderr"), &text)?;
    }
    Ok(())
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned());
    format!("panicked: {}", text.unwrap_or_default())
}

fn failure(error: &TaskError, work: &Work) -> Failure {
    let certain = |message| Failure::User { record: None, message, certain: true };
    match error {
        TaskError::User { record, source } => user_failure(*record, source, work),
        TaskError::Input(input) if input.is_lasting() => certain(describe(error)),
        TaskError::Source {
            map_task,
            source: SourceError::Corrupt(_) | SourceError::Differs { .. },
        } => Failure::Conservation { map: *map_task },
        TaskError::Limit { .. } | TaskError::Spec(_) => {
            Failure::User { record: None, message: describe(error), certain: is_builtin(work) }
        }
        _ => Failure::Worker { message: describe(error) },
    }
}

/// Whether the job is built in, and so treats a record alike on every machine. User code may not.
const fn is_builtin(work: &Work) -> bool {
    matches!(work.details.function, FunctionSpec::Builtin { .. })
}

/// Describes a failure of user code, with the file and line of its record if they are known.
fn user_failure(record: Option<u64>, source: &UserError, work: &Work) -> Failure {
    let splits = work.reads.as_ref().map_or(&[][..], MapInput::splits);
    // A streaming program has read ahead by the time it exits, so the failing record is unknown.
    let record =
        record.filter(|_| !matches!(source, UserError::Exit { .. } | UserError::Start { .. }));
    let place = match record {
        // The record was just read. If rereading it fails, the error still names its file.
        Some(record) => find_record(splits, record).ok().flatten(),
        None => None,
    };
    let file = splits.get(work.progress.split()).map(|split| split.location.clone());
    let said = describe(source);
    if let Some(position) = record {
        let entry = Skipped {
            file: place.as_ref().map(|place| place.location.clone()).or_else(|| file.clone()),
            line: place.as_ref().map(|place| place.line),
            record: None,
            error: said.clone(),
        };
        let name = skipped::of_record(&work.job_id, work.assignment.task, position);
        if let Err(error) = note_skipped(work, &name, &[entry]) {
            tracing::warn!(%error, "cannot store the error of a record");
        }
    }
    let place = place.map(|place| place.to_string()).or(file);
    let is_input = matches!(source, UserError::Input(_));
    let message = match (place, is_builtin(work) && !is_input) {
        (Some(place), false) => format!("{place}: {said}"),
        (Some(place), true) => {
            format!("{} failed at {place}: {said}", work.details.function.label())
        }
        (None, false) => said,
        (None, true) => format!("{} failed: {said}", work.details.function.label()),
    };
    Failure::User { record, message, certain: is_input || is_builtin(work) }
}

fn note_skipped(work: &Work, name: &str, entries: &[Skipped]) -> Result<(), StorageError> {
    skipped::note(&*storage::open(&work.details.output)?, &work.job_id, name, entries)
}

fn map(work: &Work) -> Result<(Report, Option<Output>), TaskError> {
    let splits = work.reads.as_ref().map_or(&[][..], MapInput::splits);
    let Some((split, more)) = splits.split_first() else {
        unreachable!("the session refuses a map without a split");
    };
    let (position, labels) =
        (work.assignment.task.index, work.details.function.setting(checkpoint::LABELS));
    let labels: Vec<u32> = serde_json::from_str(labels.unwrap_or("[]"))
        .map_err(|error| SpecError::Task(format!("{}: {error}", checkpoint::LABELS)))?;
    let task = MapTask {
        task: labels.get(position as usize).copied().unwrap_or(position),
        split: split.clone(),
        job: Arc::clone(&work.job),
        partitions: work.details.reduces,
        memory_bytes: work.details.options.memory_bytes,
        dir: work.dir.clone(),
        skip: work.assignment.skip.iter().copied().collect::<BTreeSet<_>>(),
        compression: work.details.options.compression,
    };
    let output = stored::map(work, &task, splits, || {
        let output = run_map_of(&task, more, &work.progress, &work.cancel);
        // A changed input also explains a failure.
        work.reads.iter().try_for_each(marks::check)?;
        output
    })?;
    let mut done = map_done(&output);
    if !output.rejected.is_empty() {
        let entry = |Rejected { record, error }| Skipped {
            file: more.is_empty().then(|| split.location.clone()),
            line: None,
            record: Some(record),
            error,
        };
        let entries: Vec<Skipped> = output.rejected.into_iter().map(entry).collect();
        let name = skipped::of_attempt(&work.job_id, work.assignment.task, work.assignment.attempt);
        note_skipped(work, &name, &entries)?;
        done.skipped.extend(entries.iter().map(|_| skipped::REJECTED));
    }
    let ranges = work.details.function.setting(settings::ROW_RANGES);
    if let Some((index, count)) = settings::row_range(ranges, task.task) {
        // The digest covers the whole split, and the counts only this task's part of it.
        let share = |all: u64| {
            let upto = |index: u32| all.saturating_mul(index.into()) / u64::from(count);
            upto(index + 1) - upto(index)
        };
        (done.input.records, done.input.bytes) =
            (share(done.input.records), share(done.input.bytes));
    }
    let report = Report::Map(done);
    Ok((report, Some(Output { file: output.file, extents: output.extents })))
}

fn map_done(output: &MapOutput) -> MapDone {
    let extents = output.extents.iter().map(|extent| Tally {
        records: extent.records,
        bytes: extent.bytes,
        digest: Digest(extent.digest.to_u128()),
    });
    let mut counters: std::collections::BTreeMap<String, i64> =
        output.counters.iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let emitted = i64::try_from(output.emitted_records).unwrap_or(i64::MAX);
    counters.insert("engine:map records emitted".to_owned(), emitted);
    let spills = i64::try_from(output.spills).unwrap_or(i64::MAX);
    counters.insert("engine:map spills".to_owned(), spills);
    MapDone {
        input: Tally {
            records: output.input_records,
            bytes: output.input_bytes,
            digest: Digest(output.input_digest.to_u128()),
        },
        marks: output.input_marks.clone(),
        extents: extents.collect(),
        skipped: output.skipped.clone(),
        counters,
    }
}

fn reduce(work: &Work, mut extents: Extents) -> Result<(Report, Option<Output>), TaskError> {
    let storage = storage::open(&work.details.output)?;
    if let Some(earlier) = work.details.function.setting(checkpoint::CONTINUES) {
        widening::fetch(&*storage, earlier, work.assignment.task.index, &work.dir)?;
    }
    let file = publish::attempt_file(
        &work.job_id,
        &work.details.function,
        work.assignment.task,
        work.assignment.attempt,
    );
    let name = publish::attempt_path(&file);
    let draft = storage.draft(&name, &work.dir);
    let mut options = work.details.options.output;
    if draft.starts_with(&work.dir) {
        // The draft is lost if this machine crashes, whether or not it was synced.
        options.durability = Durability::Cached;
    }
    let task = ReduceTask {
        partition: work.assignment.task.index,
        job: Arc::clone(&work.job),
        partitions: work.details.reduces,
        memory_bytes: work.details.options.memory_bytes,
        dir: work.dir.clone(),
        output: draft,
        options,
    };
    let Work { progress, cancel, .. } = work;
    let mut output =
        stored::reduce(work, &task, || run_reduce(&task, &mut extents, progress, cancel))?;
    let (file, delivered) = if let Some(listed) = file_list::listed(work)? {
        let delivery = file_list::Delivery { storage: &*storage, work, task: &task, file: &file };
        (delivery.list(), delivery.deliver(listed, &mut output)?)
    } else {
        storage.deliver(&name, &output.file, progress, cancel)?;
        (file, vec![name])
    };
    // If the job ended before this file existed, no other process will remove it. The file is also
    // unknown to them until it is reported.
    if let Err(error) = result_files::check_claim(&*storage, work) {
        storage.remove(&delivered.iter().map(String::as_str).collect::<Vec<_>>())?;
        return Err(error.into());
    }
    Ok((Report::Reduce(reduce_done(&output, file, work.maps)), None))
}

fn reduce_done(output: &ReduceOutput, file: String, maps: u32) -> ReduceDone {
    // Maps with no output for this reduce were not fetched, and are not listed.
    let mut consumed: Vec<Consumed> =
        (0..maps).map(|map| Consumed { map, records: 0, digest: Digest(0) }).collect();
    for one in &output.consumed {
        if let Some(place) = consumed.get_mut(one.map_task as usize) {
            place.records = one.records;
            place.digest = Digest(one.digest.to_u128());
        }
    }
    let mut counters: std::collections::BTreeMap<String, i64> =
        output.counters.iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let keys = i64::try_from(output.keys).unwrap_or(i64::MAX);
    counters.insert("engine:reduce keys".to_owned(), keys);
    let spills = i64::try_from(output.spills).unwrap_or(i64::MAX);
    counters.insert("engine:reduce spills".to_owned(), spills);
    ReduceDone {
        output: Tally {
            records: output.records,
            bytes: output.bytes,
            digest: Digest(output.digest.to_u128()),
        },
        file,
        consumed,
        counters,
    }
}
