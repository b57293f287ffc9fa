//! Internal: crash-safe creation of directories and small files, private files, and paced I/O for
//! large ones. It also reads the process's memory limit from the kernel's files.
//!
//! A file's name is part of its directory, and is lost in a power failure unless that directory is
//! synced. Every function here that creates or renames something also syncs its parent.

mod memory_limit;
mod paced;
mod private;
pub mod restoring;

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

pub use memory_limit::memory_limit;
pub use paced::{PIECE_BYTES, let_go, rest};
pub use private::{make_private_dir, open_private, replace_private};

/// The mode of a directory that only the umask restricts.
const DEFAULT_DIR_MODE: u32 = 0o777;

/// Durably creates a directory and its missing parents.
///
/// # Errors
///
/// The operating system's error.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    make_dir_with_mode(dir, DEFAULT_DIR_MODE)
}

/// `mode` applies to `dir` itself, not to its parents.
fn make_dir_with_mode(dir: &Path, mode: u32) -> io::Result<()> {
    let known = dir.ancestors().find(|dir| is_here(dir) || dir.is_dir());
    let known = known.unwrap_or_else(|| Path::new(""));
    // Another process may have just created it without syncing.
    match sync_names_around(known) {
        // This process has created nothing in a directory that is unreadable or read-only.
        Err(error) if is_closed(&error) => {}
        synced => synced?,
    }
    let mut missing: Vec<_> = dir.ancestors().take_while(|dir| *dir != known).collect();
    while let Some(dir) = missing.pop() {
        let mode = if missing.is_empty() { mode } else { DEFAULT_DIR_MODE };
        match DirBuilder::new().mode(mode).create(dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
            made => made?,
        }
        sync_names_around(dir)?;
    }
    Ok(())
}

/// Atomically creates or replaces a small file: a power loss leaves either the old or the new
/// content.
///
/// # Errors
///
/// The operating system's error. The old content is then intact, unless the last step failed.
pub fn replace(file: &Path, content: &[u8]) -> io::Result<()> {
    publish([Staged::new(file, content)?])
}

/// A file's next content, durable under a temporary name. Dropping it removes that.
#[derive(Debug)]
pub struct Staged {
    /// `None` once it is renamed.
    temporary: Option<PathBuf>,
    file: PathBuf,
}

impl Staged {
    /// Writes the content beside `file`.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    pub fn new(file: &Path, content: &[u8]) -> io::Result<Self> {
        let temporary = file.with_extension("new");
        Self::fill(File::create(&temporary)?, temporary, file, content)
    }

    fn fill(mut out: File, temporary: PathBuf, file: &Path, content: &[u8]) -> io::Result<Self> {
        let staged = Self { temporary: Some(temporary), file: file.to_owned() };
        out.write_all(content)?;
        out.sync_all()?;
        Ok(staged)
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // The error that led here is the more useful one.
        let _left = self.temporary.as_ref().map(fs::remove_file);
    }
}

/// Replaces files that belong together. No data is written or synced between their renames, so
/// only a crash at that moment leaves old and new ones.
///
/// # Errors
///
/// The operating system's error.
pub fn publish<const N: usize>(mut files: [Staged; N]) -> io::Result<()> {
    for staged in &mut files {
        if let Some(temporary) = &staged.temporary {
            fs::rename(temporary, &staged.file)?;
        }
        staged.temporary = None;
    }
    files.iter().try_for_each(|it| sync_names_around(&it.file))
}

/// Syncs the parent directory of a path, which makes its entries durable.
///
/// # Errors
///
/// The operating system's error.
pub fn sync_names_around(path: &Path) -> io::Result<()> {
    let around = match path.parent() {
        Some(dir) if !is_here(dir) => dir,
        Some(_) => Path::new("."),
        // The root or the current directory, which cannot be new.
        None => return Ok(()),
    };
    File::open(around)?.sync_all()
}

/// Whether an error means that this process can never sync the directory. Read-only file systems do
/// not support syncing.
fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::InvalidInput
    )
}

/// Whether a path is the current directory, as `Path::parent` represents it.
fn is_here(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_made_with_its_parents_and_may_be_there() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b/c");
        for _ in 0..2 {
            make_dir(&deep).unwrap();
            assert!(deep.is_dir());
        }
        make_dir(Path::new(".")).unwrap();
        make_dir(Path::new("")).unwrap();
        make_dir(Path::new("/")).unwrap();
    }

    #[test]
    fn a_file_in_the_way_of_a_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        replace(&file, b"old").unwrap();
        make_dir(&file).unwrap_err();
        make_dir(&file.join("below")).unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), b"old");
    }

    #[test]
    fn a_replaced_file_has_the_new_content_and_leaves_nothing_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("NAME");
        for content in [&b"a long first content"[..], b"new"] {
            replace(&file, content).unwrap();
            assert_eq!(fs::read(&file).unwrap(), content);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
