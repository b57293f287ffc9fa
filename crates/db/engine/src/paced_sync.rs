//! Incremental syncing of the LSM's growing tables.
//!
//! The LSM syncs a table once it is complete, and a log on the same disk then waits behind tens of
//! megabytes. Syncing in chunks, with pauses, avoids that.
//!
//! Durability does not depend on this: the LSM syncs its tables before it uses them. It also sees
//! any disk error, since Linux reports one to every open file.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use fjall::{AnyTree, Keyspace};
use lsm_tree::SequenceNumberCounter;

/// The polling interval for tables during a compaction.
const LOOK: Duration = Duration::from_millis(5);
/// Chunks per sync when the checkpoint is falling behind.
const HURRIED_CHUNKS: usize = 8;
/// The tables that are polled. A checkpoint and a compaction each write one at a time.
const POLLED_TABLES_MAX: usize = 8;

/// Tracks the growth of an LSM's new tables. It finds them by their ids, because a listing of the
/// directory would make each write cost time in proportion to all data.
#[derive(Debug)]
pub(crate) struct PacedSync {
    directory: PathBuf,
    /// The source of the LSM's table ids, and the first one that is not tracked yet.
    ids: SequenceNumberCounter,
    next_id: u64,
    /// Ids and synced lengths; the table that grew last comes first.
    tables: VecDeque<(u64, u64)>,
    /// Bytes written since the last sync.
    waiting: usize,
}

impl PacedSync {
    /// Tracks the tables that are begun from now on.
    pub(crate) fn new(keyspace: &Keyspace) -> Self {
        let tree = match &keyspace.tree {
            AnyTree::Standard(tree) => tree,
            AnyTree::Blob(tree) => &tree.index,
        };
        Self::in_directory(keyspace.path().join("tables"), tree.table_id_counter.clone())
    }

    fn in_directory(directory: PathBuf, ids: SequenceNumberCounter) -> Self {
        Self { directory, next_id: ids.get(), ids, tables: VecDeque::new(), waiting: 0 }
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

    /// Syncs the tables that have grown, and returns their number.
    fn sync(&mut self) -> io::Result<usize> {
        let first = std::mem::replace(&mut self.next_id, self.ids.get());
        (first..self.next_id).for_each(|id| self.tables.push_front((id, 0)));
        let mut count = 0;
        for (id, synced) in std::mem::take(&mut self.tables) {
            let path = self.directory.join(id.to_string());
            // A table may not exist yet, or be compacted away already.
            let length = fs::metadata(&path).map_or(0, |it| it.len());
            if length > synced
                && let Ok(file) = File::open(&path)
            {
                file.sync_data()?;
                self.tables.push_front((id, length));
                count += 1;
            } else {
                self.tables.push_back((id, synced));
            }
        }
        self.tables.truncate(POLLED_TABLES_MAX);
        Ok(count)
    }

    /// Paces a compaction from a second thread. The LSM does not report its writes, so that thread
    /// polls the lengths of its tables.
    pub(crate) fn during<T>(mut self, compact: impl FnOnce() -> T) -> T {
        let (running, ended) = mpsc::sync_channel::<()>(0);
        let pace = move || {
            // The LSM reports any error itself.
            while ended.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) && self.sync().is_ok()
            {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_tables_are_synced_and_few_are_polled() {
        let (directory, ids) = (tempfile::tempdir().unwrap(), SequenceNumberCounter::default());
        let path = |id: u64| directory.path().join(id.to_string());
        fs::write(path(ids.next()), "old").unwrap();
        let mut paced_sync = PacedSync::in_directory(directory.path().to_owned(), ids.clone());
        let slow = path(ids.next());
        assert_eq!(paced_sync.sync().unwrap(), 0);
        for length in 1..20 {
            fs::write(&slow, vec![0_u8; length]).unwrap();
            fs::write(path(ids.next()), "new").unwrap();
            assert_eq!(paced_sync.sync().unwrap(), 2);
            assert_eq!(paced_sync.sync().unwrap(), 0);
        }
        assert_eq!(paced_sync.tables.len(), POLLED_TABLES_MAX);
        fs::remove_file(slow).unwrap();
        assert_eq!(paced_sync.sync().unwrap(), 0);
    }
}
