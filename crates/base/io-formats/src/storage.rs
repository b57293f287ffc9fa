//! Output storage: a directory, or a prefix in an object store.
//!
//! [`Storage`] gives the same guarantees for both: files appear atomically, and completed calls are
//! durable. The publishing protocol is written once on top of it.
//!
//! Names are relative to the output, with `/` between folders. A folder exists while it is not
//! empty.

mod directory;
mod disk;
mod error;
#[cfg(feature = "objects")]
mod objects;

use core::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use disk::make_directory;
pub use error::StorageError;
#[cfg(feature = "objects")]
pub use objects::{Upload, explain, in_memory};

use crate::progress::{Cancel, Progress};
use directory::Directory;

/// A place for a job's output. Calls block.
pub trait Storage: fmt::Debug + Send + Sync {
    /// As people write it.
    fn location(&self) -> &str;

    /// The directory, if it is one.
    fn directory(&self) -> Option<&Path>;

    /// Lists a folder's direct entries, stopping at the first name for which `is_last` holds: a
    /// bucket may hold millions of others.
    ///
    /// # Errors
    ///
    /// If it cannot be listed.
    fn entries(&self, folder: &str, is_last: fn(&str) -> bool)
    -> Result<Vec<String>, StorageError>;

    /// Opens a file; none if it doesn't exist.
    ///
    /// # Errors
    ///
    /// When it can't be read.
    fn open(&self, name: &str) -> Result<Option<Box<dyn Read>>, StorageError>;

    /// Creates a small file unless it exists. Of concurrent callers, exactly one succeeds.
    ///
    /// # Errors
    ///
    /// If the write fails; it may still have taken effect.
    fn create(&self, name: &str, content: &[u8]) -> Result<Created, StorageError>;

    /// Writes a small file, replacing any existing one.
    ///
    /// # Errors
    ///
    /// If the write fails; it may still have taken effect.
    fn replace(&self, name: &str, content: &[u8]) -> Result<(), StorageError>;

    /// Where a large file is written before [`Self::deliver`]: in its place if that is possible,
    /// else in the directory `scratch`.
    fn draft(&self, name: &str, scratch: &Path) -> PathBuf;

    /// Atomically publishes a file that was written at its [`Self::draft`].
    ///
    /// # Errors
    ///
    /// If that fails or is cancelled. The file is then either absent or complete.
    fn deliver(
        &self,
        name: &str,
        draft: &Path,
        progress: &Progress,
        cancel: &Cancel,
    ) -> Result<(), StorageError>;

    /// Renames files to their final names. It is idempotent, also after an interruption. The old
    /// names may remain.
    ///
    /// # Errors
    ///
    /// If a file cannot be renamed, or exists under neither name.
    fn place(&self, moves: &[Move]) -> Result<(), StorageError>;

    /// Removes files. Those that don't exist are removed already.
    ///
    /// # Errors
    ///
    /// When one can't be removed.
    fn remove(&self, names: &[&str]) -> Result<(), StorageError>;

    /// Removes a folder and all that is in it.
    ///
    /// # Errors
    ///
    /// When something can't be removed.
    fn remove_folder(&self, folder: &str) -> Result<(), StorageError>;
}

/// The result of [`Storage::create`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Created {
    /// The file is new.
    New,
    /// There was one, and it is as it was.
    Existed,
}

/// A file to rename.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Move {
    /// Its current name.
    pub from: String,
    /// Its new name.
    pub to: String,
    /// Its size, which an existing file under the new name must match.
    pub bytes: u64,
}

/// Whether a place is an object store, to which results are uploaded.
#[must_use]
pub fn is_remote(location: &str) -> bool {
    ["s3://", "gs://", "az://"]
        .iter()
        .any(|scheme| location.starts_with(scheme))
}

/// Opens a place for output: a path, or the URL of a prefix in an object store. Nothing is created,
/// and no store is asked.
///
/// # Errors
///
/// When the URL can't be understood, or the environment doesn't say how to reach the store.
pub fn open(location: &str) -> Result<Arc<dyn Storage>, StorageError> {
    if is_remote(location) {
        return open_objects(location);
    }
    if location.contains("://") {
        return Err(StorageError::Unsupported {
            location: location.to_owned(),
            reason: "output goes to a directory, or to s3://, gs:// or az://".to_owned(),
        });
    }
    Ok(Arc::new(Directory::new(location)))
}

/// Starts uploading an object of about `bytes` bytes to a folder of a store. It appears once it is
/// finished.
///
/// # Errors
///
/// As [`open`].
#[cfg(feature = "objects")]
pub fn upload(folder: &str, name: &str, bytes: u64) -> Result<Upload, StorageError> {
    Upload::begin(folder, name, bytes)
}

#[cfg(feature = "objects")]
fn open_objects(location: &str) -> Result<Arc<dyn Storage>, StorageError> {
    Ok(Arc::new(objects::Objects::open(location)?))
}

#[cfg(not(feature = "objects"))]
fn open_objects(location: &str) -> Result<Arc<dyn Storage>, StorageError> {
    Err(StorageError::Unsupported {
        location: location.to_owned(),
        reason: "this build writes to no object stores: it was built without the feature `objects`"
            .to_owned(),
    })
}

/// An upload in progress: none, in a build without the feature `objects`.
#[cfg(not(feature = "objects"))]
#[derive(Debug)]
pub enum Upload {}

#[cfg(not(feature = "objects"))]
impl std::io::Write for Upload {
    fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
        match *self {}
    }

    fn flush(&mut self) -> std::io::Result<()> {
        match *self {}
    }
}

#[cfg(not(feature = "objects"))]
impl Upload {
    /// Completes the object.
    ///
    /// # Errors
    ///
    /// Never: there is none.
    pub fn finish(self) -> Result<(), StorageError> {
        match self {}
    }
}

/// Begins an object in a folder of a store.
///
/// # Errors
///
/// Always, in a build without the feature `objects`.
#[cfg(not(feature = "objects"))]
pub fn upload(folder: &str, _: &str, _: u64) -> Result<Upload, StorageError> {
    open_objects(folder).map(|_| unreachable!("it opens none"))
}

#[cfg(test)]
mod tests;
