//! Replaces a set of files only after all the new ones are complete and on disk.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::names::{self, Step};
use super::write_error;
use crate::job::JobError;

/// Writes a text file. A regular file in a writable directory is replaced only by a complete one.
///
/// # Errors
///
/// If it cannot be written.
pub fn write_text(path: &Path, text: &str) -> Result<(), JobError> {
    write_file(path, |file| file.write_all(text.as_bytes()).map_err(write_error(path)))
}

/// As [`write_text`], for any content.
pub(super) fn write_file(
    path: &Path,
    write: impl Fn(&mut File) -> Result<(), JobError>,
) -> Result<(), JobError> {
    let in_place = || write(&mut File::create(path).map_err(write_error(path))?);
    let old = fs::symlink_metadata(path).ok();
    // A link, a pipe or a device must stay what it is.
    if old.as_ref().is_some_and(|it| !it.is_file() || it.nlink() > 1) {
        return in_place();
    }
    let mut staging = match Staging::new(path.parent().unwrap_or(path)) {
        Err(JobError::Write { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
            return in_place();
        }
        staging => staging?,
    };
    staging.add(path, |file| {
        let kept = old.map_or(Ok(()), |old| file.set_permissions(old.permissions()));
        kept.map_err(write_error(path))?;
        write(file)
    })?;
    staging.commit().map(drop)
}

/// New files in a hidden directory beside their targets. Dropping it discards them.
#[derive(Debug)]
pub(super) struct Staging {
    directory: TempDir,
    targets: Vec<PathBuf>,
    /// The directory of an earlier run, and its files that are not replaced.
    stale: (PathBuf, Vec<&'static str>),
}

impl Staging {
    pub(super) fn new(parent: &Path) -> Result<Self, JobError> {
        let directory = tempfile::Builder::new().prefix(".kontiki-").tempdir_in(parent);
        Ok(Self {
            directory: directory.map_err(write_error(parent))?,
            targets: Vec::new(),
            stale: Default::default(),
        })
    }

    /// Writes the file that will replace `target`.
    pub(super) fn add(
        &mut self,
        target: &Path,
        write: impl FnOnce(&mut File) -> Result<(), JobError>,
    ) -> Result<(), JobError> {
        // Otherwise its rename would fail after others have succeeded.
        if target.is_dir() {
            return Err(write_error(target)(ErrorKind::IsADirectory.into()));
        }
        let mut file =
            File::create(self.staged(self.targets.len())).map_err(write_error(target))?;
        write(&mut file)?;
        file.sync_all().map_err(write_error(target))?;
        self.targets.push(target.to_path_buf());
        Ok(())
    }

    pub(super) fn add_text(&mut self, target: &Path, text: &str) -> Result<(), JobError> {
        self.add(target, |file| file.write_all(text.as_bytes()).map_err(write_error(target)))
    }

    /// Marks the results of an earlier run that the files added so far do not replace.
    pub(super) fn remove_stale(&mut self, directory: &Path) -> Result<(), JobError> {
        let is_new = |name: &str| self.targets.contains(&directory.join(name));
        let stale = names::stale(is_new, |name| directory.join(name).try_exists());
        let stale = stale.map_err(write_error(directory))?;
        self.stale = (directory.to_path_buf(), stale);
        Ok(())
    }

    /// Renames the files into place and returns their paths.
    pub(super) fn commit(self) -> Result<Vec<PathBuf>, JobError> {
        let (directory, stale) = &self.stale;
        // A file that the user has named is none of a run's.
        let new = self.targets.iter().map(|target| {
            let name = target.strip_prefix(directory).ok().filter(|_| self.targets.len() > 1);
            name.and_then(Path::to_str).unwrap_or_default()
        });
        for step in names::steps(&new.collect::<Vec<_>>(), stale) {
            match step {
                Step::Put(at) => {
                    let target = &self.targets[at];
                    fs::rename(self.staged(at), target).map_err(write_error(target))?;
                }
                Step::Remove(name) => match fs::remove_file(directory.join(name)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    removed => removed.map_err(write_error(&directory.join(name)))?,
                },
            }
        }
        Ok(self.targets)
    }

    fn staged(&self, at: usize) -> PathBuf {
        self.directory.path().join(at.to_string())
    }
}
