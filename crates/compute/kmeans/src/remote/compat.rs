//! The file layout of `--compat-dir`, as in the original course project.

use std::fs;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

/// Removes only the files that an earlier job, possibly with more workers, left in `Data`.
pub(crate) fn clear(data: &Path) -> Result<()> {
    for mapper in numbered(&data.join("Mappers"), "M", "")? {
        for partition in numbered(&mapper, "partition_", ".txt")? {
            fs::remove_file(partition)?;
        }
        match fs::remove_dir(&mapper) {
            // It holds files that are not ours.
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
            result => result?,
        }
    }
    for reducer in numbered(&data.join("Reducers"), "R", ".txt")? {
        fs::remove_file(reducer)?;
    }
    match fs::remove_file(data.join("centroids.txt")) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// The directory entries whose name is `before`, a number, and `after`.
fn numbered(directory: &Path, before: &str, after: &str) -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_str().and_then(|name| name.strip_prefix(before));
        let number = name.and_then(|name| name.strip_suffix(after));
        let is_number =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if number.is_some_and(is_number) {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_the_layout_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        clear(data).unwrap();
        let old = [
            "Mappers/M1/partition_1.txt",
            "Mappers/M1/partition_12.txt",
            "Mappers/M2/partition_1.txt",
            "Reducers/R1.txt",
            "Reducers/R2.txt",
            "centroids.txt",
        ];
        let foreign = [
            "Mappers/M2/partition_1.txt.orig",
            "Mappers/Mine/partition_1.txt",
            "Reducers/R.txt",
            "notes.txt",
        ];
        for name in old.iter().chain(&foreign) {
            let path = data.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        clear(data).unwrap();
        assert!(old.iter().all(|name| !data.join(name).exists()));
        assert!(foreign.iter().all(|name| data.join(name).exists()));
        assert!(!data.join("Mappers/M1").exists());
    }
}
