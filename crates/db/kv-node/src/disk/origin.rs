//! Tells a data directory from a copy of it.
//!
//! ```text
//! ORIGIN    kontiki-origin 1 | the file's own inode number and time of creation
//! ```
//!
//! A copy of the file has another inode or time, whereas `mv` and `chown` change neither. Every start
//! makes a new file, so an earlier version that is copied over it does not match either. A directory
//! without the file is trusted. A snapshot of a block device cannot be told from its original.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

pub(crate) const FILE: &str = "ORIGIN";

fn description(file: &File) -> io::Result<String> {
    let metadata = file.metadata()?;
    // Some file systems record no such time.
    let created = metadata.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    Ok(format!("kontiki-origin 1\n{} {}\n", metadata.ino(), created.unwrap_or_default().as_nanos()))
}

pub(crate) fn is_copy(dir: &Path) -> io::Result<bool> {
    match File::open(dir.join(FILE)) {
        Ok(file) => Ok(fs::read(dir.join(FILE))? != description(&file)?.as_bytes()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Records that the directory has this node's latest state.
pub(crate) fn renew(dir: &Path) -> io::Result<()> {
    let (staged, path) = (dir.join("ORIGIN.new"), dir.join(FILE));
    let mut file = File::create(&staged)?;
    file.write_all(description(&file)?.as_bytes())?;
    file.sync_all()?;
    fs::rename(staged, &path)?;
    files::sync_names_around(&path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_noticed_also_in_the_place_of_the_original_and_a_move_is_not() {
        let root = tempfile::tempdir().unwrap();
        let [original, copy, moved] = ["original", "copy", "moved"].map(|it| root.path().join(it));
        [&original, &copy].into_iter().for_each(|it| fs::create_dir(it).unwrap());
        assert!(!is_copy(&original).unwrap());
        renew(&original).unwrap();
        fs::copy(original.join(FILE), copy.join(FILE)).unwrap();
        assert!(is_copy(&copy).unwrap());
        fs::rename(&original, &moved).unwrap();
        assert!(!is_copy(&moved).unwrap());
        renew(&moved).unwrap();
        fs::copy(copy.join(FILE), moved.join(FILE)).unwrap();
        assert!(is_copy(&moved).unwrap());
        renew(&moved).unwrap();
        assert!(!is_copy(&moved).unwrap());
    }
}
