//! A minimal file system abstraction, so that tests can inject crashes.
//!
//! Paths are relative to the log's directory, with `/` as the separator.

mod memory;
mod real;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use memory::{CrashPlan, MemoryDisk};
pub use real::RealDisk;

/// A directory of files.
pub trait Disk: Send + Sync + fmt::Debug {
    /// The directory's path, for messages.
    fn root(&self) -> &Path;

    /// The sorted names in a directory (`""` for the root). Omits names that are not UTF-8.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Creates a directory unless it exists.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn create_dir(&self, dir: &str) -> io::Result<()>;

    /// Creates an empty file, truncating any existing one.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a file for reading and writing.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file, replacing any existing one. Durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals in a directory durable.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;

    /// The full path of a name, for messages.
    fn path(&self, name: &str) -> PathBuf {
        self.root().join(name)
    }
}

/// An open file.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Its length in bytes.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn size(&self) -> io::Result<u64>;

    /// Reads up to `buf.len()` bytes; 0 only at the end of the file.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `buf`.
    ///
    /// # Errors
    ///
    /// The operating system's error; some bytes may then be written and some not.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;

    /// Reserves blocks through `bytes` and makes the file at least that long.
    ///
    /// # Errors
    ///
    /// The operating system's error; [`io::ErrorKind::StorageFull`] if there is no room.
    fn allocate(&self, bytes: u64) -> io::Result<()>;

    /// Drops the file from the page cache. After a failed sync, rewriting the same range is useless
    /// without this: ext4 still treats the allocated blocks as written, and reads them as zeros.
    ///
    /// Unsynced data may be lost: the caller must rewrite what it needs.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    fn forget_cache(&self) -> io::Result<()>;

    /// Makes everything written so far durable (`fdatasync`).
    ///
    /// # Errors
    ///
    /// The operating system's error. The call must not be retried.
    fn sync_data(&self) -> io::Result<()>;
}

/// Reads until `buf` is full or the file ends. Returns the number of bytes read.
pub(crate) fn read_full_at(file: &dyn DiskFile, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buf.len() {
        match file.read_at(&mut buf[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(filled)
}

/// The whole content of a small file.
pub(crate) fn read_all(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
    let mut content = vec![0; size];
    let filled = read_full_at(file, &mut content, 0)?;
    content.truncate(filled);
    Ok(content)
}

/// Replaces a file atomically: a crash leaves either the old or the new content.
pub(crate) fn replace_file(
    disk: &dyn Disk,
    name: &str,
    content: &[u8],
) -> io::Result<Arc<dyn DiskFile>> {
    let staged = format!("{name}.tmp");
    let file = disk.create(&staged)?;
    file.write_all_at(content, 0)?;
    file.sync_data()?;
    disk.rename(&staged, name)?;
    disk.sync_dir(parent(name))?;
    Ok(file)
}

/// The directory part of a name.
pub(crate) fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(dir, _)| dir)
}
