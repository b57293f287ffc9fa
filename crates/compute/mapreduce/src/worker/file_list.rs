//! Storing the files that a reduce attempt has [listed](crate::file_lists).

use std::fs::{self, File};
use std::io::{self, Read as _};

use mapreduce_data::result_files::{Content, LIST, Listed, ResultFile, copy_digested, is_parquet};
use mapreduce_data::storage::{Storage, StorageError};
use mapreduce_data::{
    Digest, Durability, Fetched, ReduceOutput, ReduceTask, ShuffleSource, SourceError, TaskError,
    run_reduce, settings,
};

use crate::coordinator::publish::{self, OutputFile};
use crate::file_lists::{EXTENSION, digest};
use crate::widening;
use crate::worker::attempt::Work;
use crate::worker::result_files;

/// A file's name may have 255 bytes, with its prefix and extension.
const NAME_BYTES_MAX: usize = 200;

/// The list that a reduce attempt has left in its directory, if any.
pub(super) fn listed(work: &Work) -> Result<Option<Vec<Listed>>, TaskError> {
    if work.details.function.setting(settings::RESULT_BYTES_MIN).is_none() {
        return Ok(None);
    }
    let path = work.dir.join(LIST);
    let listed = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.and_then(|json| Ok(serde_json::from_slice(&json)?)),
    };
    listed.map_err(|source| TaskError::Disk { path, action: "read", source })
}

/// A reduce attempt that has listed its files.
pub(super) struct Delivery<'a> {
    pub(super) storage: &'a dyn Storage,
    pub(super) work: &'a Work,
    pub(super) task: &'a ReduceTask,
    /// The attempt's name for what it has written.
    pub(super) file: &'a str,
}

impl Delivery<'_> {
    /// The attempt's name for its list.
    pub(super) fn list(&self) -> String {
        format!("{}{EXTENSION}", self.file)
    }

    /// Stores the files and then their list, and makes `output` describe them. Returns their paths.
    pub(super) fn deliver(
        &self,
        listed: Vec<Listed>,
        output: &mut ReduceOutput,
    ) -> Result<Vec<String>, TaskError> {
        let whole = &self.task.output;
        let failed = |source| TaskError::Disk { path: whole.clone(), action: "divide", source };
        let written = File::open(whole).map_err(failed)?;
        let extension = if is_parquet(self.file) { publish::PARQUET } else { "" };
        let (list, mut files, mut digests) = (self.list(), Vec::new(), Vec::new());
        for (number, (input, content)) in listed.into_iter().enumerate() {
            let attempt_file = format!("{list}-{number}");
            let path = publish::attempt_path(&attempt_file);
            let (stored, bytes, records, digest) = match content {
                Content::Written { bytes, records } => {
                    (None, bytes, records, self.copy((&written).take(bytes), &path)?)
                }
                Content::Kept(file) => {
                    output.counters.add("engine", "map result files kept", 1);
                    (self.keep(&file, &path)?, file.bytes, file.records, file.digest)
                }
                Content::Cast(file) => {
                    output.counters.add("engine", "map result files cast", 1);
                    let cast = self.cast(&file, &path)?;
                    (None, cast.bytes, cast.records, cast.digest)
                }
            };
            self.work.progress.set_status(&format!("stored {} files", number + 1));
            let input = input.map(|it| format!("-{}", plain(&it))).unwrap_or_default();
            digests.push(digest);
            let (name, digest) = (input + extension, digest.to_string());
            files.push(OutputFile { name, attempt_file, stored, bytes, records, digest });
        }
        drop(written);
        fs::remove_file(whole).map_err(failed)?;
        let json = serde_json::to_vec(&files).map_err(|error| failed(error.into()))?;
        self.storage.replace(&publish::attempt_path(&list), &json)?;
        output.bytes = files.iter().map(|file| file.bytes).sum();
        output.records = files.iter().map(|file| file.records).sum();
        output.digest = digest(&list, &digests);
        let names = files.iter().map(|file| &file.attempt_file).chain([&list]);
        Ok(names.map(|name| publish::attempt_path(name)).collect())
    }

    /// Stores a part of what the task has written.
    fn copy(&self, mut part: impl io::Read, path: &str) -> Result<Digest, TaskError> {
        let Work { dir, progress, cancel, .. } = self.work;
        let draft = self.storage.draft(path, dir);
        let mut copy = || {
            let (mut target, is_parquet) = (File::create(&draft)?, is_parquet(self.file));
            let digest = copy_digested(&mut part, &mut target, is_parquet, progress, cancel)?;
            if self.task.options.durability == Durability::Synced {
                target.sync_data()?;
            }
            Ok(digest)
        };
        let failed = |source| TaskError::Disk { path: draft.clone(), action: "write", source };
        let digest = copy().map_err(failed)?;
        self.storage.deliver(path, &draft, progress, cancel)?;
        Ok(digest)
    }

    /// Publishing renames a file in a directory, so it gets a second name there, and the checkpoint
    /// stays whole. An object store copies it instead, from the path that this returns.
    fn keep(&self, file: &ResultFile, path: &str) -> Result<Option<String>, TaskError> {
        let (storage, stored) = (self.storage, result_files::path(self.work, &file.name));
        let Some(directory) = storage.directory() else {
            // Its absence must fail the job before the commit point.
            let (location, name) = (storage.location().to_owned(), stored.clone());
            storage.open(&stored)?.ok_or(StorageError::Missing { location, name })?;
            return Ok(Some(stored));
        };
        let target = directory.join(path);
        result_files::link_or_copy(self.work, &directory.join(stored), &target)?;
        storage.deliver(path, &target, &self.work.progress, &self.work.cancel)?;
        Ok(None)
    }

    /// Has the task's program write a result file again, in the schema that it has derived.
    fn cast(&self, file: &ResultFile, path: &str) -> Result<ReduceOutput, TaskError> {
        let Work { dir, progress, cancel, .. } = self.work;
        let stored = result_files::path(self.work, &file.name);
        widening::fetch_file(self.storage, stored, &dir.join(widening::RESULT))?;
        let task = ReduceTask { output: self.storage.draft(path, dir), ..self.task.clone() };
        let output = run_reduce(&task, &mut NoExtents, progress, cancel)?;
        self.storage.deliver(path, &output.file, progress, cancel)?;
        Ok(output)
    }
}

/// The shuffle of a task that only casts a file.
struct NoExtents;

impl ShuffleSource for NoExtents {
    fn next(&mut self) -> Result<Option<Fetched<'_>>, (u32, SourceError)> {
        Ok(None)
    }
}

/// An input's name as a part of a file name.
fn plain(name: &str) -> String {
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].replace(['/', '\0'], "_")
}
