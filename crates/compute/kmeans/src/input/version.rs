//! Detects a local input that was replaced or rewritten during a job.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::SystemTime;

use crate::input::InputError;

/// A local file as it was inspected.
#[derive(Clone, Debug)]
pub(super) struct Version {
    path: String,
    inode: u64,
    len: u64,
    modified: SystemTime,
}

impl Version {
    /// `None` for an object, or a file that is gone: reading it reports that.
    pub(super) fn of(location: &str) -> Option<Self> {
        let found = fs::metadata(location).ok()?;
        Some(Self {
            path: location.to_owned(),
            inode: found.ino(),
            len: found.len(),
            modified: found.modified().ok()?,
        })
    }

    /// Fails if the rows that the job has read may have changed. Appended ones are never read.
    pub(super) fn check(&self) -> Result<(), InputError> {
        let is_same = |now: Self| {
            (now.modified, now.len) == (self.modified, self.len)
                || (now.inode == self.inode && now.len > self.len)
        };
        if Self::of(&self.path).is_none_or(is_same) {
            return Ok(());
        }
        let what = "it changed during the job, so its ids may not match the clusters";
        Err(InputError::file(&self.path, what))
    }
}
