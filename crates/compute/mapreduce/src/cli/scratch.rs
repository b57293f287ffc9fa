//! Temporary directories of `run`, for the coordinator's state and intermediate data.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use mapreduce_data::storage::{Storage, make_directory};

use crate::cli::children;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};

/// Directories that [`Scratch::leave`] removes.
#[derive(Debug)]
pub(crate) struct Scratch {
    pub(crate) state: PathBuf,
    pub(crate) work: PathBuf,
    /// The parent directories that were created, innermost first; removed if empty.
    made: Vec<PathBuf>,
    /// The lock on an output directory, which excludes other runs while this process lives.
    lock: Lock,
}

impl Scratch {
    /// Creates the directories in the output directory, whose disk needs the space anyway;
    /// otherwise in `dir`, by default the system's temporary directory.
    pub(crate) fn take(storage: &dyn Storage, dir: Option<&Path>) -> Result<Self, Error> {
        let mut made = Vec::new();
        let mut place = None;
        let mut lock = Lock::None;
        if let Some(output) = storage.directory() {
            if output.exists() && !output.is_dir() {
                let output = output.display();
                return Err(Error::new(format!("the output {output} is not a directory")));
            }
            let meta = output.join(publish::META);
            made.push(meta.clone());
            if !output.exists() {
                made.push(output.to_path_buf());
            }
            lock = take_lock(output, &meta)?;
            place = Some(meta);
        }
        let place = match (place, dir) {
            (Some(meta), None) => meta,
            (_, dir) => {
                let base = dir.map_or_else(std::env::temp_dir, Path::to_path_buf);
                let own = base.join(format!("kontiki-mr-run-{:x}", stdx::random_id()));
                made.insert(0, own.clone());
                own
            }
        };
        let (state, work) = (place.join("state"), place.join("work"));
        // Left over from a run that was killed.
        children::remove(&state);
        if matches!(lock, Lock::Held(_)) {
            children::remove(&work);
        }
        files::make_private_dir(&work).context(format!("cannot create {}", work.display()))?;
        Ok(Self { state, work, made, lock })
    }

    /// Whether no other run can have written to the output meanwhile.
    pub(crate) const fn is_alone(&self) -> bool {
        matches!(self.lock, Lock::Held(_))
    }

    /// Removes the directories.
    pub(crate) fn leave(self) {
        children::remove(&self.state);
        children::remove(&self.work);
        for dir in &self.made {
            // Removes only empty directories, so output and a failed job's history stay.
            let _kept = fs::remove_dir(dir);
        }
    }
}

/// The lock that excludes other runs.
#[derive(Debug)]
enum Lock {
    /// The output isn't a directory, or is in a file system without locks.
    None,
    Held(#[expect(dead_code, reason = "it is let go when this is dropped")] File),
}

fn take_lock(output: &Path, meta: &Path) -> Result<Lock, Error> {
    make_directory(meta).context(format!("cannot create {}", meta.display()))?;
    let lock = File::open(meta).context(format!("cannot open {}", meta.display()))?;
    match lock.try_lock() {
        Ok(()) => Ok(Lock::Held(lock)),
        Err(TryLockError::WouldBlock) => {
            let output = output.display();
            Err(Error::new(format!("another job is writing to {output}"))
                .hint("wait for it to finish, or choose another --output"))
        }
        Err(TryLockError::Error(error)) => {
            tracing::info!(%error, "cannot lock the output directory against other runs");
            Ok(Lock::None)
        }
    }
}
