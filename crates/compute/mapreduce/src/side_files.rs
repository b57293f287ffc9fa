//! Side files (`--file`): scripts and data that a streaming job ships to its workers.
//!
//! The client sends them with the job. The coordinator stages them next to the job's attempts in
//! the output location, which every worker can reach, and each attempt copies them into the working
//! directory of its programs. They are removed with the attempts when the job ends.
//!
//! A file that is too large for that, such as a model, is shipped empty. Each attempt replaces it by
//! a link to the client's path, which workers must reach as they do the inputs.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};

use mapreduce_data::storage::{Storage, StorageError};
use mapreduce_data::{Digest, FunctionSpec, StreamDigest, TaskError, settings};

use crate::coordinator::publish::attempt_path;
use crate::error::{Context as _, Error};
use crate::limits;
use crate::wire::v1::SideFile;

/// The name, absolute path, length and digest of a file that workers read in place.
type Linked = (String, PathBuf, u64, Digest);

/// Reads the files on the client, and returns the job with those that are linked instead.
pub(crate) fn read(
    function: FunctionSpec,
    paths: &[PathBuf],
) -> Result<(FunctionSpec, Vec<SideFile>), Error> {
    let (mut files, mut linked) = (Vec::new(), Vec::<Linked>::new());
    let mut room = limits::SIDE_FILES_BYTES_MAX as u64;
    // Smallest first, so that a model does not displace the scripts.
    let mut paths: Vec<&PathBuf> = paths.iter().collect();
    paths.sort_by_cached_key(|path| fs::metadata(path).map_or(0, |it| it.len()));
    for path in paths {
        let failed = || format!("cannot read --file {}", path.display());
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or("it has no UTF-8 file name").context(failed())?.to_owned();
        let (file, mut content) = (File::open(path).context(failed())?, Vec::new());
        let len = file.metadata().context(failed())?.len();
        if len > room {
            let absolute = std::path::absolute(path).context(failed())?;
            linked.push((name.clone(), absolute, len, digest(file).context(failed())?));
        } else {
            // A pipe has no length.
            file.take(room + 1).read_to_end(&mut content).context(failed())?;
            room = room.saturating_sub(content.len() as u64);
        }
        files.push(SideFile { name, content: content.into() });
    }
    check(&files)?;
    if linked.is_empty() {
        return Ok((function, files));
    }
    let linked = serde_json::to_string(&linked).context("the path of a --file is not UTF-8")?;
    Ok((function.with_setting(settings::LINKED_FILES, &linked), files))
}

fn digest(file: File) -> io::Result<Digest> {
    let (mut reader, mut digest) = (BufReader::with_capacity(1 << 20, file), StreamDigest::new());
    while let block @ [_, ..] = reader.fill_buf()? {
        let read = block.len();
        digest.update(block);
        reader.consume(read);
    }
    Ok(digest.finish())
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

/// Replaces the empty copies of large files in an attempt's directory by links.
pub(crate) fn link(function: &FunctionSpec, dir: &Path) -> Result<(), TaskError> {
    let Some(json) = function.setting(settings::LINKED_FILES) else { return Ok(()) };
    let failed = |path: &Path, source| TaskError::Disk {
        path: path.to_owned(),
        action: "reach the large side file",
        source,
    };
    let linked: Vec<Linked> = serde_json::from_str(json).map_err(|it| failed(dir, it.into()))?;
    for (name, target, len, _) in linked.iter().filter(|(name, ..)| is_name(name)) {
        let path = dir.join(settings::FILES_DIRECTORY).join(name);
        let linked = fs::metadata(target).and_then(|found| match found.len() == *len {
            true => fs::remove_file(&path).and_then(|()| symlink(target, &path)),
            false => Err(io::Error::other("its size has changed since the job was submitted")),
        });
        linked.map_err(|source| failed(target, source))?;
    }
    Ok(())
}

fn staged(number: usize) -> String {
    attempt_path(&format!("side-file-{number}"))
}

fn is_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && !name.contains(['/', '\0'])
}
