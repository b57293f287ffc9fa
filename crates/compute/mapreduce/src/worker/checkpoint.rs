//! Writing and reading the [checkpoint] of one task.
//!
//! An attempt stores its result, then creates the task's record if that is absent. An attempt that
//! finds a record reports the stored result as its own. All attempts of a task therefore agree, even
//! if its function is not deterministic.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::Path;

use mapreduce_core::{Stage, TaskId};
use mapreduce_data::storage::{self, Created, Storage};
use mapreduce_data::{
    Contents, Counters, Digest, Durability, Format, MAP_OUTPUT_FILE, MapOutput, MapTask,
    ReduceOutput, ReduceTask, SpecError, Split, TaskError, input_digest, open_range,
    read_columns_like, settings,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::checkpoint::OpenedFile;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::spec::rerun_id;
use crate::worker::attempt::Work;
use crate::worker::result_files;
use crate::{checkpoint, limits, transfer};

/// How much of the start of a CSV file is compared, because only its first split's digest has the
/// header.
const HEADER_BYTES: u64 = 64 << 10;

/// The stored result of a map task, or else that of `run`, which is then stored.
pub(super) fn map(
    work: &Work,
    task: &MapTask,
    splits: &[Split],
    run: impl FnOnce() -> Result<MapOutput, TaskError>,
) -> Result<MapOutput, TaskError> {
    let run = || Ok((uninterrupted(work, run()?)?, result_files::store(work)?));
    // The next job may allow fewer skipped records.
    let Some(token) = token(work).filter(|_| task.skip.is_empty()) else {
        return run().map(|(output, _)| output);
    };
    let file = task.dir.join(MAP_OUTPUT_FILE);
    let function = &work.details.function;
    let range = settings::row_range(function.setting(settings::ROW_RANGES), task.task);
    let originals =
        function.setting(settings::MAP_ONLY).or_else(|| function.setting(settings::MAPS));
    let rank = settings::rank(function.setting(settings::RANKS), task.task);
    let skip_max = function.setting(settings::SKIP_MAX).unwrap_or("0").parse::<usize>();
    let skip_max =
        skip_max.map_err(|error| SpecError::Task(format!("{}: {error}", settings::SKIP_MAX)))?;
    let place = json!([splits, range, originals, rank]);
    let checkpoint = Checkpoint {
        storage: &*storage::open(&work.details.output)?,
        work,
        name: record_path(work, token, task.task, checkpoint::MAP_KEY, &place),
        file: &file,
        input: &|| headers(splits),
        is_current: &|stored: &MapOutput| {
            Ok(stored.rejected.len() <= skip_max && has_input_of(task, splits, stored)?)
        },
    };
    let (mut output, origin) = checkpoint.reuse_or(run)?;
    origin.count(Stage::Map, &mut output.counters);
    Ok(MapOutput { file, ..output })
}

/// The same for a reduce task.
pub(super) fn reduce(
    work: &Work,
    task: &ReduceTask,
    run: impl FnOnce() -> Result<ReduceOutput, TaskError>,
) -> Result<ReduceOutput, TaskError> {
    let run = || uninterrupted(work, run()?);
    // Joining or casting stored results calls no function, so it is cheap to repeat.
    let is_cast = work.details.function.setting(checkpoint::CONTINUES).is_some();
    let Some(token) = token(work).filter(|_| has_reducer(work) && !is_cast) else { return run() };
    // The digests of the shuffle ignore the order of values, which those of the inputs do not.
    let sources = work.assignment.sources.iter().map(|it| Digest::from_u128(it.tally.digest.0));
    let input = input_digest(&sources.chain(work.details.map_inputs).collect::<Vec<_>>());
    let checkpoint = Checkpoint {
        storage: &*storage::open(&work.details.output)?,
        work,
        name: record_path(
            work,
            token,
            work.assignment.task.index,
            checkpoint::REDUCE_KEY,
            &json!(input),
        ),
        file: &task.output,
        input: &|| Ok(input),
        is_current: &|_: &ReduceOutput| Ok(true),
    };
    let (mut output, origin) = checkpoint.reuse_or(|| Ok((run()?, Vec::new())))?;
    if origin != Origin::Computed && task.options.durability == Durability::Synced {
        let synced = File::open(&task.output).and_then(|file| file.sync_data());
        let path = task.output.clone();
        synced.map_err(|source| TaskError::Disk { path, action: "sync", source })?;
    }
    origin.count(Stage::Reduce, &mut output.counters);
    Ok(ReduceOutput { file: task.output.clone(), ..output })
}

/// The path of the record of the task with this label. `own` describes its input.
fn record_path(work: &Work, token: &str, label: u32, stage_key: &str, own: &Value) -> String {
    let task = TaskId { index: label, ..work.assignment.task };
    // A job that was stored in a format up to 5 has no keys.
    let key = work.details.function.setting(stage_key).map(|stage| {
        let task = json!([own, work.details.reduces]).to_string();
        format!(".{stage}.{}", Digest::of(task.as_bytes(), b""))
    });
    checkpoint::path(&format!("{token}-{task}{}.json", key.unwrap_or_default()))
}

/// Refuses the result of a preempted program, which may exit with 0 and part of its output.
fn uninterrupted<T>(work: &Work, output: T) -> Result<T, TaskError> {
    if work.shares_signals {
        std::thread::sleep(limits::SIGNAL_SPREAD);
    }
    if work.cancel.is_cancelled() { Err(TaskError::Cancelled) } else { Ok(output) }
}

/// `None` if this attempt neither reads nor writes a checkpoint.
fn token(work: &Work) -> Option<&str> {
    let function = &work.details.function;
    let is_disabled = work.details.is_audit || function.setting(checkpoint::DISABLED).is_some();
    function.setting(checkpoint::TOKEN).filter(|_| !is_disabled)
}

fn has_reducer(work: &Work) -> bool {
    let names = [settings::MAP_ONLY, checkpoint::NO_REDUCER];
    names.iter().all(|name| work.details.function.setting(name).is_none())
}

/// The checkpoint of one task, whose report is a `T`.
struct Checkpoint<'a, T> {
    storage: &'a dyn Storage,
    work: &'a Work,
    /// The path of the record.
    name: String,
    /// Where the attempt's result belongs.
    file: &'a Path,
    /// A digest of what the result depends on, beyond what its report shows.
    input: &'a dyn Fn() -> Result<Digest, Error>,
    /// Whether an earlier job's report describes the present input.
    is_current: &'a dyn Fn(&T) -> Result<bool, Error>,
}

/// The record that commits a task.
#[derive(Deserialize, Serialize)]
struct Record<T> {
    /// The job that ran it.
    job: String,
    /// The path of the result, and the digest of its bytes.
    file: String,
    digest: Digest,
    /// See [`Checkpoint::input`].
    input: Digest,
    /// The names of the result files that it describes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    result_files: Vec<String>,
    /// The other files that its programs have read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    opened: BTreeSet<OpenedFile>,
    /// See [`checkpoint::RESULT_TYPES`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    types: Option<String>,
    output: T,
}

/// Who computed a result.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Origin {
    Computed,
    OtherAttempt,
    EarlierJob,
}

impl Origin {
    fn count(self, stage: Stage, counters: &mut Counters) {
        if self == Self::EarlierJob {
            let (group, name) = checkpoint::reused(stage);
            counters.add(group, name, 1);
        }
    }
}

enum Found<T> {
    Nothing,
    /// A checkpoint that is damaged, or whose input has changed.
    Stale,
    Usable(T, Origin),
}

impl<T: DeserializeOwned + Serialize> Checkpoint<'_, T> {
    /// A checkpoint only saves work, so a failure to read or write it does not fail the task.
    /// `run` also returns the names of the result files that it has stored.
    fn reuse_or(
        &self,
        run: impl FnOnce() -> Result<(T, Vec<String>), TaskError>,
    ) -> Result<(T, Origin), TaskError> {
        let found = match self.load() {
            Ok(found) => found,
            Err(_) if self.work.cancel.is_cancelled() => return Err(TaskError::Cancelled),
            Err(error) => {
                tracing::warn!("cannot read a task's checkpoint: {}", error.line());
                Found::Nothing
            }
        };
        let is_stale = matches!(found, Found::Stale);
        if let Found::Usable(output, origin) = found {
            return Ok((output, origin));
        }
        let (output, result_files) = run()?;
        match self.save(&output, result_files, is_stale) {
            Ok(Found::Usable(first, origin)) => return Ok((first, origin)),
            Ok(Found::Nothing | Found::Stale) => {}
            Err(_) if self.work.cancel.is_cancelled() => return Err(TaskError::Cancelled),
            Err(error) => tracing::warn!("cannot write a task's checkpoint: {}", error.line()),
        }
        Ok((output, Origin::Computed))
    }

    /// Makes a usable checkpoint the attempt's result.
    fn load(&self) -> Result<Found<T>, Error> {
        let Some(file) = self.storage.open(&self.name)? else { return Ok(Found::Nothing) };
        let record: Record<T> = match serde_json::from_reader(BufReader::new(file)) {
            Ok(record) => record,
            Err(error) if error.is_io() => return Err(error).context("cannot read its record"),
            Err(_) => return Ok(Found::Stale),
        };
        if record.types.is_some() && record.types != self.types() {
            return Ok(Found::Stale);
        }
        // A job and its continuation have one view of the input, as its attempts do.
        let job = &self.work.job_id;
        let is_own = *job == record.job || *job == rerun_id(&record.job);
        if !(is_own || (self.input)()? == record.input && (self.is_current)(&record.output)?) {
            return Ok(Found::Stale);
        }
        let is_trusted = is_own || self.work.details.function.setting(checkpoint::TRUST).is_some();
        if !is_trusted && !record.opened.iter().all(OpenedFile::is_unchanged) {
            return Ok(Found::Stale);
        }
        if !result_files::are_intact(self.storage, self.work, &record.result_files)? {
            return Ok(Found::Stale);
        }
        let Some(mut source) = self.storage.open(&record.file)? else { return Ok(Found::Stale) };
        let copy = self.file.with_extension(format!("{:x}", stdx::random_id()));
        let stored = self.storage.directory().map(|it| it.join(&record.file));
        let Work { progress, cancel, .. } = self.work;
        let copied = if stored.is_some_and(|stored| fs::hard_link(stored, &copy).is_ok()) {
            transfer::copy_hashed(&mut source, &mut io::sink(), progress, cancel)
        } else {
            let target = File::create(&copy);
            target.and_then(|mut it| transfer::copy_hashed(&mut source, &mut it, progress, cancel))
        };
        if copied.context("cannot copy its result")? != record.digest {
            fs::remove_file(&copy).context("cannot remove a damaged result")?;
            return Ok(Found::Stale);
        }
        fs::rename(&copy, self.file).context("cannot rename its result")?;
        let origin = if is_own { Origin::OtherAttempt } else { Origin::EarlierJob };
        Ok(Found::Usable(record.output, origin))
    }

    /// Stores the attempt's result. If another attempt was first, loads that one's instead.
    fn save(
        &self,
        output: &T,
        result_files: Vec<String>,
        replaces: bool,
    ) -> Result<Found<T>, Error> {
        let Work { job_id, assignment, progress, cancel, .. } = self.work;
        let file = checkpoint::path(&format!("{}-{:x}.run", assignment.task, stdx::random_id()));
        let digest = File::open(self.file)
            .and_then(|mut it| transfer::copy_hashed(&mut it, &mut io::sink(), progress, cancel));
        let (digest, input) = (digest.context("cannot read its result")?, (self.input)()?);
        if let Some(directory) = self.storage.directory()
            && let Err(error) = self.link_or_copy(directory, &directory.join(&file))
        {
            self.storage.remove(&[&file])?;
            return Err(error).context("cannot copy its result");
        }
        self.storage.deliver(&file, self.file, progress, cancel)?;
        let opened = OpenedFile::of_attempt(&self.work.dir)?;
        let (job, types) = (job_id.clone(), self.types());
        let record = Record { job, file, digest, input, result_files, opened, types, output };
        let json = serde_json::to_vec(&record).context("cannot write its record")?;
        // If the job has ended, no other process will remove these files.
        let has_claim = || publish::claimant(self.storage).map(|it| it.as_ref() == Some(job_id));
        if !has_claim()? {
            self.storage.remove(&[&record.file])?;
            return Ok(Found::Nothing);
        }
        if replaces {
            self.storage.replace(&self.name, &json)?;
        } else if self.storage.create(&self.name, &json)? == Created::Existed {
            return self.load();
        }
        if !has_claim()? && publish::publisher(self.storage)?.as_ref() == Some(job_id) {
            self.storage.remove(&[&self.name, &record.file])?;
        }
        Ok(Found::Nothing)
    }

    fn types(&self) -> Option<String> {
        self.work.details.function.setting(checkpoint::RESULT_TYPES).map(str::to_owned)
    }

    /// Gives the attempt's result a second name in the output directory.
    fn link_or_copy(&self, directory: &Path, target: &Path) -> io::Result<()> {
        // The worker's directory is usually on the output's file system, but need not be.
        if fs::hard_link(self.file, target).is_err() {
            // Copies of the whole shuffle must leave room for an output of the same size.
            let tasks = u64::from(self.work.maps);
            let wanted = fs::metadata(self.file)?.len().saturating_mul(2 * tasks);
            let disk = rustix::fs::statvfs(directory)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < wanted {
                return Err(io::Error::other("the output's disk has too little room"));
            }
            fs::copy(self.file, target)?;
        }
        // Syncing a whole shuffle would slow a job down. The digest shows what a crash has torn.
        if !has_reducer(self.work)
            && self.work.details.options.output.durability == Durability::Synced
        {
            File::open(target)?.sync_data()?;
        }
        Ok(())
    }
}

/// Reads a map's input again, and compares it with what the stored task read.
fn has_input_of(task: &MapTask, splits: &[Split], stored: &MapOutput) -> Result<bool, Error> {
    let columns = task.job.columns_read();
    let mut digests = Vec::new();
    for (at, split) in splits.iter().enumerate() {
        let mark = stored.input_marks.get(at).copied();
        let mark = mark.unwrap_or_else(|| stored.input_digest.mark());
        let is_expected = |contents: &Contents| contents.digest.mark() == mark;
        let contents = read_columns_like(split, columns.as_deref(), &is_expected);
        digests.push(contents.context("cannot read its input")?.digest);
    }
    Ok(input_digest(&digests) == stored.input_digest)
}

/// See [`HEADER_BYTES`].
fn headers(splits: &[Split]) -> Result<Digest, Error> {
    let mut digests = Vec::new();
    for split in splits.iter().filter(|split| matches!(split.format, Format::Csv(_))) {
        let failed = || format!("cannot read the start of {}", split.location);
        let start = open_range(&split.location, 0..split.file_len.min(HEADER_BYTES));
        digests.push(transfer::digest(&mut start.context(failed())?).context(failed())?);
    }
    Ok(input_digest(&digests))
}
