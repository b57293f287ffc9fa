//! Output in a directory that all processes share.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use crate::progress::{Cancel, Progress};
use crate::storage::disk::{create, replace, sync_directory, sync_directory_of};
use crate::storage::{Created, Move, Storage, StorageError};

#[derive(Debug)]
pub(super) struct Directory {
    location: String,
    path: PathBuf,
}

impl Directory {
    pub(super) fn new(location: &str) -> Self {
        Self { location: location.to_owned(), path: PathBuf::from(location) }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

impl Storage for Directory {
    fn location(&self) -> &str {
        &self.location
    }

    fn directory(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn entries(
        &self,
        folder: &str,
        is_last: fn(&str) -> bool,
    ) -> Result<Vec<String>, StorageError> {
        let path = self.at(folder);
        let failed = |error| StorageError::disk(&path, "list", error);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            other => other.map_err(failed)?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let name = entry.map_err(failed)?.file_name();
            names.push(name.to_string_lossy().into_owned());
            if names.last().is_some_and(|name| is_last(name)) {
                break;
            }
        }
        Ok(names)
    }

    fn open(&self, name: &str) -> Result<Option<Box<dyn Read>>, StorageError> {
        let path = self.at(name);
        match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageError::disk(&path, "read", error)),
            Ok(file) => Ok(Some(Box::new(file))),
        }
    }

    fn create(&self, name: &str, content: &[u8]) -> Result<Created, StorageError> {
        let path = self.at(name);
        create(&path, content).map_err(|error| StorageError::disk(&path, "create", error))
    }

    fn replace(&self, name: &str, content: &[u8]) -> Result<(), StorageError> {
        let path = self.at(name);
        replace(&path, content).map_err(|error| StorageError::disk(&path, "write", error))
    }

    fn draft(&self, name: &str, _: &Path) -> PathBuf {
        self.at(name)
    }

    /// The file was written in place. Its name must be durable before completion is reported.
    fn deliver(&self, name: &str, _: &Path, _: &Progress, _: &Cancel) -> Result<(), StorageError> {
        let path = self.at(name);
        sync_directory_of(&path).map_err(|error| StorageError::disk(&path, "sync", error))
    }

    fn place(&self, moves: &[Move]) -> Result<(), StorageError> {
        let mut parents = BTreeSet::new();
        for Move { from, to, bytes } in moves {
            let target = self.at(to);
            match fs::rename(self.at(from), &target) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    if !fs::metadata(&target).is_ok_and(|found| found.len() == *bytes) {
                        return Err(StorageError::Missing {
                            location: self.location.clone(),
                            name: to.clone(),
                        });
                    }
                }
                other => other.map_err(|error| StorageError::disk(&target, "name", error))?,
            }
            parents.extend(target.parent().map(Path::to_path_buf));
        }
        for parent in parents {
            sync_directory(&parent).map_err(|error| StorageError::disk(&parent, "sync", error))?;
        }
        Ok(())
    }

    fn remove(&self, names: &[&str]) -> Result<(), StorageError> {
        for name in names {
            let path = self.at(name);
            match fs::remove_file(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                other => other.map_err(|error| StorageError::disk(&path, "remove", error))?,
            }
        }
        Ok(())
    }

    fn remove_folder(&self, folder: &str) -> Result<(), StorageError> {
        let path = self.at(folder);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other.map_err(|error| StorageError::disk(&path, "remove", error))?,
        }
        if let Some((parent, _)) = folder.rsplit_once('/') {
            // Removes the directory only if it is empty.
            let _kept = fs::remove_dir(self.at(parent));
        }
        Ok(())
    }
}
