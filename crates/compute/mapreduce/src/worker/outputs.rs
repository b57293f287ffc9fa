//! The map output that this worker stores and serves.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use mapreduce_core::{AttemptId, WorkerId};
use mapreduce_data::Extent;

/// An attempt of a job.
pub(crate) type Key = (String, AttemptId);

/// A worker's own directory below the configured one.
pub(crate) fn worker_dir(root: &Path, worker: WorkerId) -> PathBuf {
    root.join(format!("worker-{:x}", worker.0))
}

/// An attempt's directory below its worker's.
pub(crate) fn attempt_dir(worker_dir: &Path, (job, attempt): &Key) -> PathBuf {
    worker_dir.join(job).join(attempt.to_string())
}

/// The output of one map attempt.
#[derive(Clone, Debug)]
pub(crate) struct Output {
    pub(crate) file: PathBuf,
    pub(crate) extents: Vec<Extent>,
}

/// All map outputs of this worker.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    by_attempt: Mutex<HashMap<Key, Output>>,
}

impl Outputs {
    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Output>> {
        // A panic elsewhere can't leave the table half changed.
        self.by_attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn insert(&self, key: Key, output: Output) {
        self.lock().insert(key, output);
    }

    pub(crate) fn remove(&self, key: &Key) {
        self.lock().remove(key);
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.lock().contains_key(key)
    }

    pub(crate) fn remove_job(&self, job: &str) {
        self.lock().retain(|(of, _), _| of != job);
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        self.lock().keys().cloned().collect()
    }

    /// Opens an output file, positioned at a partition's extent, and returns both.
    pub(crate) fn open(
        &self,
        key: &Key,
        partition: u32,
    ) -> std::io::Result<Option<(File, Extent)>> {
        let found = self.lock().get(key).and_then(|output| {
            let extent = *output.extents.get(partition as usize)?;
            Some((output.file.clone(), extent))
        });
        let Some((path, extent)) = found else {
            return Ok(None);
        };
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(extent.offset))?;
        Ok(Some((file, extent)))
    }
}
