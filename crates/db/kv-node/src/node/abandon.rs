//! Reads the marker `ABANDON`, with which an earlier release gave up a cluster without keys.
//!
//! The start moves the files into a subdirectory, and continues as an empty node. Nothing is
//! deleted, and a crash in between is harmless.

use std::path::Path;
use std::{fs, io};

use crate::disk::DataDir;
use crate::error::StartError;

/// Exists from the decision until the files are moved. It names their destination.
const MARKER: &str = "ABANDON";

/// Everything that belongs to one cluster.
const FILES: [&str; 9] = [
    "wal",
    "engine",
    "snapshots",
    "groups",
    "PEERS",
    "STORES",
    "STORES.removed",
    "CLUSTER",
    "IDENTITY",
];

/// Moves the files, if there is a marker.
pub(super) fn finish(data: &DataDir) -> Result<(), StartError> {
    move_files(data.path()).map_err(|source| StartError::Io {
        action: "move aside the abandoned cluster in",
        path: data.path().to_path_buf(),
        source,
    })
}

fn move_files(dir: &Path) -> io::Result<()> {
    let marker = dir.join(MARKER);
    let aside = match fs::read_to_string(&marker) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        name => dir.join(name?),
    };
    files::make_dir(&aside)?;
    for name in FILES.into_iter().filter(|name| dir.join(name).exists()) {
        fs::rename(dir.join(name), aside.join(name))?;
        files::sync_names_around(&aside.join(name))?;
    }
    // The moves are durable before the marker is gone.
    files::sync_names_around(&marker)?;
    fs::remove_file(&marker)?;
    files::sync_names_around(&marker)
}
