//! Replaces a set of files only after all the new ones are complete and on disk.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{names, write_error};
use crate::job::JobError;

/// New files in a hidden directory beside their targets. Dropping it discards them.
#[derive(Debug)]
pub(super) struct Staging {
    directory: TempDir,
    targets: Vec<PathBuf>,
    stale: Vec<PathBuf>,
}

impl Staging {
    pub(super) fn new(parent: &Path) -> Result<Self, JobError> {
        let directory = tempfile::Builder::new()
            .prefix(".kontiki-")
            .tempdir_in(parent);
        Ok(Self {
            directory: directory.map_err(write_error(parent))?,
            targets: Vec::new(),
            stale: Vec::new(),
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
        self.add(target, |file| {
            file.write_all(text.as_bytes()).map_err(write_error(target))
        })
    }

    /// Marks the results of an earlier run that the files added so far do not replace.
    pub(super) fn remove_stale(&mut self, directory: &Path) -> Result<(), JobError> {
        let is_new = |name: &str| self.targets.contains(&directory.join(name));
        let stale = names::stale(is_new, |name| directory.join(name).try_exists());
        let stale = stale.map_err(write_error(directory))?;
        self.stale = stale.iter().map(|name| directory.join(name)).collect();
        Ok(())
    }

    /// Renames the files into place and returns their paths.
    pub(super) fn commit(self) -> Result<Vec<PathBuf>, JobError> {
        for (at, target) in self.targets.iter().enumerate() {
            fs::rename(self.staged(at), target).map_err(write_error(target))?;
        }
        for path in &self.stale {
            match fs::remove_file(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed.map_err(write_error(path))?,
            }
        }
        Ok(self.targets)
    }

    fn staged(&self, at: usize) -> PathBuf {
        self.directory.path().join(at.to_string())
    }
}
