//! Checkpoints: write changes from memory to disk while entries continue to be applied.
//!
//! The *cut* is an instant between two entries. Records changed before it are copied out slot by
//! slot, a few hundred at a time under the lock, then sorted and streamed into one atomic update of
//! the disk. Old images (see `store`) stand in for records that have changed again since, so the
//! update is exactly the state at the cut.
//!
//! On a full disk the checkpoint is rolled back: the log still holds everything, so the engine
//! continues as if none had started. Files that the LSM leaves behind (a partial table, an aborted
//! compaction) are removed when it is reopened, which the next checkpoint does first.

use std::sync::Arc;

use kv_core::SLOT_COUNT;
use kv_core::layout::split_value;
use stdx::LogIndex;

use crate::cursor::Position;
use crate::deadlines::Changes;
use crate::disk::{Deadline, Disk, Saved, Sink};
use crate::entry::ENTRY_OVERHEAD_BYTES;
use crate::error::EngineError;
use crate::fjall_engine::{CheckpointState, FjallEngine};
use crate::lsm::Lsm;
use crate::pending::{CHUNK, PendingRecords};
use crate::state::State;
use crate::store::{Changed, ChangedList};
use crate::summary::Summary;
use crate::yielder::Yielder;

/// A checkpoint stops pausing once the changes since its cut reach this fraction of the dirty
/// limit. It is then falling behind, and near the limit writes stall until it ends.
const HURRY_PART: u64 = 8;

/// An upper bound on a checkpoint's disk overhead: blocks, filters, and a version of the LSM's
/// manifest.
const ROOM_LEAST: u64 = 1 << 20;

/// The data that a checkpoint must write.
#[derive(Debug)]
pub(crate) struct Cut<C = Vec<Changed>> {
    changed: C,
    saved: Saved,
    summary: Vec<u8>,
    index_changes: Arc<Changes>,
    /// The disk's contents are obsolete: a new generation begins.
    replaces_disk: bool,
    disk: Arc<Disk>,
}

impl Cut<ChangedList> {
    /// Begins a checkpoint between two entries; none may be in progress.
    pub(crate) fn new(live: &mut State) -> Self {
        live.store.settle_answers();
        Self {
            saved: Saved {
                applied: live.applied,
                term: live.term,
                machine: live.machine.clone(),
                keys: live.store.keys,
                data_bytes: live.store.data_bytes,
            },
            summary: Summary::encode(&live.store, live.applied),
            index_changes: live.store.deadlines.cut(),
            replaces_disk: std::mem::take(&mut live.store.replaces_disk),
            disk: Arc::clone(&live.store.disk),
            changed: live.store.cut(),
        }
    }

    /// Sorts the changes by slot, which needs no access to the state.
    pub(crate) fn sorted(self) -> Cut {
        Cut {
            changed: sorted_by_slot(self.changed),
            saved: self.saved,
            summary: self.summary,
            index_changes: self.index_changes,
            replaces_disk: self.replaces_disk,
            disk: self.disk,
        }
    }
}

impl FjallEngine {
    /// Writes a checkpoint; the caller holds the checkpoint lock.
    pub(crate) fn checkpoint_locked(
        &self,
        state: &mut CheckpointState,
    ) -> Result<LogIndex, EngineError> {
        self.recover_from_full_disk(state)?;
        self.renew();
        self.limit_runs(state)?;
        self.check_room(self.state.read().store.dirty_bytes)?;
        loop {
            let Some(cut) = self.cut(state) else {
                return Ok(state.index);
            };
            if self.write_down(state, &cut)? {
                return Ok(state.index);
            }
        }
    }

    /// Writes a cut. Returns false if a `Clear` has made it obsolete.
    pub(crate) fn write_down(
        &self,
        state: &mut CheckpointState,
        cut: &Cut,
    ) -> Result<bool, EngineError> {
        let mut tombstones = Vec::new();
        let target = match self.write(cut, &mut tombstones) {
            Ok(target) => target,
            Err(error) => {
                if error.is_disk_full() {
                    state.has_leftovers = true;
                    self.undo(cut);
                }
                return Err(error);
            }
        };
        let is_written = target.is_some();
        self.end(target, &tombstones);
        if is_written {
            self.checkpointed(state, cut.saved.applied);
        }
        Ok(is_written)
    }

    /// Makes the next checkpoint rewrite everything into a new generation if the disk holds many
    /// obsolete records, or has an old layout.
    ///
    /// The LSM compacts only occasionally, so frequently overwritten data has up to ninefold
    /// space amplification. Rewriting a small data set costs less than that compaction.
    fn renew(&self) {
        let live = self.state.read();
        let store = &live.store;
        let (bytes, evictions) = (store.resident_bytes, self.cache.evictions());
        // Tombstones take memory, and would not be written.
        let needed = store.data_bytes + store.keys * ENTRY_OVERHEAD_BYTES as u64;
        let is_bloated = store.disk.bytes() > 2 * needed + self.options.outdated_bytes_max.get();
        let is_due = store.complete
            && (is_bloated || store.disk.lsm().is_ok_and(Lsm::has_old_layout))
            && bytes <= self.options.dirty_bytes_max.get() / 2;
        drop(live);
        if !is_due || self.check_room(bytes).is_err() {
            return;
        }
        let (mut next, mut yielder) = (Some(Position::default()), Yielder::default());
        while let Some(table) = next {
            next = self.state.write().store.touch(table);
            yielder.yield_if_due();
        }
        let store = &mut self.state.write().store;
        // Records of later slots may have been evicted since the first slot was touched. If a
        // reload has brought them back, the store is complete, but they are not marked as changed.
        store.replaces_disk |= self.cache.evictions() == evictions;
    }

    /// Fails early if the disk lacks the space.
    pub(crate) fn check_room(&self, bytes: u64) -> Result<(), EngineError> {
        let wanted = bytes + bytes / 8 + ROOM_LEAST;
        // If the free space is unknown, the write itself reports a full disk.
        if self.free_bytes().is_none_or(|free| free >= wanted) {
            return Ok(());
        }
        Err(EngineError::DiskFull { action: "write a checkpoint", path: self.dir.clone() })
    }

    /// Writes a checkpoint and collects its tombstones. Returns the generation written to, or
    /// `None` if a `Clear` has made the checkpoint obsolete.
    fn write(
        &self,
        cut: &Cut,
        tombstones: &mut Vec<Changed>,
    ) -> Result<Option<Arc<Disk>>, EngineError> {
        cut.disk.damage.save_divergence()?;
        let target = if cut.replaces_disk {
            Arc::new(cut.disk.next_generation(&self.dir, &self.options)?)
        } else {
            Arc::clone(&cut.disk)
        };
        let saved = target.change(|sink| self.write_cut(cut, sink, tombstones))?;
        if saved.is_none() {
            return Ok(None);
        }
        if cut.replaces_disk {
            target.promote(&self.dir, &cut.disk)?;
        }
        Ok(Some(target))
    }

    /// Rolls back a checkpoint.
    fn undo(&self, cut: &Cut) {
        for chunk in cut.changed.chunks(CHUNK) {
            self.state.write().store.take_back(chunk);
        }
        let mut live = self.state.write();
        live.store.replaces_disk |= cut.replaces_disk;
        live.store.abandon_checkpoint();
    }

    /// Begins a checkpoint, if there is anything to write.
    fn cut(&self, state: &CheckpointState) -> Option<Cut> {
        // No entry is half applied while this lock is held.
        let between_entries = self.apply_lock.lock();
        let mut live = self.state.write();
        if live.applied == state.index && !live.store.replaces_disk {
            return None;
        }
        let cut = Cut::new(&mut live);
        drop(live);
        drop(between_entries);
        Some(cut.sorted())
    }

    /// Writes everything that was pending at the cut; `None` if a `Clear` has made it obsolete.
    fn write_cut(
        &self,
        cut: &Cut,
        sink: &mut Sink<'_>,
        tombstones: &mut Vec<Changed>,
    ) -> Result<Option<Saved>, EngineError> {
        let mut records = PendingRecords::new(&self.state, tombstones);
        let (mut deadlines, mut yielder) = (Vec::<Deadline>::new(), Yielder::default());
        for changed in cut.changed.chunk_by(|one, two| one.slot() == two.slot()) {
            let is_written = records.visit_slot(changed, |(key, stored), dirty_bytes| {
                // A new generation has no older records for a tombstone to hide.
                if cut.replaces_disk && stored.is_none() {
                    return Ok(());
                }
                let header = stored.filter(|_| cut.replaces_disk).and_then(split_value);
                if let Some(deadline_ms @ 1..) = header.map(|(meta, _)| meta.expires_ms) {
                    deadlines.push((deadline_ms, Box::from(key)));
                }
                // A staged transaction waits for checkpoints instead of adding dirty bytes.
                sink.hurries = cut.saved.machine.is_staging()
                    || dirty_bytes > self.options.dirty_bytes_max.get() / HURRY_PART;
                sink.put(changed[0].slot(), key, stored)
            })?;
            if !is_written {
                return Ok(None);
            }
            if !sink.hurries {
                yielder.yield_if_due();
            }
        }
        if cut.replaces_disk {
            deadlines.sort_unstable();
            sink.put_deadlines(deadlines.iter().map(|deadline| (deadline, true)))?;
        } else {
            sink.put_deadlines(cut.index_changes.iter())?;
        }
        sink.put_summary(&cut.summary)?;
        Ok(Some(cut.saved.clone()))
    }

    /// Ends a checkpoint, and switches to its generation if that is new.
    fn end(&self, target: Option<Arc<Disk>>, tombstones: &[Changed]) {
        let mut live = self.state.write();
        live.store.end_checkpoint();
        let Some(target) = target else {
            return;
        };
        live.store.deadlines.end_checkpoint();
        let replaced = std::mem::replace(&mut live.store.disk, target);
        drop(live);
        // This may be the last reference to an old generation, which is slow to close.
        drop(replaced);
        let mut yielder = Yielder::default();
        for chunk in tombstones.chunks(CHUNK) {
            self.state.write().store.drop_tombstones(chunk);
            yielder.yield_if_due();
        }
    }
}

/// Sorts by slot in linear time.
fn sorted_by_slot(chunks: ChangedList) -> Vec<Changed> {
    let mut starts = vec![0_usize; usize::from(SLOT_COUNT) + 1];
    let mut yielder = Yielder::default();
    for chunk in &chunks {
        for at in chunk {
            starts[usize::from(at.slot()) + 1] += 1;
        }
        yielder.yield_if_due();
    }
    for slot in 1..starts.len() {
        starts[slot] += starts[slot - 1];
    }
    let mut sorted = vec![Changed::default(); starts[starts.len() - 1]];
    for chunk in chunks {
        for at in chunk {
            let place = &mut starts[usize::from(at.slot())];
            sorted[*place] = at;
            *place += 1;
        }
        yielder.yield_if_due();
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorting_by_slot_keeps_everything() {
        let mut prng = stdx::Prng::from_seed(3);
        let mut draw = |hash| Changed::new(u16::try_from(prng.below(50)).unwrap(), hash);
        let chunks = vec![(0..600).map(&mut draw).collect(), (600..1_000).map(draw).collect()];
        let sorted = sorted_by_slot(chunks);
        assert!(sorted.is_sorted_by_key(|at| at.slot()));
        let mut hashes: Vec<_> = sorted.iter().map(|at| at.hash()).collect();
        hashes.sort_unstable();
        assert_eq!(hashes, (0..1_000).collect::<Vec<_>>());
    }
}
