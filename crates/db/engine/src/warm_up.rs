//! Loading the earliest deadlines, and the records of a lazily opened engine, while it serves.
//!
//! A step reads without the lock, and then adds the records for which memory has no entry. Such a
//! record is still current unless a checkpoint has ended meanwhile, since a change stays in memory
//! until then. If all records fit, the store becomes complete and stops reading the disk.

use std::sync::Arc;

use kv_core::SLOT_COUNT;
use kv_core::layout::{split_key, split_value};

use crate::cursor::hash_key;
use crate::deadlines::Chunk;
use crate::disk::Disk;
use crate::entry::{ENTRY_OVERHEAD_BYTES, Entry, ON_DISK};
use crate::error::EngineError;
use crate::fjall_engine::FjallEngine;
use crate::pool::Pool;
use crate::store::Store;
use crate::yielder::Yielder;

/// A step ends at either limit. Adding its records holds the lock for about 0.1 ms.
const STEP_RECORDS: usize = 2_048;
const STEP_BYTES: u64 = 4 << 20;

/// The chunks of deadlines that one refill reads. A sweep may consume them as fast as they arrive.
const REFILL_CHUNKS_MAX: usize = 64;

static POOL: Pool = Pool::new("engine-warm-up", 2);

/// Consecutive records of the disk.
struct Records {
    /// With their slots and hashes.
    entries: Vec<(u16, u64, Entry)>,
    memory_bytes: u64,
    /// The stored key of the next record.
    next: Option<Vec<u8>>,
}

/// Whether any engine of this process is warming up in the background.
#[must_use]
pub fn is_warming_up() -> bool {
    POOL.is_busy()
}

impl FjallEngine {
    /// Runs [`Self::warm_up_step`] on a shared thread until it is done or the engine is dropped.
    pub fn warm_up_in_background(self: &Arc<Self>) {
        if !self.state.read().store.is_warming_up() {
            return;
        }
        let (engine, mut yielder) = (Arc::downgrade(self), Yielder::default());
        POOL.submit(move || {
            yielder.yield_if_due();
            engine.upgrade().is_some_and(|engine| {
                engine.warm_up_step().unwrap_or_else(|error| {
                    let (path, error) = (engine.dir.display(), &error as &dyn std::error::Error);
                    tracing::warn!(%path, error, "cannot load the remaining records into memory");
                    false
                })
            })
        });
    }

    /// Begins another warm-up if the evicted records fit with room to spare. The margin keeps data
    /// near the budget from being loaded and evicted repeatedly.
    pub(crate) fn restart_warm_up(&self) -> bool {
        let fits = |store: &Store| {
            let needed = store.data_bytes + store.keys * ENTRY_OVERHEAD_BYTES as u64;
            store.has_evicted()
                && !store.disk.is_damaged()
                && needed.saturating_sub(store.resident_bytes) + store.memory_bytes()
                    < self.memory_bytes_max() / 2
        };
        if !fits(&self.state.read().store) {
            return false;
        }
        let store = &mut self.state.write().store;
        let fits = fits(store);
        if fits {
            store.unloaded_from = Some(store.disk.slot_prefix(0).to_vec());
        }
        fits
    }

    /// Loads some of what [`Self::open_lazily`] or a snapshot installation left on disk, within the
    /// memory budget. Returns whether more is left. No result of a read or of an entry depends on
    /// the progress.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn warm_up_step(&self) -> Result<bool, EngineError> {
        if self.load_deadlines()? {
            return Ok(true);
        }
        let state = self.state.read();
        let store = &state.store;
        let disk = Arc::clone(&store.disk);
        let (Some(from), ended) = (store.unloaded_from.clone(), store.checkpoints_ended) else {
            return Ok(false);
        };
        drop(state);
        let records = Records::read(&disk, &from)?;
        let store = &mut self.state.write().store;
        // A snapshot replaces the store, and with it the count of checkpoints.
        let is_current = Arc::ptr_eq(&store.disk, &disk) && store.checkpoints_ended == ended;
        if is_current && store.unloaded_from == Some(from) {
            store.add_loaded(records, self.memory_bytes_max())?;
        }
        Ok(store.is_warming_up())
    }

    /// Reads the next deadlines before a sweep needs them.
    pub(crate) fn refill_deadlines(&self) {
        let mut chunks = (0..REFILL_CHUNKS_MAX).map(|_| self.load_deadlines());
        if let Some(Err(error)) = chunks.find(|it| !matches!(it, Ok(true))) {
            tracing::warn!(path = %self.dir.display(), %error, "cannot read the next deadlines");
        }
    }

    /// Reads a chunk of deadlines without the lock. Returns false if none is wanted.
    fn load_deadlines(&self) -> Result<bool, EngineError> {
        let state = self.state.read();
        let Some(from) = state.store.deadlines.wanted_from().cloned() else {
            return Ok(false);
        };
        let (disk, ended) = (Arc::clone(&state.store.disk), state.store.checkpoints_ended);
        drop(state);
        let chunk = Chunk::read(&disk, from, None)?;
        let store = &mut self.state.write().store;
        if Arc::ptr_eq(&store.disk, &disk) && store.checkpoints_ended == ended {
            store.deadlines.add(chunk, &disk)?;
        }
        Ok(true)
    }
}

impl Records {
    fn read(disk: &Disk, from: &[u8]) -> Result<Self, EngineError> {
        let mut records =
            Self { entries: Vec::with_capacity(STEP_RECORDS), memory_bytes: 0, next: None };
        let end = disk.slot_prefix(SLOT_COUNT);
        for pair in disk.keyspace()?.range(from..&end[..]) {
            let pair = pair.into_inner();
            let (stored_key, stored) = pair.map_err(|error| disk.failed("load records")(error))?;
            if records.entries.len() == STEP_RECORDS || records.memory_bytes >= STEP_BYTES {
                records.next = Some(stored_key.to_vec());
                break;
            }
            let (_, slot, _, key) = split_key(&stored_key).ok_or_else(|| disk.corrupt("a key"))?;
            split_value(&stored).ok_or_else(|| disk.corrupt("a record's header"))?;
            let entry = Entry::stored(ON_DISK, key, &stored);
            records.memory_bytes += entry.memory_bytes();
            records.entries.push((slot, hash_key(key), entry));
        }
        Ok(records)
    }
}

impl Store {
    pub(crate) fn is_warming_up(&self) -> bool {
        self.unloaded_from.is_some() || self.deadlines.wanted_from().is_some()
    }

    /// Whether some records are only on disk for lack of memory.
    #[inline]
    pub(crate) const fn has_evicted(&self) -> bool {
        !self.complete && self.unloaded_from.is_none()
    }

    fn add_loaded(&mut self, records: Records, memory_bytes_max: u64) -> Result<(), EngineError> {
        let records_bytes_max =
            memory_bytes_max.saturating_sub(self.memory_bytes() - self.resident_bytes);
        let mut last_slot = None;
        for (slot, hash, entry) in records.entries {
            let entries = self.slots.slot_mut(slot);
            if last_slot.replace(slot) != Some(slot) {
                entries.grow_to(self.counts.of_slot(slot));
            }
            let is_same = |it: &Entry| it.key() == entry.key();
            if entries.table(hash).find(hash, is_same).is_none() {
                if self.resident_bytes + entry.memory_bytes() > records_bytes_max {
                    self.unloaded_from = None;
                    return Ok(());
                }
                self.resident_keys += 1;
                self.resident_bytes += entry.memory_bytes();
                entries.insert(hash, entry);
            }
        }
        self.unloaded_from = records.next;
        if self.unloaded_from.is_some() {
            return Ok(());
        }
        if self.resident_keys < self.keys {
            return Err(self.disk.corrupt("it has fewer records than its state says"));
        }
        self.complete = true;
        self.slot_removal.restart_slot();
        Ok(())
    }
}
