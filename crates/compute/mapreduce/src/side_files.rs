//! Side files (`--file`): scripts and data that a streaming job ships to its workers.
//!
//! They are staged in the output location, which every worker can reach, and removed when the job
//! ends. Small files travel with the job, and the coordinator stages them. A large one, such as a
//! model, travels empty, and the client uploads it.
//!
//! A worker fetches each file once for a job. Every attempt gets its own copy of a small file, which
//! its programs may change, and a link to a large one.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use mapreduce_data::storage::{self, Storage, StorageError, make_directory};
use mapreduce_data::{Cancel, Digest, FunctionSpec, Progress, TaskError, settings};
use serde::{Deserialize, Serialize};

use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::wire::v1::SideFile;
use crate::{limits, transfer};

/// The directory of a worker's copies, beside those of the job's attempts.
const CACHE: &str = "side-files";

/// A file that is too large to travel with the job.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct LargeFile {
    pub(crate) name: String,
    pub(crate) digest: Digest,
    /// On the client.
    #[serde(skip)]
    path: PathBuf,
}

/// Reads the small files on the client, and lists the large ones in the job.
pub(crate) fn read(
    function: &mut FunctionSpec,
    paths: &[PathBuf],
) -> Result<(Vec<SideFile>, Vec<LargeFile>), Error> {
    let (mut files, mut large) = (Vec::new(), Vec::new());
    let mut room = limits::SIDE_FILES_BYTES_MAX as u64;
    // Smallest first, so that a model does not displace the scripts.
    let mut paths: Vec<&PathBuf> = paths.iter().collect();
    paths.sort_by_cached_key(|path| fs::metadata(path).map_or(0, |it| it.len()));
    for path in paths {
        let failed = || format!("cannot read --file {}", path.display());
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or("it has no UTF-8 file name").context(failed())?.to_owned();
        let (mut file, mut content) = (File::open(path).context(failed())?, Vec::new());
        if file.metadata().context(failed())?.len() > room {
            let digest = transfer::digest(&mut file).context(failed())?;
            large.push(LargeFile { name: name.clone(), digest, path: path.clone() });
        } else {
            // A pipe has no length.
            file.take(room + 1).read_to_end(&mut content).context(failed())?;
            room = room.saturating_sub(content.len() as u64);
        }
        files.push(SideFile { name, content: content.into() });
    }
    check(&files)?;
    if !large.is_empty() {
        let json = serde_json::to_string(&large).context("cannot list the side files")?;
        *function = function.with_setting(settings::LARGE_FILES, &json);
    }
    Ok((files, large))
}

/// Stages a job's large files, before it is submitted.
pub(crate) fn upload(
    storage: &dyn Storage,
    job: &str,
    large: &[LargeFile],
    cancel: &Cancel,
) -> Result<(), Error> {
    let progress = &Progress::new();
    for (number, LargeFile { path, digest, .. }) in large.iter().enumerate() {
        let failed = || format!("cannot copy --file {} to the output", path.display());
        let name = staged_large(job, number);
        if let Some(directory) = storage.directory() {
            let copy = || {
                make_directory(&directory.join(publish::large_files(job)))?;
                let mut target = create(&directory.join(&name), 0o555)?;
                let copied =
                    transfer::copy_hashed(&mut File::open(path)?, &mut target, progress, cancel)?;
                check_digest(copied, *digest)?;
                target.sync_data()
            };
            copy().context(failed())?;
        }
        storage.deliver(&name, path, progress, cancel).context(failed())?;
    }
    Ok(())
}

/// Checks names and sizes.
pub(crate) fn check(files: &[SideFile]) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    for SideFile { name, .. } in files {
        if !is_name(name) {
            return Err(Error::new(format!("`{name}` is not a valid side file name")));
        }
        if !names.insert(name) {
            return Err(Error::new(format!("two side files are named {name}"))
                .hint("all --file arguments are copied into one directory: rename one"));
        }
    }
    let bytes: usize = files.iter().map(|file| file.content.len()).sum();
    if bytes > limits::SIDE_FILES_BYTES_MAX || files.len() > limits::SIDE_FILES_MAX {
        let (count, size) = (limits::SIDE_FILES_MAX, limits::SIDE_FILES_BYTES_MAX >> 20);
        return Err(Error::new(format!(
            "a job may ship at most {count} files, and {size} MiB from pipes"
        ))
        .hint("pack many files into an archive, and save a large stream as a file"));
    }
    Ok(())
}

/// Stages checked files in a claimed output, and returns the job with their names.
pub(crate) fn stage(
    storage: &dyn Storage,
    function: FunctionSpec,
    files: &[SideFile],
) -> Result<FunctionSpec, Error> {
    if files.is_empty() {
        return Ok(function);
    }
    for (number, file) in files.iter().enumerate() {
        storage.replace(&staged(number), &file.content)?;
    }
    let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    Ok(function.with_setting(settings::FILES, &names.join("/")))
}

/// A worker's copies of one job's files.
#[derive(Debug)]
pub(crate) struct Cache {
    job: String,
    output: String,
    /// Held while a file is fetched, so that other slots wait instead of fetching it too.
    fetching: Mutex<()>,
}

impl Cache {
    pub(crate) const fn new(job: String, output: String) -> Self {
        Self { job, output, fetching: Mutex::new(()) }
    }

    /// Puts the job's files into an attempt's directory.
    pub(crate) fn provide(
        &self,
        function: &FunctionSpec,
        dir: &Path,
        progress: &Progress,
        cancel: &Cancel,
    ) -> Result<(), TaskError> {
        let Some(names) = function.setting(settings::FILES) else { return Ok(()) };
        let large = serde_json::from_str(function.setting(settings::LARGE_FILES).unwrap_or("[]"));
        let large: Vec<LargeFile> = large.map_err(|error| failed(dir, error.into()))?;
        let cache = std::path::absolute(dir.with_file_name(CACHE)).map_err(|it| failed(dir, it))?;
        let own = dir.join(settings::FILES_DIRECTORY);
        for directory in [&cache, &own] {
            fs::create_dir_all(directory).map_err(|error| failed(directory, error))?;
        }
        for (number, name) in names.split('/').enumerate().filter(|(_, name)| is_name(name)) {
            let (cached, target) = (cache.join(name), own.join(name));
            let found = large.iter().enumerate().find(|(_, file)| file.name == name);
            let source = match found {
                Some((number, file)) => (staged_large(&self.job, number), Some(file.digest)),
                None => (staged(number), None),
            };
            self.fetch(source, &cached, progress, cancel)?;
            let placed = match found {
                Some(_) => symlink(&cached, &target),
                None => fs::copy(&cached, &target).map(drop),
            };
            placed.map_err(|error| failed(&target, error))?;
        }
        Ok(())
    }

    /// Fetches a staged file unless the worker has it. Only a large one comes with a digest.
    fn fetch(
        &self,
        (name, digest): (String, Option<Digest>),
        cached: &Path,
        progress: &Progress,
        cancel: &Cancel,
    ) -> Result<(), TaskError> {
        // A panic leaves no incomplete file under its final name.
        let _fetching = self.fetching.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.symlink_metadata().is_ok() {
            return Ok(());
        }
        let storage = storage::open(&self.output)?;
        let mut source = storage.open(&name)?.ok_or_else(|| StorageError::Failed {
            location: self.output.clone(),
            reason: format!(
                "the side file {} is missing: can this worker reach the output?",
                cached.file_name().unwrap_or_default().display()
            ),
        })?;
        // The workers of a machine then share its pages.
        if let Some(directory) = storage.directory().filter(|_| digest.is_some()) {
            return symlink(directory.join(&name), cached).map_err(|error| failed(cached, error));
        }
        let partial = cached.with_file_name(format!("{:x}.partial", stdx::random_id()));
        let mut copy = || {
            let mut target = create(&partial, if digest.is_some() { 0o500 } else { 0o700 })?;
            let copied = transfer::copy_hashed(&mut source, &mut target, progress, cancel)?;
            check_digest(copied, digest.unwrap_or(copied))?;
            fs::rename(&partial, cached)
        };
        copy().map_err(|error| {
            // The job's directory is removed at its end in any case.
            let _kept = fs::remove_file(&partial);
            failed(cached, error)
        })
    }
}

fn failed(path: &Path, source: io::Error) -> TaskError {
    TaskError::Disk { path: path.to_owned(), action: "copy a side file to", source }
}

fn create(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)
}

fn check_digest(found: Digest, expected: Digest) -> io::Result<()> {
    if found != expected {
        return Err(io::Error::other("it has changed since the job was started"));
    }
    Ok(())
}

fn staged(number: usize) -> String {
    publish::attempt_path(&format!("side-file-{number}"))
}

fn staged_large(job: &str, number: usize) -> String {
    format!("{}/{number}", publish::large_files(job))
}

fn is_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && !name.contains(['/', '\0'])
}
