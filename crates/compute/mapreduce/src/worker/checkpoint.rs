//! Writing and reading the [checkpoint] of one map task.
//!
//! An attempt stores its run file, then creates the task's record if that is absent. An attempt that
//! finds a record reports the stored result as its own. All attempts of a task therefore agree, even
//! if its mapper is not deterministic.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mapreduce_data::storage::{self, Created, Storage};
use mapreduce_data::{
    Cancel, Contents, Digest, Durability, Format, MAP_OUTPUT_FILE, MapOutput, MapTask, Progress,
    Split, StreamDigest, TaskError, input_digest, open_range, read_columns_like, settings,
};
use serde::{Deserialize, Serialize};

use crate::checkpoint;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::spec::{Details, rerun_id};

/// Job setting: the job's reduce tasks only write what its mappers return.
const NO_REDUCER: &str = "mapreduce_job_no_reducer";
/// In a job with a reducer, a task that takes less time is cheaper to repeat than to store.
const DURATION_MIN: Duration = Duration::from_secs(1);
/// So is one that writes more bytes per second: storing them would add over a tenth to its time.
const BYTES_PER_SECOND_MAX: u64 = 10 << 20;
/// How much of the start of a CSV file is compared, because its header is in no split's digest.
const HEADER_BYTES: u64 = 64 << 10;

/// The checkpoint of one map task.
pub(super) struct Checkpoint<'a> {
    storage: Arc<dyn Storage>,
    job: &'a str,
    details: &'a Details,
    task: &'a MapTask,
    splits: &'a [Split],
    /// The path of the record.
    name: String,
}

/// The record that commits a task.
#[derive(Deserialize, Serialize)]
struct Record {
    /// The job that ran it.
    job: String,
    /// The path of the run file, and the digest of its bytes.
    file: String,
    digest: Digest,
    /// See [`HEADER_BYTES`].
    headers: Digest,
    output: MapOutput,
}

enum Found {
    Nothing,
    /// A checkpoint that is damaged, or whose input has changed.
    Stale,
    Usable(Box<MapOutput>),
}

impl<'a> Checkpoint<'a> {
    /// `None` if this attempt neither reads nor writes one.
    pub(super) fn of(
        job: &'a str,
        details: &'a Details,
        task: &'a MapTask,
        splits: &'a [Split],
    ) -> Result<Option<Self>, TaskError> {
        let token = details.function.setting(checkpoint::TOKEN);
        // The next job may allow fewer skipped records.
        let Some(token) = token.filter(|_| !details.is_audit && task.skip.is_empty()) else {
            return Ok(None);
        };
        let (storage, name) =
            (storage::open(&details.output)?, checkpoint::record_path(token, task.task));
        Ok(Some(Self { storage, job, details, task, splits, name }))
    }

    /// The stored result, or else that of `run`, which is then stored. A checkpoint only saves work,
    /// so a failure to read or write it does not fail the task.
    pub(super) fn reuse_or(
        &self,
        run: impl FnOnce() -> Result<MapOutput, TaskError>,
        progress: &Progress,
        cancel: &Cancel,
    ) -> Result<MapOutput, TaskError> {
        let found = self.load().unwrap_or_else(|error| {
            tracing::warn!("cannot read a task's checkpoint: {}", error.line());
            Found::Nothing
        });
        if let Found::Usable(output) = found {
            return Ok(*output);
        }
        let started = Instant::now();
        let output = run()?;
        let is_stale = matches!(found, Found::Stale);
        if !self.is_worthwhile(&output, started.elapsed()) {
            return Ok(output);
        }
        match self.save(&output, is_stale, progress, cancel) {
            Ok(Found::Usable(first)) => return Ok(*first),
            Ok(Found::Nothing | Found::Stale) => {}
            Err(_) if cancel.is_cancelled() => return Err(TaskError::Cancelled),
            Err(error) => tracing::warn!("cannot write a task's checkpoint: {}", error.line()),
        }
        Ok(output)
    }

    fn is_worthwhile(&self, output: &MapOutput, took: Duration) -> bool {
        let has = |name| self.details.function.setting(name).is_some();
        let bytes: u64 = output.extents.iter().map(|extent| extent.len).sum();
        has(settings::MAP_ONLY)
            || has(NO_REDUCER)
            || (took >= DURATION_MIN && bytes / BYTES_PER_SECOND_MAX < took.as_secs())
    }

    /// Copies a usable checkpoint into the attempt's directory.
    fn load(&self) -> Result<Found, Error> {
        let Some(file) = self.storage.open(&self.name)? else { return Ok(Found::Nothing) };
        let record: Record = match serde_json::from_reader(BufReader::new(file)) {
            Ok(record) => record,
            Err(error) if error.is_io() => return Err(error).context("cannot read its record"),
            Err(_) => return Ok(Found::Stale),
        };
        // A job and its continuation have one view of the input, as its attempts do.
        let is_own = self.job == record.job || self.job == rerun_id(&record.job);
        if !is_own && !self.has_input_of(&record)? {
            return Ok(Found::Stale);
        }
        let Some(mut source) = self.storage.open(&record.file)? else { return Ok(Found::Stale) };
        let (copy, file) = (self.task.dir.join("checkpoint"), self.task.dir.join(MAP_OUTPUT_FILE));
        let copied = File::create(&copy).and_then(|mut to| copy_hashed(&mut source, &mut to));
        if copied.context("cannot copy its run file")? != record.digest {
            return Ok(Found::Stale);
        }
        fs::rename(&copy, &file).context("cannot rename its run file")?;
        let mut output = MapOutput { file, ..record.output };
        if !is_own {
            output.counters.add(checkpoint::REUSED.0, checkpoint::REUSED.1, 1);
        }
        Ok(Found::Usable(Box::new(output)))
    }

    /// Reads the input again, and compares it with what the stored task read.
    fn has_input_of(&self, record: &Record) -> Result<bool, Error> {
        let (columns, stored) = (self.task.job.columns_read(), &record.output);
        let mut digests = Vec::new();
        for (at, split) in self.splits.iter().enumerate() {
            let mark =
                stored.input_marks.get(at).copied().unwrap_or_else(|| stored.input_digest.mark());
            let is_expected = |contents: &Contents| contents.digest.mark() == mark;
            let contents = read_columns_like(split, columns.as_deref(), &is_expected);
            digests.push(contents.context("cannot read its input")?.digest);
        }
        Ok(input_digest(&digests) == stored.input_digest && self.headers()? == record.headers)
    }

    fn headers(&self) -> Result<Digest, Error> {
        let mut digests = Vec::new();
        for split in self.splits.iter().filter(|split| matches!(split.format, Format::Csv(_))) {
            let failed = || format!("cannot read the start of {}", split.location);
            let start = open_range(&split.location, 0..split.file_len.min(HEADER_BYTES));
            digests.push(
                copy_hashed(&mut start.context(failed())?, &mut io::sink()).context(failed())?,
            );
        }
        Ok(input_digest(&digests))
    }

    /// Stores a result. If another attempt was first, returns that one's instead.
    fn save(
        &self,
        output: &MapOutput,
        replaces: bool,
        progress: &Progress,
        cancel: &Cancel,
    ) -> Result<Found, Error> {
        let file = checkpoint::path(&format!("m{}-{:x}.run", self.task.task, stdx::random_id()));
        let draft = self.storage.draft(&file, &self.task.dir);
        let digest = self.write_draft(&output.file, &draft).context("cannot copy its run file")?;
        self.storage.deliver(&file, &draft, progress, cancel)?;
        let (job, headers) = (self.job.to_owned(), self.headers()?);
        let record = Record { job, file, digest, headers, output: output.clone() };
        let json = serde_json::to_vec(&record).context("cannot write its record")?;
        // If the job has ended, no other process will remove these files.
        let has_claim =
            || publish::claimant(&*self.storage).map(|it| it.as_deref() == Some(self.job));
        if !has_claim()? {
            self.storage.remove(&[&record.file])?;
            return Ok(Found::Nothing);
        }
        if replaces {
            self.storage.replace(&self.name, &json)?;
        } else if self.storage.create(&self.name, &json)? == Created::Existed {
            return self.load();
        }
        if !has_claim()? && publish::publisher(&*self.storage)?.as_deref() == Some(self.job) {
            self.storage.remove(&[&self.name, &record.file])?;
        }
        Ok(Found::Nothing)
    }

    fn write_draft(&self, run: &Path, draft: &Path) -> io::Result<Digest> {
        // The worker's directory is usually on the output's file system, but need not be.
        fs::hard_link(run, draft).or_else(|_| fs::copy(run, draft).map(drop))?;
        let mut file = File::open(draft)?;
        let is_synced = self.details.options.output.durability == Durability::Synced;
        if is_synced && !draft.starts_with(&self.task.dir) {
            file.sync_data()?;
        }
        copy_hashed(&mut file, &mut io::sink())
    }
}

/// Copies all bytes, and returns their digest.
fn copy_hashed(source: &mut dyn Read, target: &mut dyn Write) -> io::Result<Digest> {
    let (mut digest, mut buffer) = (StreamDigest::new(), vec![0; 256 << 10]);
    loop {
        match source.read(&mut buffer) {
            Ok(0) => return Ok(digest.finish()),
            Ok(count) => {
                digest.update(&buffer[..count]);
                target.write_all(&buffer[..count])?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
