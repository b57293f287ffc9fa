//! Full compaction, which returns the space of deleted records to the file system, and recovery
//! from a compaction that ran out of space.
//!
//! The LSM compacts only when checkpoints pile up, and keeps the tables that a compaction replaced
//! until the next one. Without further writes it would keep deleted records forever.
//!
//! fjall hides the calls for both from its documentation; `tests/it/compaction.rs` pins their effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fjall::AbstractTree as _;

use crate::disk::Disk;
use crate::error::EngineError;
use crate::fjall_engine::{CheckpointState, FjallEngine};
use crate::paced_sync::PacedSync;

/// A background compaction that ran out of space is retried once free space has grown by a quarter
/// and by this much.
const RETRY_FREE_BYTES_MIN: u64 = 4 << 20;

impl FjallEngine {
    /// See [`crate::Engine::compact`].
    pub(crate) fn compact_fully(&self) -> Result<bool, EngineError> {
        self.check_poisoned()?;
        let (disk, live_bytes) = {
            let store = &self.state.read().store;
            (Arc::clone(&store.disk), store.data_bytes)
        };
        // Tables are compressed, so either number may be the smaller one.
        self.check_room(live_bytes.min(disk.bytes()))?;
        let pacing = PacedSync::new(disk.keyspace()?.path());
        let compacted = pacing.during(|| self.compact_generation(&disk));
        if let (Ok(true), Some(resume_at)) = (&compacted, &disk.resume_at_free_bytes) {
            resume_at.store(0, Ordering::Relaxed);
        }
        drop(disk);
        if compacted.as_ref().is_err_and(EngineError::is_disk_full) {
            let mut checkpoint = self.checkpoint.lock();
            checkpoint.has_leftovers = true;
            self.poison_on_error(self.recover_from_full_disk(&mut checkpoint))?;
        }
        compacted
    }

    /// Reopens the LSM to remove the partial tables of a failed checkpoint or compaction, and to
    /// pause or resume background compaction.
    ///
    /// A compaction that is retried with no more space than before fills the disk again, so that
    /// neither the log nor the checkpoint that would shorten it can be written.
    pub(crate) fn recover_from_full_disk(
        &self,
        state: &mut CheckpointState,
    ) -> Result<(), EngineError> {
        let (has_failed, resume_at) = {
            let disk = &self.state.read().store.disk;
            let resume_at = disk.resume_at_free_bytes.as_ref();
            let resume_at = resume_at.map(|bytes| bytes.load(Ordering::Relaxed));
            (disk.has_compaction_failed(), resume_at)
        };
        let resumes = resume_at.is_some_and(|at| self.free_bytes().is_none_or(|free| free >= at));
        if !has_failed && !resumes && !state.has_leftovers {
            return Ok(());
        }
        let _between_entries = self.apply_lock.lock();
        let mut live = self.state.write();
        // A snapshot that is streaming from the LSM must finish first.
        let Some(disk) = Arc::get_mut(&mut live.store.disk) else {
            return Ok(());
        };
        if has_failed || resumes {
            disk.resume_at_free_bytes = has_failed.then(AtomicU64::default);
        }
        // Measured first, because the space of deleted tables returns only gradually.
        let free = self.free_bytes().unwrap_or(0) + disk.unused_table_bytes();
        disk.reopen(&self.options).map_err(|error| match error {
            // Fatal: there is nothing left to read from.
            EngineError::DiskFull { path, .. } => EngineError::File {
                action: "reopen the LSM in",
                path,
                source: std::io::ErrorKind::StorageFull.into(),
            },
            error => error,
        })?;
        state.has_leftovers = false;
        if has_failed {
            let needed = free + free / 4 + RETRY_FREE_BYTES_MIN;
            // On a disk with room for a copy of everything, the cause was something else.
            let needed = needed.min(disk.bytes() * 2);
            disk.resume_at_free_bytes = Some(AtomicU64::new(needed));
            tracing::warn!(
                path = %disk.path.display(),
                "compaction failed, most likely for lack of disk space: paused until {} MiB are free",
                needed >> 20
            );
        }
        Ok(())
    }

    /// The free space of the engine's file system, if it can be determined.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.dir).ok()?;
        Some(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn compact_generation(&self, disk: &Disk) -> Result<bool, EngineError> {
        let keyspace = disk.keyspace()?;
        let snapshots = &disk.database()?.supervisor.snapshot_tracker;
        if !self.advance_watermark(disk)? {
            return Ok(false);
        }
        // The last reference to a table deletes its file. That must not happen under the lock of
        // `versions`, which every read from disk takes.
        let _replaced = keyspace.tree.current_version();
        keyspace.major_compact().map_err(disk.failed("compact"))?;
        let is_released = self.advance_watermark(disk)?;
        let mut versions = keyspace.tree.get_version_history_lock();
        let removed = versions.maintenance(keyspace.path(), snapshots.get_seqno_safe_to_gc());
        removed.map_err(|error| disk.failed("remove old tables")(error.into()))?;
        Ok(is_released)
    }

    /// Moves the LSM's garbage collection watermark past everything that is on disk, which only a
    /// write does. False if an open snapshot holds it back.
    fn advance_watermark(&self, disk: &Disk) -> Result<bool, EngineError> {
        let snapshots = &disk.database()?.supervisor.snapshot_tracker;
        let _no_checkpoint = self.checkpoint.lock();
        let visible = snapshots.get();
        self.poison_on_error(disk.change(|_| disk.saved().map(Some)))?;
        Ok(snapshots.get_seqno_safe_to_gc() >= visible)
    }
}
