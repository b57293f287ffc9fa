//! The list of the bad records and files that a job has left out, each with its error.
//!
//! The coordinator finds damaged files when it plans the job. Workers leave their entries among the
//! attempts' files, from which the coordinator collects those of the winners when it publishes.

use std::num::NonZero;
use std::{panic, thread};

use mapreduce_core::{AttemptId, Receipt, Stage, TaskId};
use mapreduce_data::storage::{Storage, StorageError};
use mapreduce_data::{Found, InputError, InputOptions, check_input};
use serde::{Deserialize, Serialize};
use stdx::error::describe;

use crate::coordinator::publish;
use crate::error::{Context as _, Error};

/// The list, as JSON Lines.
pub(crate) const FILE: &str = "_kontiki/skipped.jsonl";
/// In a receipt, the position of a record that a program has rejected.
pub(crate) const REJECTED: u64 = u64::MAX;

/// One entry. That of a whole file has neither a line nor a record.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Skipped {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) file: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) line: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) record: Option<String>,
    pub(crate) error: String,
}

/// Removes up to `allowed` damaged files from a job's input, and returns their entries.
pub(crate) fn remove_damaged(
    files: &mut Vec<Found>,
    options: &InputOptions,
    allowed: Option<NonZero<u32>>,
) -> Result<Vec<Skipped>, Error> {
    let Some(allowed) = allowed else { return Ok(Vec::new()) };
    let check = |file: &Found| Some((file.location.clone(), check_input(file, options).err()?));
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let failures: Vec<(String, InputError)> = thread::scope(|scope| {
        let shares = files.chunks(files.len().div_ceil(threads).max(1));
        let checks = shares.map(|it| scope.spawn(|| Vec::from_iter(it.iter().filter_map(check))));
        let checks = Vec::from_iter(checks).into_iter();
        checks
            .flat_map(|it| it.join().unwrap_or_else(|cause| panic::resume_unwind(cause)))
            .collect()
    });
    let mut skipped = Vec::new();
    for (location, error) in failures {
        if !error.is_lasting() {
            return Err(Error::new("cannot use the inputs").because(error));
        }
        if skipped.len() == allowed.get() as usize {
            return Err(Error::new(format!("more than {allowed} bad files; the last one"))
                .because(error)
                .hint("inspect the file, or allow more with --skip-bad-files"));
        }
        files.retain(|file| file.location != location);
        skipped.push(Skipped {
            file: Some(location),
            error: describe(&error),
            ..Skipped::default()
        });
    }
    Ok(skipped)
}

/// Where a worker describes a record on which a task has failed, and which it may skip next time.
pub(crate) fn of_record(job: &str, task: TaskId, position: u64) -> String {
    publish::attempt_path(&format!("{job}-{task}-at{position}.skipped"))
}

/// Where it lists the records that an attempt's program has rejected.
pub(crate) fn of_attempt(job: &str, task: TaskId, attempt: AttemptId) -> String {
    publish::attempt_path(&format!("{job}-{task}-{attempt}.skipped"))
}

/// Stores a worker's entries, unless the job has ended.
pub(crate) fn note(
    storage: &dyn Storage,
    job: &str,
    name: &str,
    entries: &[Skipped],
) -> Result<(), StorageError> {
    if publish::claimant(storage)?.as_deref() != Some(job) {
        return Ok(());
    }
    storage.replace(name, serde_json::json!(entries).to_string().as_bytes())
}

/// Refuses a job whose programs have together rejected more records than it allows.
pub(crate) fn check_count(receipt: &Receipt, allowed: u32) -> Result<(), Error> {
    if receipt.skipped > u64::from(allowed) {
        return Err(Error::new(format!(
            "it has {} bad records, and only {allowed} may be skipped: allow more with \
             --skip-bad-records",
            receipt.skipped
        )));
    }
    Ok(())
}

/// Writes the list of a job that still has its claim, or removes that of an earlier output.
pub(crate) fn write_list(
    storage: &dyn Storage,
    job: &str,
    files: &[Skipped],
    receipt: &Receipt,
) -> Result<(), Error> {
    let mut entries = files.to_vec();
    for (map, index) in receipt.maps.iter().zip(0..) {
        let task = TaskId { stage: Stage::Map, index };
        let mut positions = map.done.skipped.clone();
        positions.dedup();
        for position in positions {
            let name = match position {
                REJECTED => of_attempt(job, task, map.attempt),
                _ => of_record(job, task, position),
            };
            let found: Option<Vec<Skipped>> = publish::read_json(storage, &name)?;
            entries.extend(found.unwrap_or_else(|| {
                let error = format!("the error of a record of {task} could not be stored");
                vec![Skipped { error, ..Skipped::default() }]
            }));
        }
    }
    if entries.is_empty() {
        return Ok(storage.remove(&[FILE])?);
    }
    let mut lines = Vec::new();
    for entry in entries {
        serde_json::to_writer(&mut lines, &entry).context("cannot list the skipped records")?;
        lines.push(b'\n');
    }
    Ok(storage.replace(FILE, &lines)?)
}
