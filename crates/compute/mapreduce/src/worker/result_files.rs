//! Storing [result files](mapreduce_data::result_files) in a job's output location.
//!
//! A map attempt stores its files before its checkpoint, and so before it reports. They are among
//! the checkpoints, or among the attempts' files if the job has none. Publishing gives them their
//! final names: see [`crate::file_lists`].

use std::fs::{self, File};
use std::io;
use std::path::Path;

use mapreduce_data::result_files::{FOLDER, ResultFile};
use mapreduce_data::storage::{self, Move, Storage, StorageError};
use mapreduce_data::{Durability, TaskError};

use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::worker::attempt::Work;
use crate::{checkpoint, transfer};

/// The path of the result file with this name.
pub(super) fn path(work: &Work, name: &str) -> String {
    let function = &work.details.function;
    match function.setting(checkpoint::TOKEN) {
        Some(token) if function.setting(checkpoint::DISABLED).is_none() => {
            checkpoint::path(&format!("{token}-{name}"))
        }
        _ => publish::attempt_path(&format!("{}-{name}", work.job_id)),
    }
}

/// Moves the result files of a map attempt into the output location, and returns their names.
pub(super) fn store(work: &Work) -> Result<Vec<String>, TaskError> {
    let folder = work.dir.join(FOLDER);
    let failed = |source| TaskError::Disk { path: folder.clone(), action: "store", source };
    let names = match fs::read_dir(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(failed)?,
    };
    let names = names.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let names: Vec<String> = names.collect::<io::Result<_>>().map_err(failed)?;
    // An audit only compares the descriptors.
    if !work.details.is_audit {
        let storage = &*storage::open(&work.details.output)?;
        check_claim(storage, work)?;
        for (number, name) in (1..).zip(&names) {
            store_one(storage, work, &folder.join(name), &path(work, name))?;
            work.progress.set_status(&format!("stored {number} files"));
        }
        // A job that resumes this one may use the same names, so they are removed only if the
        // output is published, and no other process will remove them.
        if publish::claimant(storage)?.is_none()
            && publish::publisher(storage)?.as_ref() == Some(&work.job_id)
        {
            let paths: Vec<String> = names.iter().map(|name| path(work, name)).collect();
            storage.remove(&paths.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
    }
    fs::remove_dir_all(&folder).map_err(failed)?;
    Ok(names)
}

/// Whether the files of a checkpoint all exist, undamaged.
pub(super) fn are_intact(
    storage: &dyn Storage,
    work: &Work,
    names: &[String],
) -> Result<bool, Error> {
    for name in names {
        let Some(mut file) = storage.open(&path(work, name))? else { return Ok(false) };
        let is_intact = ResultFile::is_intact(name, &mut file, &work.progress, &work.cancel);
        if !is_intact.context("cannot read its result")? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails if the job has ended, or has lost its output.
pub(super) fn check_claim(storage: &dyn Storage, work: &Work) -> Result<(), StorageError> {
    if publish::claimant(storage)?.as_ref() == Some(&work.job_id) {
        return Ok(());
    }
    let (location, reason) = (work.details.output.clone(), "it isn't this job's any more".into());
    Err(StorageError::Failed { location, reason })
}

/// Gives a file a second name, or a copy on a file system without hard links or on another one.
pub(super) fn link_or_copy(work: &Work, source: &Path, target: &Path) -> Result<(), TaskError> {
    let link = || {
        if fs::hard_link(source, target).is_err() {
            let (mut source, mut target) = (File::open(source)?, File::create(target)?);
            transfer::copy_hashed(&mut source, &mut target, &work.progress, &work.cancel)?;
        }
        match work.details.options.output.durability {
            Durability::Synced => File::open(target)?.sync_data(),
            Durability::Cached => Ok(()),
        }
    };
    link().map_err(|source| TaskError::Disk { path: target.to_owned(), action: "write", source })
}

/// Other attempts may store the same content under this name, so it must appear atomically.
fn store_one(storage: &dyn Storage, work: &Work, file: &Path, to: &str) -> Result<(), TaskError> {
    let Some(directory) = storage.directory() else {
        return Ok(storage.deliver(to, file, &work.progress, &work.cancel)?);
    };
    let from = publish::attempt_path(&format!("{}-{:x}", work.job_id, stdx::random_id()));
    let failed = |source| TaskError::Disk { path: file.to_owned(), action: "read", source };
    let bytes = fs::metadata(file).map_err(failed)?.len();
    if let Err(error) = link_or_copy(work, file, &directory.join(&from)) {
        storage.remove(&[&from])?;
        return Err(error);
    }
    Ok(storage.place(&[Move { from, to: to.to_owned(), bytes }])?)
}
