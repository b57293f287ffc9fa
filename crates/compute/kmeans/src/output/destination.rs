//! Where results go: a directory, or a prefix in an object store.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use mapreduce_data::storage;
use tempfile::TempDir;

use super::names::{Step, stale, steps};
use crate::job::JobError;

/// The place for one set of result files. For a store, they are first written to a temporary
/// directory.
#[derive(Debug)]
pub struct Destination {
    location: String,
    scratch: Option<TempDir>,
}

impl Destination {
    /// Opens a directory, or a URL (`s3://`, `gs://`, `az://`).
    ///
    /// # Errors
    ///
    /// If the URL is of no known store, the store refuses it, or there is no temporary directory.
    pub fn open(location: &str) -> Result<Self, JobError> {
        let store = storage::open(location).map_err(JobError::output(location))?;
        // A missing bucket must not be found only after the job. An outage may be over by then.
        if storage::is_remote(location)
            && let Err(error) = store.entries("", |_| true)
            && !error.is_passing()
        {
            return Err(JobError::output(location)(error));
        }
        let scratch = storage::is_remote(location).then(|| TempDir::with_prefix("kontiki-"));
        Ok(Self {
            location: location.to_owned(),
            scratch: scratch.transpose().map_err(JobError::output(location))?,
        })
    }

    /// The directory to write the files to.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.scratch.as_ref().map_or_else(|| Path::new(&self.location), TempDir::path)
    }

    /// Uploads these files of [`Self::directory`], if the destination is a store.
    ///
    /// # Errors
    ///
    /// If an upload fails. Each object is then either the old or the new one.
    pub fn publish(&self, files: &[PathBuf]) -> Result<(), JobError> {
        if self.scratch.is_none() {
            return Ok(());
        }
        self.upload(files)
            .map_err(|source| JobError::Write { path: PathBuf::from(&self.location), source })
    }

    fn upload(&self, files: &[PathBuf]) -> io::Result<()> {
        let name_of =
            |path: &PathBuf| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let names: Vec<String> = files.iter().map(name_of).collect();
        let store = storage::open(&self.location).map_err(io::Error::other)?;
        let is_new = |name: &str| names.iter().any(|new| new == name);
        let exists = |name: &str| store.open(name).map(|file| file.is_some());
        let stale = stale(is_new, exists).map_err(io::Error::other)?;
        let new: Vec<&str> = names.iter().map(String::as_str).collect();
        for step in steps(&new, &stale) {
            let (path, name) = match step {
                Step::Put(at) => (&files[at], new[at]),
                Step::Remove(name) => {
                    store.remove(&[name]).map_err(io::Error::other)?;
                    continue;
                }
            };
            let mut file = File::open(path)?;
            let upload = storage::upload(&self.location, name, file.metadata()?.len());
            let mut upload = upload.map_err(io::Error::other)?;
            io::copy(&mut file, &mut upload)?;
            upload.finish().map_err(io::Error::other)?;
        }
        Ok(())
    }
}
