//! Side files (`--file`): scripts and data that a streaming job ships to its workers.
//!
//! The client sends them with the job. The coordinator stages them next to the job's attempts in
//! the output location, which every worker can reach, and each attempt copies them into the working
//! directory of its programs. They are removed with the attempts when the job ends.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use mapreduce_data::storage::{Storage, StorageError};
use mapreduce_data::{FunctionSpec, TaskError, settings};

use crate::coordinator::publish::attempt_path;
use crate::error::{Context as _, Error};
use crate::limits;
use crate::wire::v1::SideFile;

/// Reads the files on the client.
pub(crate) fn read(paths: &[PathBuf]) -> Result<Vec<SideFile>, Error> {
    let read = |path: &PathBuf| {
        let failed = || format!("cannot read --file {}", path.display());
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or("it has no UTF-8 file name").context(failed())?;
        let mut content = Vec::new();
        let file = File::open(path).context(failed())?;
        let mut file = file.take(limits::SIDE_FILES_BYTES_MAX as u64 + 1);
        file.read_to_end(&mut content).context(failed())?;
        let (name, content) = (name.to_owned(), content.into());
        Ok(SideFile { name, content })
    };
    let files = paths.iter().map(read).collect::<Result<Vec<_>, Error>>()?;
    check(&files)?;
    Ok(files)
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
            "a job may ship at most {count} files, {size} MiB in total"
        ))
        .hint("put large files on storage that every worker can read"));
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

/// Copies the staged files with these names into an attempt's directory.
pub(crate) fn fetch(storage: &dyn Storage, names: &str, dir: &Path) -> Result<(), TaskError> {
    let dir = dir.join(settings::FILES_DIRECTORY);
    for (number, name) in names.split('/').enumerate() {
        let source = storage.open(&staged(number))?.filter(|_| is_name(name));
        let mut source = source.ok_or_else(|| StorageError::Failed {
            location: storage.location().to_owned(),
            reason: format!("the side file {name} is missing: can this worker reach the output?"),
        })?;
        let path = dir.join(name);
        let copied = fs::create_dir_all(&dir).and_then(|()| {
            let mut options = OpenOptions::new();
            options.write(true).create(true).truncate(true).mode(0o700);
            io::copy(&mut source, &mut options.open(&path)?)
        });
        let action = "copy a side file to";
        copied.map_err(|source| TaskError::Disk { path, action, source })?;
    }
    Ok(())
}

fn staged(number: usize) -> String {
    attempt_path(&format!("side-file-{number}"))
}

fn is_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && !name.contains(['/', '\0'])
}
