//! Publishing a job's output: one protocol for directories and object stores.
//!
//! A job claims its output before it starts. Attempts write their own files into
//! `_kontiki/attempts`. Writing the manifest, which names the winning files, is the commit point.
//! The steps after it (renaming the files, the receipt, the list of inputs, `_SUCCESS`) are
//! idempotent, so any coordinator can finish them. With `--overwrite`, the earlier output is not
//! touched before the commit point.
//!
//! To replace an earlier output, a coordinator:
//!
//! 1. conditionally creates the new manifest in `_kontiki/attempts`, so that all coordinators of
//!    the job agree on one;
//! 2. checks its claim again, removes `_SUCCESS` and replaces the manifest;
//! 3. removes output files that the manifest does not name, and renames the new files over the
//!    rest;
//! 4. writes the receipt and `_SUCCESS`.
//!
//! Files with the new job's names are replaced but never removed, so a deposed coordinator cannot
//! delete its successor's output.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::thread::sleep;
use std::time::Instant;

use mapreduce_core::{AttemptId, MapDone, Receipt, ReduceDone, Tally, TaskId, TaskReceipt};
use mapreduce_data::storage::{Created, Move, Storage, StorageError};
use mapreduce_data::table::{Field, Layout};
use mapreduce_data::{Durability, Format, FunctionSpec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error};
use crate::skipped::{self, Skipped};
use crate::spec::MapInput;
use crate::{checkpoint, concatenation, file_lists, formats, limits, marks};

/// The folder for everything that isn't output.
pub(crate) const META: &str = "_kontiki";
pub(crate) const HISTORY: &str = "_kontiki/history.jsonl";
pub(crate) const TIMELINE: &str = "_kontiki/timeline.svg";
pub(crate) const RECEIPT: &str = "_kontiki/receipt.json";
pub(crate) const INPUTS: &str = "_kontiki/inputs.json";
pub(crate) const MANIFEST: &str = "_kontiki/manifest.json";
pub(crate) const SUCCESS: &str = "_SUCCESS";
/// Holds the history and timeline of a job that has not yet replaced the earlier output.
const PENDING: &str = "_kontiki/pending";
pub(crate) const PENDING_HISTORY: &str = "_kontiki/pending/history.jsonl";
pub(crate) const PENDING_TIMELINE: &str = "_kontiki/pending/timeline.svg";
/// Holds a folder for each job, with the standard error of its programs.
const LOGS: &str = "_kontiki/logs";
/// Holds a folder for each job, with its large side files.
const LARGE_FILES: &str = "_kontiki/files";
const ATTEMPTS: &str = "_kontiki/attempts";
/// Holds the name of the job that has claimed this output, until it is released.
const CLAIM: &str = "_kontiki/attempts/job";
pub(crate) const OUTPUT_PREFIX: &str = "mr-out-";
/// The extension of Parquet output files. Their digest is that of their bytes, not of lines.
pub(crate) const PARQUET: &str = ".parquet";
/// The id prefix of jobs that end with the command that started them.
pub(crate) const RUN: &str = "run";

/// The authoritative list of output files.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) format: u32,
    pub(crate) job: String,
    /// Set by table jobs. [`mapreduce_data::table::Scan`] reads it, `columns` and `files`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) table: Option<Layout>,
    /// The table's columns and their types.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) columns: Vec<Field>,
    pub(crate) files: Vec<OutputFile>,
}

/// One file of the output.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct OutputFile {
    pub(crate) name: String,
    /// The attempt's name for the file.
    pub(crate) attempt_file: String,
    /// The path from which it is published, if that is not the attempt's file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stored: Option<String>,
    pub(crate) bytes: u64,
    pub(crate) records: u64,
    pub(crate) digest: String,
}

/// The job's inputs, whose names the receipt lacks.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Inputs {
    pub(crate) format: u32,
    pub(crate) job: String,
    /// The columns that the digests of Parquet files cover, unless they cover all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) columns: Option<Vec<String>>,
    /// The job's `--input` arguments; empty if it did not record them.
    #[serde(default)]
    pub(crate) sources: Vec<String>,
    /// The damaged files that it has left out.
    #[serde(default)]
    pub(crate) skipped: Vec<String>,
    /// The input of each map, in order.
    pub(crate) maps: Vec<Input>,
}

/// What is published besides a job's receipt.
#[derive(Debug, Default)]
pub(crate) struct Planned {
    /// See [`Inputs`].
    pub(crate) sources: Vec<String>,
    pub(crate) splits: Vec<MapInput>,
    pub(crate) inputs_changed: Option<marks::ChangeTime>,
    pub(crate) columns: Option<Vec<String>>,
    pub(crate) table: Option<(Layout, Vec<Field>)>,
    pub(crate) skipped_files: Vec<Skipped>,
    /// Set if the output is the [`concatenation`] of the reduce tasks' files.
    pub(crate) concatenated: Option<Durability>,
}

/// What one map read.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Input {
    pub(crate) split: MapInput,
    /// As in the receipt.
    pub(crate) read: Tally,
    /// For several files: a checksum of each file's records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) marks: Vec<u32>,
}

/// The unique name of an attempt's file.
pub(crate) fn attempt_file(
    job: &str,
    function: &FunctionSpec,
    task: TaskId,
    attempt: AttemptId,
) -> String {
    let extension = if function.writes_parquet() { PARQUET } else { "" };
    format!("{job}-{task}-{attempt}{extension}")
}

/// The path of that file.
pub(crate) fn attempt_path(file: &str) -> String {
    format!("{ATTEMPTS}/{file}")
}

/// The folder with the standard error of a job's attempts.
pub(crate) fn logs(job: &str) -> String {
    format!("{LOGS}/{job}")
}

/// The folder with a job's large side files.
pub(crate) fn large_files(job: &str) -> String {
    format!("{LARGE_FILES}/{job}")
}

/// The names of the latest job's history and timeline.
pub(crate) fn diagnostics(storage: &dyn Storage) -> Result<[&'static str; 2], StorageError> {
    Ok(match storage.open(PENDING_HISTORY)? {
        Some(_) => [PENDING_HISTORY, PENDING_TIMELINE],
        None => [HISTORY, TIMELINE],
    })
}

/// Replaces the earlier job's history and timeline with the pending ones.
pub(crate) fn promote_diagnostics(storage: &dyn Storage) -> Result<(), StorageError> {
    for (pending, name) in [(PENDING_HISTORY, HISTORY), (PENDING_TIMELINE, TIMELINE)] {
        match read(storage, pending)? {
            Some(content) => storage.replace(name, &content)?,
            None => storage.remove(&[name])?,
        }
    }
    storage.remove_folder(PENDING)
}

/// Removes the subfolders of all jobs but one.
fn keep_only(storage: &dyn Storage, folder: &str, job: Option<&str>) -> Result<(), StorageError> {
    let others = storage.entries(folder, |_| false)?.into_iter();
    let mut others = others.filter(|other| Some(other.as_str()) != job);
    others.try_for_each(|other| storage.remove_folder(&format!("{folder}/{other}")))
}

/// Whether a name beside `_kontiki` belongs to a job's output.
pub(crate) fn is_output(name: &str) -> bool {
    name.starts_with(OUTPUT_PREFIX)
}

/// Whether there is anything but the files of a running job and the history of a failed one.
pub(crate) fn has_output(storage: &dyn Storage) -> Result<bool, StorageError> {
    let entries = storage.entries("", |name| name != META)?;
    Ok(entries.iter().any(|name| name != META) || has_manifest(storage)?)
}

/// The error for an output that is not empty.
pub(crate) fn not_empty(location: &str) -> Error {
    Error::new(format!("the output {location} is not empty"))
        .hint("choose another --output, or add --overwrite to replace what is there")
}

/// The error for an output that another job has claimed.
pub(crate) fn claimed(location: &str, job: &str) -> Error {
    Error::new(format!("job {job} is writing to {location}, or was interrupted")).hint(
        "choose another --output; if that job is no longer running, add --overwrite to replace it",
    )
}

/// The error for a job that has lost its output.
pub(crate) fn taken(location: &str) -> Error {
    Error::new(format!("{location} was emptied, or taken by another job"))
        .hint("give every job an --output of its own")
}

/// Prepares and claims a job's output location.
pub(crate) fn prepare(storage: &dyn Storage, job: &str, overwrite: bool) -> Result<(), Error> {
    let location = storage.location();
    let has_output = has_output(storage)?;
    // A claim by this job comes from an earlier attempt of the same request.
    let claimant = claimant(storage)?.filter(|other| other != job);
    if !overwrite {
        if has_output {
            return Err(not_empty(location));
        }
        if let Some(other) = &claimant {
            return Err(claimed(location, other));
        }
    }
    if has_output || claimant.is_some() {
        output_files(storage)?;
    }
    let earlier = publisher(storage)?;
    if earlier.as_deref() == Some(job) {
        return Err(Error::new(format!("{location} holds the output of an earlier job {job}"))
            .hint("give the new job another ID"));
    }
    if claimant.is_some() {
        release(storage)?;
    }
    // Remove what failed jobs left for diagnosis.
    keep_only(storage, LOGS, earlier.as_deref())?;
    keep_only(storage, LARGE_FILES, Some(job))?;
    storage.remove(&[PENDING_HISTORY, PENDING_TIMELINE])?;
    if has_output {
        storage.replace(PENDING_HISTORY, b"")?;
    } else {
        storage.remove(&[HISTORY, TIMELINE])?;
    }
    claim(storage, job)
}

/// Whether this is a valid job id. Ids appear in file names and store keys.
pub(crate) fn is_id(id: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    (1..=32).contains(&id.len()) && id.bytes().all(is_plain)
}

/// Clears a directory that a `run` left unfinished, and returns whether it did. The caller must
/// hold the directory's lock: every `run` holds it while it lives, and its job ends with it.
pub(crate) fn take_over(storage: &dyn Storage) -> Result<bool, Error> {
    let Some(job) = claimant(storage)?.filter(|job| job.starts_with(RUN)) else {
        return Ok(false);
    };
    if publisher(storage)? != Some(job) {
        // Any output here is an earlier job's.
        release(storage)?;
        return Ok(true);
    }
    // It may have been killed just before releasing its claim.
    if storage.open(SUCCESS)?.is_some() {
        return Ok(false);
    }
    clear(storage)?;
    Ok(true)
}

/// Releases the claim of a `run` whose work the next job resumes. An object store has no lock to
/// show that it is dead. If it is alive, it fails, and the next job finishes the same work.
pub(crate) fn succeed_run(storage: &dyn Storage) -> Result<(), StorageError> {
    if storage.directory().is_none()
        && let Some(job) = claimant(storage)?.filter(|job| job.starts_with(RUN))
        && publisher(storage)? != Some(job)
    {
        release(storage)?;
    }
    Ok(())
}

/// Removes the traces of a job that will not be resumed, unless it has reached its commit point.
pub(crate) fn abandon(storage: &dyn Storage, job: &str) -> Result<(), Error> {
    // The client uploads these before the job has a claim.
    storage.remove_folder(&large_files(job))?;
    if claimant(storage)?.as_deref() != Some(job) || publisher(storage)?.as_deref() == Some(job) {
        return Ok(());
    }
    storage.remove(&diagnostics(storage)?)?;
    storage.remove_folder(PENDING)?;
    storage.remove_folder(&logs(job))?;
    checkpoint::prune(storage, job)?;
    Ok(release(storage)?)
}

/// Whether a job has passed its commit point, but has not finished publishing.
pub(crate) fn is_unfinished(storage: &dyn Storage, job: &str) -> Result<bool, Error> {
    Ok(publisher(storage)?.as_deref() == Some(job) && storage.open(SUCCESS)?.is_none())
}

/// Claims an output for a job, exclusively.
fn claim(storage: &dyn Storage, job: &str) -> Result<(), Error> {
    let location = storage.location();
    // An earlier attempt of the same request may have created the claim.
    if storage.create(CLAIM, job.as_bytes())? == Created::Existed
        && claimant(storage)?.as_deref() != Some(job)
    {
        return Err(Error::new(format!("another job has started writing to {location}"))
            .hint("choose another --output"));
    }
    if storage.create(CLAIM, job.as_bytes())? == Created::New {
        storage.remove(&[CLAIM])?;
        return Err(Error::new(format!(
            "the store of {location} overwrites existing objects on create-only writes"
        ))
        .hint(
            "without conditional writes (If-None-Match) two jobs could publish at once: use a \
             store that has them, or write to a directory and copy it",
        ));
    }
    Ok(())
}

/// The job that has claimed this output.
pub(crate) fn claimant(storage: &dyn Storage) -> Result<Option<String>, StorageError> {
    let found = read(storage, CLAIM)?;
    Ok(found.map(|job| String::from_utf8_lossy(&job).into_owned()))
}

/// Releases a job's claim, and removes the attempts' files. A late attempt finds no claim, and
/// removes its own file.
pub(crate) fn release(storage: &dyn Storage) -> Result<(), StorageError> {
    storage.remove(&[CLAIM])?;
    storage.remove_folder(ATTEMPTS)
}

fn has_manifest(storage: &dyn Storage) -> Result<bool, StorageError> {
    Ok(storage.open(MANIFEST)?.is_some())
}

/// The job whose manifest is here. A damaged manifest has none, and can be overwritten.
pub(crate) fn publisher(storage: &dyn Storage) -> Result<Option<String>, StorageError> {
    let found = read(storage, MANIFEST)?;
    let manifest = found.and_then(|json| serde_json::from_slice::<Manifest>(&json).ok());
    Ok(manifest.map(|manifest| manifest.job))
}

/// The output files that are here. Fails if there is anything that no job wrote.
fn output_files(storage: &dyn Storage) -> Result<Vec<String>, Error> {
    let is_foreign = |name: &str| ![META, SUCCESS].contains(&name) && !is_output(name);
    let mut entries = storage.entries("", is_foreign)?;
    if let Some(foreign) = entries.iter().find(|name| is_foreign(name)) {
        let location = storage.location();
        return Err(Error::new(format!("{location}/{foreign} was not written by a job"))
            .hint("--overwrite replaces the output of a job only: choose another --output"));
    }
    entries.retain(|name| is_output(name));
    Ok(entries)
}

/// Removes a partly published output, and nothing else.
fn clear(storage: &dyn Storage) -> Result<(), Error> {
    let files = output_files(storage)?;
    // Remove the success marker first.
    storage.remove(&[SUCCESS])?;
    storage.remove(&[MANIFEST])?;
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    storage.remove(&files)?;
    storage.remove(&[RECEIPT, INPUTS, skipped::FILE])?;
    Ok(release(storage)?)
}

/// Publishes the output. Idempotent after a crash, and safe for two concurrent coordinators.
/// Retries while an object store is unreachable.
pub(crate) fn publish(
    storage: &dyn Storage,
    job: &str,
    planned: &Planned,
    mut receipt: Receipt,
) -> Result<(), Error> {
    if let Some(since) = planned.inputs_changed {
        let tasks = planned.splits.iter().zip(receipt.maps.iter().map(|map| &map.done));
        // After the commit point, a successor only finishes the work.
        if let Err(error) = marks::confirm(tasks, planned.columns.as_deref(), since)
            && publisher(storage)?.as_deref() != Some(job)
        {
            return Err(error).context("cannot confirm the job's input");
        }
    }
    receipt.skipped_files = planned.skipped_files.len() as u64;
    let inputs = inputs_of(job, planned, &mut receipt);
    let receipt = &receipt;
    let since = Instant::now();
    loop {
        match publish_once(storage, job, &inputs, planned, receipt) {
            Err(error) if is_passing(&error) && since.elapsed() < limits::PUBLISH_TIMEOUT => {
                tracing::warn!("publishing failed; retrying: {}", error.line());
                sleep(limits::PUBLISH_PAUSE);
            }
            result => return result,
        }
    }
}

fn is_passing(error: &Error) -> bool {
    let source = std::error::Error::source(error);
    let source = source.and_then(|source| source.downcast_ref::<StorageError>());
    source.is_some_and(StorageError::is_passing)
}

fn publish_once(
    storage: &dyn Storage,
    job: &str,
    inputs: &Inputs,
    planned: &Planned,
    receipt: &Receipt,
) -> Result<(), Error> {
    let location = storage.location();
    let has_claim = || claimant(storage).map(|claimant| claimant.as_deref() == Some(job));
    let (table, columns) = planned.table.clone().unzip();
    let mut manifest =
        Manifest { table, columns: columns.unwrap_or_default(), ..manifest_of(job, receipt) };
    if receipt.reduces.iter().any(|reduce| file_lists::is_list(&reduce.done)) {
        manifest.files = file_lists::collect(storage, job, receipt, manifest.files)?;
    }
    if let Some(durability) = planned.concatenated {
        manifest.files = vec![concatenation::entry(job, receipt)];
        if has_claim()? && publisher(storage)?.as_deref() != Some(job) {
            concatenation::write(storage, job, receipt, durability)?;
        }
    }
    // Without the claim there is nothing to commit: an earlier call did it, or another job took
    // over the output.
    if has_claim()? {
        let json = serde_json::to_vec_pretty(&manifest).context("cannot write the manifest")?;
        commit(storage, job, &json)?;
    }
    // Another coordinator may have written the manifest; if so, it must name our files. One of an
    // earlier version records no `table`.
    let found: Option<Manifest> = read_json(storage, MANIFEST)?;
    let found = found.ok_or_else(|| taken(location))?;
    if found.job != manifest.job || found.files != manifest.files {
        return Err(Error::new(format!(
            "{location}/{MANIFEST} is the manifest of another result (job {})",
            found.job
        )));
    }
    let place = |file: &OutputFile| Move {
        from: file.stored.clone().unwrap_or_else(|| attempt_path(&file.attempt_file)),
        to: file.name.clone(),
        bytes: file.bytes,
    };
    let moves: Vec<Move> = manifest.files.iter().map(place).collect();
    // An earlier job may have had more files. Those with our names are replaced, never removed: a
    // deposed coordinator that runs this late must not remove what its successor has published.
    let own: BTreeSet<&str> = moves.iter().map(|file| file.to.as_str()).collect();
    let entries = storage.entries("", |_| false)?;
    let stale = entries.iter().map(String::as_str);
    let stale: Vec<&str> = stale.filter(|name| is_output(name) && !own.contains(name)).collect();
    storage.remove(&stale)?;
    storage.place(&moves)?;
    // The workers' entries are removed with the claim.
    if has_claim()? {
        skipped::write_list(storage, job, &planned.skipped_files, receipt)?;
    }
    let json = serde_json::to_vec_pretty(receipt).context("cannot write the receipt")?;
    storage.replace(RECEIPT, &json)?;
    let json = write_inputs(inputs).context("cannot write the list of inputs")?;
    storage.replace(INPUTS, &json)?;
    storage.replace(SUCCESS, b"")?;
    let cleaned = keep_only(storage, LOGS, Some(job))
        .and_then(|()| storage.remove_folder(&large_files(job)))
        .and_then(|()| checkpoint::finish(storage));
    if let Err(error) = cleaned.and_then(|()| release(storage)) {
        tracing::warn!(%error, "cannot remove attempt files");
    }
    Ok(())
}

/// Writes the manifest unless the job already has one.
fn commit(storage: &dyn Storage, job: &str, manifest: &[u8]) -> Result<(), StorageError> {
    // In this order: our own `_SUCCESS` is written after our manifest.
    let has_output = storage.open(SUCCESS)?.is_some() || has_manifest(storage)?;
    if !has_output {
        return storage.create(MANIFEST, manifest).map(drop);
    }
    if publisher(storage)?.as_deref() == Some(job) {
        return Ok(());
    }
    // Replacing is unconditional, so the job's coordinators first agree on one manifest through a
    // conditional write. That file is removed after the claim, so the claim is checked again.
    let agreed = attempt_path(&format!("{job}-manifest"));
    storage.create(&agreed, manifest)?;
    let is_agreed = read(storage, &agreed)?.as_deref() == Some(manifest);
    if claimant(storage)?.as_deref() != Some(job) {
        return storage.remove(&[&agreed]);
    }
    if is_agreed {
        storage.remove(&[SUCCESS])?;
        storage.replace(MANIFEST, manifest)?;
    }
    Ok(())
}

/// Builds the list of inputs, and moves the files' checksums from the receipt to their names.
fn inputs_of(job: &str, planned: &Planned, receipt: &mut Receipt) -> Inputs {
    let mut files = planned.splits.iter().flat_map(MapInput::splits);
    let columns = planned.columns.clone().filter(|_| files.any(|it| it.format == Format::Parquet));
    let maps = planned.splits.iter().cloned().zip(&mut receipt.maps);
    let input = |(split, map): (MapInput, &mut TaskReceipt<MapDone>)| Input {
        split: split.with_marks(Vec::new()),
        read: map.done.input,
        marks: std::mem::take(&mut map.done.marks),
    };
    Inputs {
        format: formats::INPUTS,
        job: job.to_owned(),
        columns,
        sources: planned.sources.clone(),
        skipped: planned.skipped_files.iter().filter_map(|entry| entry.file.clone()).collect(),
        maps: maps.map(input).collect(),
    }
}

/// Writes one map per line; pretty-printing thousands of files would be mostly whitespace.
fn write_inputs(inputs: &Inputs) -> serde_json::Result<Vec<u8>> {
    let job = serde_json::to_string(&inputs.job)?;
    let mut text = format!("{{\"format\":{},\"job\":{job},", inputs.format).into_bytes();
    if let Some(columns) = &inputs.columns {
        text.extend_from_slice(b"\"columns\":");
        serde_json::to_writer(&mut text, columns)?;
        text.push(b',');
    }
    text.extend_from_slice(b"\"sources\":");
    serde_json::to_writer(&mut text, &inputs.sources)?;
    if !inputs.skipped.is_empty() {
        text.extend_from_slice(b",\"skipped\":");
        serde_json::to_writer(&mut text, &inputs.skipped)?;
    }
    text.extend_from_slice(b",\"maps\":[");
    for (at, map) in inputs.maps.iter().enumerate() {
        text.extend_from_slice(if at == 0 { b"\n" } else { b",\n" });
        serde_json::to_writer(&mut text, map)?;
    }
    text.extend_from_slice(b"\n]}\n");
    Ok(text)
}

fn manifest_of(job: &str, receipt: &Receipt) -> Manifest {
    let file = |(at, reduce): (usize, &TaskReceipt<ReduceDone>)| OutputFile {
        name: if reduce.done.file.ends_with(PARQUET) {
            format!("{OUTPUT_PREFIX}{at}{PARQUET}")
        } else {
            format!("{OUTPUT_PREFIX}{at}")
        },
        attempt_file: reduce.done.file.clone(),
        stored: None,
        bytes: reduce.done.output.bytes,
        records: reduce.done.output.records,
        digest: reduce.done.output.digest.to_string(),
    };
    Manifest {
        format: formats::MANIFEST,
        job: job.to_owned(),
        table: None,
        columns: Vec::new(),
        files: receipt.reduces.iter().enumerate().map(file).collect(),
    }
}

/// A small file, if it exists.
fn read(storage: &dyn Storage, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
    let Some(mut file) = storage.open(name)? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    match file.read_to_end(&mut bytes) {
        Ok(_) => Ok(Some(bytes)),
        Err(error) => Err(StorageError::Away {
            location: storage.location().to_owned(),
            reason: format!("cannot read {name}: {error}"),
        }),
    }
}

/// Reads a JSON file, if it exists.
pub(crate) fn read_json<T: DeserializeOwned>(
    storage: &dyn Storage,
    name: &str,
) -> Result<Option<T>, Error> {
    let Some(bytes) = read(storage, name)? else {
        return Ok(None);
    };
    let location = storage.location();
    let found = serde_json::from_slice(&bytes);
    found.context(format!("{location}/{name} is damaged"))
}

#[cfg(test)]
mod tests;
