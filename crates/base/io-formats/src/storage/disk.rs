//! Atomic, durable creation and replacement of small files.
//!
//! A file's name is durable only after its directory is synced. The same applies to the directory's
//! own name.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use crate::storage::Created;

/// Creates a file with this content unless it exists.
pub(super) fn create(path: &Path, content: &[u8]) -> io::Result<Created> {
    if path.try_exists()? {
        // The file's creator may not have synced the directory.
        sync_directory_of(path)?;
        return Ok(Created::Existed);
    }
    let temporary = write_beside(path, content)?;
    let linked = match fs::hard_link(&temporary, path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(Created::Existed),
        other => other.map(|()| Created::New),
    };
    fs::remove_file(&temporary)?;
    let created = linked?;
    sync_directory_of(path)?;
    Ok(created)
}

/// Creates or replaces a file with this content.
pub(super) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = write_beside(path, content)?;
    fs::rename(&temporary, path)?;
    sync_directory_of(path)
}

/// Durably writes a temporary file with a unique name next to `path`.
fn write_beside(path: &Path, content: &[u8]) -> io::Result<PathBuf> {
    if let Some(parent) = path.parent() {
        make_directory(parent)?;
    }
    let random = stdx::random_id();
    let temporary = path.with_extension(format!("tmp-{random:x}"));
    let written = File::create(&temporary).and_then(|mut file| {
        file.write_all(content)?;
        file.sync_data()
    });
    if let Err(error) = written {
        // On a full disk, each attempt would otherwise leave a temporary file.
        let _kept = fs::remove_file(&temporary);
        return Err(error);
    }
    Ok(temporary)
}

/// Durably creates a directory and its parents.
///
/// # Errors
///
/// When one can't be made.
pub fn make_directory(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        make_directory(parent)?;
    }
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        other => other?,
    }
    match sync_directory_of(path) {
        // Creating an entry needs fewer permissions than opening the directory to sync it. The OS
        // then decides when it is flushed.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        other => other,
    }
}

/// Syncs the parent directory, which makes the name of `path` durable.
pub(super) fn sync_directory_of(path: &Path) -> io::Result<()> {
    match path.parent() {
        None => Ok(()),
        Some(parent) if parent.as_os_str().is_empty() => sync_directory(Path::new(".")),
        Some(parent) => sync_directory(parent),
    }
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
