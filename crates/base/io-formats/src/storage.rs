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
pub use objects::{Upload, explain, explained, in_memory};

use crate::progress::{Cancel, Progress};
use directory::Directory;

/// The storage for a job's output. Calls block.
pub trait Storage: fmt::Debug + Send + Sync {
    /// The path or URL, for display.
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

    /// Lists all direct entries of a folder, in a time that does not depend on the size of its
    /// subfolders. Internal.
    ///
    /// # Errors
    ///
    /// If it cannot be listed.
    fn children(&self, folder: &str) -> Result<Vec<String>, StorageError> {
        self.entries(folder, |_| false)
    }

    /// Opens a file; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    fn open(&self, name: &str) -> Result<Option<Box<dyn Read>>, StorageError>;

    /// Whether a file exists. It transfers none of the content. Internal.
    ///
    /// # Errors
    ///
    /// If that cannot be determined.
    fn exists(&self, name: &str) -> Result<bool, StorageError> {
        Ok(self.open(name)?.is_some())
    }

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

    /// The path at which to write a large file before [`Self::deliver`]: its final location if
    /// possible, else in the directory `scratch`.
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

    /// Removes files. Missing files are ignored.
    ///
    /// # Errors
    ///
    /// If a file cannot be removed.
    fn remove(&self, names: &[&str]) -> Result<(), StorageError>;

    /// Removes a folder recursively.
    ///
    /// # Errors
    ///
    /// If an entry cannot be removed.
    fn remove_folder(&self, folder: &str) -> Result<(), StorageError>;
}

/// The result of [`Storage::create`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Created {
    /// The file is new.
    New,
    /// The file already existed, and is unchanged.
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

/// Whether a location is in an object store, to which results are uploaded.
#[must_use]
pub fn is_remote(location: &str) -> bool {
    ["s3://", "gs://", "az://"].iter().any(|scheme| location.starts_with(scheme))
}

/// Opens an output location: a path, or the URL of a prefix in an object store. It creates nothing
/// and sends no request.
///
/// # Errors
///
/// If the URL is invalid, or the environment does not configure access to the store.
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

/// An upload in progress. Uninhabited in a build without the feature `objects`.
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
    /// Completes the object, unless it exists.
    ///
    /// # Errors
    ///
    /// Never: the type is uninhabited.
    pub fn finish_new(self) -> Result<Created, StorageError> {
        match self {}
    }

    /// Sends all parts.
    ///
    /// # Errors
    ///
    /// Never: the type is uninhabited.
    pub fn send_rest(&mut self) -> Result<(), StorageError> {
        match *self {}
    }

    /// Completes the object.
    ///
    /// # Errors
    ///
    /// Never: the type is uninhabited.
    pub fn finish(self) -> Result<(), StorageError> {
        match self {}
    }
}

/// Starts uploading an object to a folder of a store.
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
