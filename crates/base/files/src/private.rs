//! Directories and files that only their owner can access: data, password hashes, keys.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use crate::Staged;

const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// Permission bits of users who are neither the owner nor in the group. Group access is left to
/// the administrator: Kubernetes' `fsGroup` and backup agents rely on it.
const OTHERS: u32 = 0o007;

/// Like [`make_dir`](crate::make_dir), but creates `dir` itself with mode 0700. An existing
/// directory keeps its mode, and a warning is logged if every user can access it.
///
/// # Errors
///
/// Returns the operating system's error.
pub fn make_private_dir(dir: &Path) -> io::Result<()> {
    crate::make_dir_with_mode(dir, DIR_MODE)?;
    let mode = fs::metadata(Path::new(".").join(dir))?.permissions().mode();
    if mode & OTHERS != 0 {
        let (dir, mode) = (dir.display(), mode & 0o777);
        tracing::warn!(
            "{dir} is accessible to every user of this machine (mode {mode:o}): run `chmod 700 {dir}`"
        );
    }
    Ok(())
}

/// Like [`replace`](crate::replace), but the file has mode 0600 before any content is written.
///
/// # Errors
///
/// As [`replace`](crate::replace).
pub fn replace_private(file: &Path, content: &[u8]) -> io::Result<()> {
    crate::publish([Staged::private(file, content)?])
}

impl Staged {
    /// Like [`Self::new`], with mode 0600.
    ///
    /// # Errors
    ///
    /// The operating system's error.
    pub fn private(file: &Path, content: &[u8]) -> io::Result<Self> {
        let temporary = file.with_extension("secret");
        // A file left by a crash may have another mode, or be open in another process.
        match fs::remove_file(&temporary) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        let mut options = File::options();
        options.write(true).create_new(true).mode(FILE_MODE);
        Self::fill(options.open(&temporary)?, temporary, file, content)
    }
}

/// Opens a file for writing without truncating it, and restricts it to its owner (mode 0600).
///
/// # Errors
///
/// Returns the operating system's error.
pub fn open_private(file: &Path) -> io::Result<File> {
    let existed = file.exists();
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    let opened = options.mode(FILE_MODE).open(file)?;
    // File systems without permissions (FAT, some network mounts) refuse `chmod`.
    if existed && let Err(error) = opened.set_permissions(Permissions::from_mode(FILE_MODE)) {
        tracing::warn!("cannot restrict {} to its owner: {error}", file.display());
    }
    Ok(opened)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_the_new_directory_itself_is_private() {
        let root = tempfile::tempdir().unwrap();
        let (usual, private) = (root.path().join("usual"), root.path().join("parent/data"));
        fs::create_dir(&usual).unwrap();
        make_private_dir(&private).unwrap();
        assert_eq!(mode(&private), 0o700);
        assert_eq!(mode(&root.path().join("parent")), mode(&usual));
        fs::set_permissions(&usual, Permissions::from_mode(0o755)).unwrap();
        make_private_dir(&usual).unwrap();
        assert_eq!(mode(&usual), 0o755);
    }

    #[test]
    fn private_files_do_not_inherit_the_mode_of_leftovers() {
        let root = tempfile::tempdir().unwrap();
        let [key, staged, part] = ["key", "key.secret", "part"].map(|it| root.path().join(it));
        for leftover in [&key, &staged, &part] {
            fs::write(leftover, "old").unwrap();
            fs::set_permissions(leftover, Permissions::from_mode(0o644)).unwrap();
        }
        replace_private(&key, b"new").unwrap();
        assert_eq!(fs::read(&key).unwrap(), b"new");
        open_private(&part).unwrap();
        open_private(&staged).unwrap();
        assert_eq!([&key, &staged, &part].map(|it| mode(it)), [0o600; 3]);
    }
}
