//! Full compaction, which returns the space of deleted records to the file system, and recovery
//! from a compaction that ran out of space. Also the bound on checkpoints that are not compacted.
//!
//! The LSM compacts only when checkpoints pile up.
//! Without further writes it would keep deleted records forever.
//!
//! fjall hides these calls from its documentation; `tests/it/compaction.rs` pins their effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::disk::{Disk, Merge, RUNS_MAX};
use crate::error::EngineError;
use crate::fjall_engine::{CheckpointState, FjallEngine};
use crate::paced_sync::PacedSync;

/// A background compaction that ran out of space is retried once free space has grown by a quarter
/// and by this much.
const RETRY_FREE_BYTES_MIN: u64 = 4 << 20;

/// While background compaction is paused, runs are merged once there are this many. With three
/// times as many as one merge takes, large runs are rarely among them.
const RUNS_MERGED_MIN: usize = 48;

/// The compactions that a checkpoint runs at [`RUNS_MAX`]. Lower levels may have their turn first.
const COMPACTIONS_MAX: usize = 64;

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
        let pacing = PacedSync::new(disk.keyspace()?);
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
        let _no_fetches = self.fetches.write();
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
        self.reopen(disk, state)?;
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

    pub(crate) fn reopen(
        &self,
        disk: &mut Disk,
        state: &mut CheckpointState,
    ) -> Result<(), EngineError> {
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
        Ok(())
    }

    /// Makes room for the run that the next checkpoint adds: waits for a compaction that has fallen
    /// behind, or merges small runs in place of one that is paused.
    pub(crate) fn limit_runs(&self, state: &mut CheckpointState) -> Result<(), EngineError> {
        if self.state.read().store.replaces_disk {
            return Ok(());
        }
        let disk = self.disk();
        disk.lsm()?.backlog.set_beyond_memory(self.state.read().store.has_evicted());
        for _ in 0..COMPACTIONS_MAX {
            if disk.runs() < RUNS_MAX || !disk.compact_now() {
                break;
            }
        }
        let has_failed = disk.has_compaction_failed();
        drop(disk);
        if has_failed {
            self.recover_from_full_disk(state)?;
        }
        while let Some(merge) = self.merge_runs(state)?
            && self.commit_merge(merge, state)?
        {}
        let disk = self.disk();
        if disk.runs() >= RUNS_MAX {
            return Err(disk.too_many_runs());
        }
        Ok(())
    }

    /// Merges some runs, if that is due and possible. A failure matters only at [`RUNS_MAX`].
    fn merge_runs(&self, state: &mut CheckpointState) -> Result<Option<Merge>, EngineError> {
        let disk = self.disk();
        // Any further user, such as a snapshot, would keep the LSM from being reopened.
        let is_shared = || {
            let _no_fetches = self.fetches.write();
            Arc::strong_count(&disk) > 2
        };
        if disk.resume_at_free_bytes.is_none() || disk.runs() < RUNS_MERGED_MIN || is_shared() {
            return Ok(None);
        }
        let merged = disk.merge_runs(|bytes| {
            self.check_room(bytes)?;
            state.has_leftovers = true;
            Ok(())
        });
        match merged {
            Ok(merge) => Ok(Some(merge)),
            Err(error) if error.is_disk_full() || disk.runs() < RUNS_MAX => {
                tracing::debug!(%error, "checkpoints cannot be merged yet");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Switches the LSM to merged runs. Returns whether it has fewer runs now.
    fn commit_merge(&self, merge: Merge, state: &mut CheckpointState) -> Result<bool, EngineError> {
        let _no_fetches = self.fetches.write();
        let _between_entries = self.apply_lock.lock();
        let mut live = self.state.write();
        let Some(disk) = Arc::get_mut(&mut live.store.disk) else {
            return Ok(false);
        };
        let runs = disk.runs();
        match disk.commit_merge(merge) {
            Err(error) if !error.is_disk_full() => return Err(error),
            _ => self.reopen(disk, state)?,
        }
        Ok(disk.runs() < runs)
    }

    fn disk(&self) -> Arc<Disk> {
        Arc::clone(&self.state.read().store.disk)
    }

    /// The free space of the engine's file system, if it can be determined.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.dir).ok()?;
        Some(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn compact_generation(&self, disk: &Disk) -> Result<bool, EngineError> {
        let lsm = disk.lsm()?;
        if !self.advance_watermark(disk)? {
            return Ok(false);
        }
        lsm.keyspace.major_compact().map_err(disk.failed("compact"))?;
        let is_released = self.advance_watermark(disk)?;
        lsm.remove_replaced_tables().map_err(disk.failed("remove old tables"))?;
        Ok(is_released)
    }

    /// Moves the LSM's garbage collection watermark past everything that is on disk, which only a
    /// write does. False if an open snapshot holds it back.
    fn advance_watermark(&self, disk: &Disk) -> Result<bool, EngineError> {
        let snapshots = &disk.database()?.supervisor.snapshot_tracker;
        let _no_checkpoint = self.checkpoint.lock();
        let visible = snapshots.get();
        self.poison_on_error(disk.change(|_| disk.saved().map(Some)))?;
        Ok(disk.lsm()?.oldest_snapshot() > visible)
    }
}
