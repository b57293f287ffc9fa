//! The marker of a data directory that a restore has not finished. Without it, a server would take
//! such a directory for a new, empty one.

use std::fs::{self, File};
use std::io;
use std::path::Path;

const NAME: &str = "RESTORING";

/// Creates a private directory if it is missing, and adds the restore-in-progress marker.
///
/// # Errors
///
/// The operating system's error, also if another restore has marked it.
pub fn begin(dir: &Path) -> io::Result<()> {
    crate::make_private_dir(dir)?;
    File::create_new(dir.join(NAME))?;
    crate::sync_names_around(&dir.join(NAME))
}

/// Removes the marker.
///
/// # Errors
///
/// The operating system's error.
pub fn end(dir: &Path) -> io::Result<()> {
    fs::remove_file(dir.join(NAME))?;
    crate::sync_names_around(&dir.join(NAME))
}

/// Checks a directory before it is served.
///
/// # Errors
///
/// If it has the marker of an unfinished restore.
pub fn check(dir: &Path) -> io::Result<()> {
    if dir.join(NAME).exists() {
        let reason = "a restore into it has not finished; if none is running, empty the directory \
                      and restore again";
        return Err(io::Error::other(reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_refused_from_the_start_of_a_restore_to_its_end() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("new");
        check(&dir).unwrap();
        begin(&dir).unwrap();
        check(&dir).unwrap_err();
        begin(&dir).unwrap_err();
        end(&dir).unwrap();
        check(&dir).unwrap();
    }
}
