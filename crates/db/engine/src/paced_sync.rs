//! Incremental syncing of the LSM's growing tables, and gradual removal of obsolete ones.
//!
//! The LSM syncs a table once it is complete, and a log on the same disk then waits behind tens of
//! megabytes. Syncing in chunks, with pauses, avoids that. The file of a table that compaction has
//! replaced is kept open here and truncated gradually ([`files::let_go`]).
//!
//! Durability does not depend on this: the LSM syncs its tables before it uses them. It also sees
//! any disk error, since Linux reports one to every open file.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// The polling interval for tables during a compaction.
const LOOK: Duration = Duration::from_millis(5);
/// Chunks per sync when the checkpoint is falling behind.
const HURRIED_CHUNKS: usize = 8;
/// The maximum number of files kept open. Further tables are deleted without pacing.
const HELD_MAX: usize = 256;

/// Tracks the growth and removal of an LSM's tables.
#[derive(Debug)]
pub(crate) struct PacedSync {
    directory: PathBuf,
    tables: HashMap<PathBuf, Table>,
    /// Bytes written since the last sync.
    waiting: usize,
}

#[derive(Debug)]
struct Table {
    length: u64,
    held: Option<File>,
}

impl PacedSync {
    /// Tracks the LSM in this directory.
    pub(crate) fn new(lsm: &Path) -> Self {
        let directory = lsm.join("tables");
        // An unreadable directory has no growing table, or else the LSM reports the error.
        let lengths = lengths(&directory).unwrap_or_default();
        let tables = lengths.into_iter().enumerate().map(|(at, (path, length))| {
            let held = (at < HELD_MAX).then(|| open(&path)).flatten();
            (path, Table { length, held })
        });
        Self { tables: tables.collect(), directory, waiting: 0 }
    }

    /// Records a write to a table. Periodically syncs, and then pauses unless `hurries` is set.
    pub(crate) fn wrote(&mut self, bytes: usize, hurries: bool) {
        self.waiting += bytes;
        let chunks = if hurries { HURRIED_CHUNKS } else { 1 };
        if self.waiting < chunks * files::PIECE_BYTES {
            return;
        }
        self.waiting = 0;
        let begun = Instant::now();
        if self.sync().is_ok() && !hurries {
            files::rest(begun.elapsed());
        }
    }

    /// Syncs tables that have grown and releases removed ones. Returns whether there were any.
    fn sync(&mut self) -> io::Result<bool> {
        let lengths = lengths(&self.directory)?;
        let mut is_busy = false;
        let gone = self.tables.extract_if(|path, _| !lengths.contains_key(path));
        for (_, table) in gone.collect::<Vec<_>>() {
            is_busy = true;
            if let Some(file) = table.held {
                files::let_go(&file)?;
            }
        }
        for (path, length) in lengths {
            let before = self.tables.get(&path).map(|table| table.length);
            if before.is_some_and(|before| before >= length) {
                continue;
            }
            let held = self.tables.remove(&path).and_then(|table| table.held);
            // A table that was compacted away meanwhile needs no sync.
            let Some(file) = held.or_else(|| open(&path)) else {
                continue;
            };
            file.sync_data()?;
            is_busy = true;
            let held = (self.tables.len() < HELD_MAX).then_some(file);
            self.tables.insert(path, Table { length, held });
        }
        Ok(is_busy)
    }

    /// Paces a compaction from a second thread. The LSM does not report its writes, so that thread
    /// polls the lengths of its tables.
    pub(crate) fn during<T>(mut self, compact: impl FnOnce() -> T) -> T {
        let (running, ended) = mpsc::sync_channel::<()>(0);
        let pace = move || {
            let mut is_running = true;
            while is_running {
                is_running = ended.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout);
                // The LSM reports any error itself.
                is_running &= self.sync().is_ok();
            }
        };
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("engine-sync".to_owned());
            if let Err(error) = thread.spawn_scoped(scope, pace) {
                tracing::debug!("a compaction runs without periodic fsync: {error}");
            }
            let _running = running;
            compact()
        })
    }
}

fn open(table: &Path) -> Option<File> {
    File::options().write(true).open(table).ok()
}

/// The length of each table.
pub(crate) fn lengths(tables: &Path) -> io::Result<HashMap<PathBuf, u64>> {
    let tables = fs::read_dir(tables)?;
    let lengths = tables.filter_map(|table| {
        let table = table.ok()?;
        Some((table.path(), table.metadata().ok()?.len()))
    });
    Ok(lengths.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_grows_is_synced_and_what_goes_is_let_go() {
        let directory = tempfile::tempdir().unwrap();
        let tables = directory.path().join("tables");
        fs::create_dir(&tables).unwrap();
        let mut paced_sync = PacedSync::new(directory.path());
        assert!(!paced_sync.sync().unwrap());
        fs::write(tables.join("1"), "some").unwrap();
        assert!(paced_sync.sync().unwrap());
        assert!(!paced_sync.sync().unwrap());
        fs::write(tables.join("1"), "some more").unwrap();
        fs::write(tables.join("2"), "new").unwrap();
        assert!(paced_sync.sync().unwrap());
        fs::remove_file(tables.join("1")).unwrap();
        assert!(paced_sync.sync().unwrap());
        assert_eq!(paced_sync.tables.len(), 1);
        assert!(!paced_sync.sync().unwrap());
        fs::remove_dir_all(&tables).unwrap();
        assert!(paced_sync.sync().is_err());
    }
}
