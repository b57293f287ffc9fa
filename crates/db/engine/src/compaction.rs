//! Full compaction: returns the space of deleted records to the file system.
//!
//! The LSM compacts only when checkpoints pile up, and keeps the tables that a compaction replaced
//! until the next one. Without further writes it would keep deleted records forever.
//!
//! fjall hides the calls for both from its documentation; `tests/it/compaction.rs` pins their effect.

use std::sync::Arc;

use fjall::AbstractTree as _;

use crate::disk::Disk;
use crate::error::EngineError;
use crate::fjall_engine::FjallEngine;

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
        let compacted = self.compact_generation(&disk);
        drop(disk);
        if compacted.as_ref().is_err_and(EngineError::is_disk_full) {
            let mut checkpoint = self.checkpoint.lock();
            checkpoint.has_leftovers = true;
            self.poison_on_error(self.tidy_up(&mut checkpoint))?;
        }
        compacted
    }

    fn compact_generation(&self, disk: &Disk) -> Result<bool, EngineError> {
        let keyspace = disk.keyspace()?;
        let snapshots = &disk.database()?.supervisor.snapshot_tracker;
        if !self.advance_watermark(disk)? {
            return Ok(false);
        }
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
