//! The initial scan of a store's keys, in short steps between which entries are applied.
//!
//! The backlog records every change since before the first step and is merged after the last, so
//! the scan only has to be right about the other keys. It reads memory first, and then the disk for
//! the slots that memory did not have in full: a record leaves memory only when the disk has it, so
//! none is missed. Memory overrides what is read from disk.

use std::sync::Arc;

use kv_core::{SLOT_COUNT, SlotSet};

use super::log::KeyLog;
use super::tree::Tree;
use crate::cursor::Position;
use crate::disk_keys::DiskKeys;
use crate::entry::Entry;
use crate::error::EngineError;
use crate::key_counts::KeyCounts;
use crate::slots::{Located, Slots};
use crate::spill::Spill;

/// A step ends after this many entries: at most a millisecond under the engine's read lock.
const STEP_ENTRIES: usize = 1_024;

/// Scanned keys are merged into the tree in batches of at least this size.
const BATCH_BYTES: usize = 8 << 20;

/// A tree under construction.
#[derive(Debug, Default)]
pub(crate) struct Build {
    phase: Phase,
    tree: Tree,
    /// The keys of the current step. One log for a batch would be reallocated under the lock.
    step: KeyLog,
    /// Earlier steps that are not yet merged into the tree, and their size.
    batch: Vec<KeyLog>,
    batch_bytes: usize,
    /// What a merge copies, however small its batch. Smaller batches would take quadratic time.
    tree_bytes: usize,
    /// The slots that may have had keys only on disk. A warm-up may load those behind the scan.
    cold: SlotSet,
}

/// Keys that were read from disk, and the phase after them.
pub(crate) struct Stored(KeyLog, Phase);

#[derive(Debug)]
enum Phase {
    Memory(Position),
    /// The slot and key at which to continue.
    Disk(u16, Vec<u8>),
    Scanned,
}

impl Default for Phase {
    fn default() -> Self {
        Self::Memory(Position::default())
    }
}

impl Build {
    /// Whether the next step is [`Self::read_disk`] rather than [`Self::scan_memory`].
    pub(crate) const fn is_on_disk(&self) -> bool {
        matches!(self.phase, Phase::Disk(..))
    }

    /// Reads some entries in memory.
    pub(crate) fn scan_memory(&mut self, slots: &Slots, counts: &KeyCounts, is_complete: bool) {
        let mut seen = 0;
        while let Phase::Memory(position) = self.phase
            && seen < STEP_ENTRIES
        {
            let (slot, before) = (slots.slot(position.slot), self.step.len());
            slot.warm();
            let (table, end) = slot.range(position.order);
            for entry in table {
                self.add(entry);
            }
            if !is_complete && counts.of_slot(position.slot) != (self.step.len() - before) as u64 {
                self.cold.insert(position.slot);
            }
            seen += table.len();
            self.phase =
                position.next_table(end).map_or_else(|| self.disk_from(0, &[]), Phase::Memory);
        }
    }

    /// Reads some keys on disk, which needs no lock.
    pub(crate) fn read_disk(&self, disk: &DiskKeys) -> Result<Stored, EngineError> {
        let (mut keys, mut next, mut seen) = (KeyLog::default(), Phase::Scanned, 0);
        if let Phase::Disk(slot, key) = &self.phase {
            disk.for_each((*slot, key.as_slice()), SLOT_COUNT, |slot, key, meta| {
                seen += 1;
                if seen > STEP_ENTRIES {
                    next = self.disk_from(slot, key);
                } else if self.cold.contains(slot) {
                    keys.push(key, Some(meta.expires_ms));
                }
                seen <= STEP_ENTRIES
            })?;
        }
        Ok(Stored(keys, next))
    }

    /// Completes [`Self::read_disk`]. No checkpoint may have ended since its snapshot was taken.
    pub(crate) fn add_stored(&mut self, Stored(keys, next): Stored, slots: &Slots) {
        for (key, expires_ms) in keys.iter() {
            match slots.find(Located::new(key)) {
                Some(entry) => self.add(entry),
                None => self.step.push(key, expires_ms),
            }
        }
        self.phase = next;
    }

    /// Merges a full batch. Returns the tree once everything is scanned.
    pub(super) fn advance(&mut self, spill: &Arc<Spill>) -> Result<Option<Tree>, EngineError> {
        let is_scanned = matches!(self.phase, Phase::Scanned);
        if self.step.len() > 0 {
            self.batch_bytes += self.step.bytes();
            self.batch.push(core::mem::take(&mut self.step));
        }
        if is_scanned || self.batch_bytes >= BATCH_BYTES.max(self.tree_bytes) {
            self.tree = self.tree.with(self.batch.iter().flat_map(KeyLog::iter), spill)?;
            self.batch.clear();
            (self.batch_bytes, self.tree_bytes) = (0, self.tree.memory_bytes());
        }
        Ok(is_scanned.then(|| core::mem::take(self).tree))
    }

    fn add(&mut self, entry: &Entry) {
        if let Some((meta, _)) = entry.value().filter(|(meta, _)| !meta.kind.is_hidden()) {
            self.step.push(entry.key(), Some(meta.expires_ms));
        }
    }

    /// The phase that continues at a key, or else at the next cold slot.
    fn disk_from(&self, slot: u16, key: &[u8]) -> Phase {
        match (slot..SLOT_COUNT).find(|it| self.cold.contains(*it)) {
            Some(next) if next == slot => Phase::Disk(slot, key.to_vec()),
            Some(next) => Phase::Disk(next, Vec::new()),
            None => Phase::Scanned,
        }
    }
}
