//! File operations for disaster recovery: copy, truncate, rename.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::SurvivorError;

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SurvivorError {
    move |source| SurvivorError::Io { action, path: path.to_path_buf(), source }
}

/// Whether a directory is missing or empty.
pub(super) fn is_free(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut names) => names.next().is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// The path, without symbolic links, at which a rename can replace an empty directory.
pub(super) fn replaceable(dir: &Path) -> Result<PathBuf, SurvivorError> {
    let real = match dir.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(dir.to_path_buf()),
        real => real.map_err(failed("read", dir))?,
    };
    let metadata = |path: &Path| fs::metadata(path).map_err(failed("read", path));
    if metadata(&real)?.dev() != metadata(&real.join(".."))?.dev() {
        let reason = io::Error::other("it is a mount point; name a new directory inside it");
        return Err(failed("replace", dir)(reason));
    }
    Ok(real)
}

/// Creates a directory durably.
pub(super) fn make_dir(dir: &Path) -> Result<(), SurvivorError> {
    files::make_dir(dir).map_err(failed("make", dir))
}

/// Removes a directory, if it exists.
pub(super) fn remove(dir: &Path) -> Result<(), SurvivorError> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed("remove", dir)(error)),
        _ => Ok(()),
    }
}

/// Renames a directory durably.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), SurvivorError> {
    let renamed = fs::rename(from, to).and_then(|()| files::sync_names_around(to));
    renamed.map_err(failed("make", to))
}

/// Copies a directory durably, if it exists.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), SurvivorError> {
    let names = match fs::read_dir(from) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        names => names.map_err(failed("read", from))?,
    };
    fs::create_dir(to).map_err(failed("make", to))?;
    for name in names {
        let name = name.map_err(failed("read", from))?;
        let (source, target) = (name.path(), to.join(name.file_name()));
        if name.file_type().map_err(failed("read", &source))?.is_dir() {
            copy(&source, &target)?;
        } else if !is_spare(&source) {
            let copied = fs::copy(&source, &target).and_then(|_| File::open(&target)?.sync_all());
            copied.map_err(failed("copy", &source))?;
        }
    }
    let synced = File::open(to).and_then(|dir| dir.sync_all());
    synced.map_err(failed("make", to))
}

/// Whether a file is a spare log segment, which holds no data.
fn is_spare(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("spare-")
}

/// Truncates a log at a corrupt offset, so that it ends as after a crash. Returns false if that
/// cannot help.
pub(super) fn cut(file: &Path, at: u64) -> Result<bool, SurvivorError> {
    let is_segment = file.extension().is_some_and(|it| it == "wal");
    let is_text = file.file_name().is_some_and(|it| it == "logs.txt");
    if !is_segment && !is_text {
        return Ok(false);
    }
    if is_segment {
        // File names are numbered, so later files sort higher.
        let dir = file.parent().unwrap_or_else(|| Path::new("."));
        for name in fs::read_dir(dir).map_err(failed("read", dir))? {
            let other = name.map_err(failed("read", dir))?.path();
            let is_segment = other.extension().is_some_and(|it| it == "wal");
            if is_segment && (*other > *file || at == 0 && other == file) {
                fs::remove_file(&other).map_err(failed("remove", &other))?;
            }
        }
    }
    let Ok(open) = File::options().write(true).open(file) else {
        return Ok(at == 0);
    };
    let cut = open.metadata().and_then(|found| {
        open.set_len(at)?;
        // A segment keeps its length: new records overwrite the zeroed tail.
        open.set_len(if is_segment { found.len() } else { at })
    });
    cut.map_err(failed("cut", file))?;
    Ok(true)
}
