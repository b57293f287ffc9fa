//! The initial scan of a store's keys, in short steps between which entries are applied.
//!
//! The backlog records every creation and deletion since before the first step and is merged after
//! the last, so the scan only has to be right about the other keys. It reads memory first and then
//! the disk: a record or tombstone leaves memory only when the disk has it, so none is missed. The
//! tombstones that it found in memory then cancel the keys that the disk still has.

use std::sync::Arc;

use kv_core::SLOT_COUNT;
use kv_core::layout::{split_key, split_value};

use super::log::KeyLog;
use super::tree::Tree;
use crate::cursor::Position;
use crate::disk::Disk;
use crate::error::EngineError;
use crate::slots::Slots;
use crate::spill::Spill;

/// A step ends after this many entries: at most a millisecond under the engine's read lock.
const STEP_ENTRIES: usize = 1_024;

/// Scanned keys are merged into the tree in batches of this size.
const BATCH_BYTES: usize = 8 << 20;

/// A tree under construction.
#[derive(Debug, Default)]
pub(crate) struct Build {
    phase: Phase,
    tree: Tree,
    /// Keys not yet merged into the tree.
    batch: KeyLog,
    /// Keys for which memory has a tombstone or a saved reply.
    absent: KeyLog,
    /// A step found the store incomplete. A warm-up may complete it behind the scan.
    needs_disk: bool,
}

#[derive(Debug)]
enum Phase {
    Memory(Position),
    /// The stored key at which to continue.
    Disk(Vec<u8>),
    Scanned,
}

impl Default for Phase {
    fn default() -> Self {
        Self::Memory(Position::default())
    }
}

impl Build {
    /// Whether the next step is [`Self::scan_disk`] rather than [`Self::scan_memory`].
    pub(crate) const fn is_on_disk(&self) -> bool {
        matches!(self.phase, Phase::Disk(_))
    }

    /// Reads some entries in memory.
    pub(crate) fn scan_memory(&mut self, slots: &Slots, disk: &Disk, is_complete: bool) {
        self.needs_disk |= !is_complete;
        let disk = self.needs_disk.then_some(disk);
        let mut seen = 0;
        while let Phase::Memory(position) = self.phase
            && seen < STEP_ENTRIES
        {
            let slot = slots.slot(position.slot);
            slot.warm();
            let (table, end) = slot.range(position.order);
            for entry in table {
                match entry.value() {
                    Some((meta, _)) if !meta.kind.is_hidden() => {
                        self.batch.push(entry.key(), true);
                    }
                    _ => self.absent.push(entry.key(), false),
                }
            }
            seen += table.len();
            self.phase = match (position.next_table(end), disk) {
                (Some(next), _) => Phase::Memory(next),
                (None, Some(disk)) => Phase::Disk(disk.slot_prefix(0).to_vec()),
                (None, None) => Phase::Scanned,
            };
        }
    }

    /// Reads some keys on disk, which needs no lock.
    pub(crate) fn scan_disk(&mut self, disk: &Disk) -> Result<(), EngineError> {
        let Phase::Disk(from) = &self.phase else {
            return Ok(());
        };
        let range = from.clone()..disk.slot_prefix(SLOT_COUNT).to_vec();
        for (seen, pair) in disk.keyspace()?.range(range).enumerate() {
            let pair = pair.into_inner();
            let (stored_key, stored) = pair.map_err(|error| disk.failed("read all keys")(error))?;
            if seen == STEP_ENTRIES {
                self.phase = Phase::Disk(stored_key.to_vec());
                return Ok(());
            }
            let (.., key) = split_key(&stored_key).ok_or_else(|| disk.corrupt("a key"))?;
            let (meta, _) =
                split_value(&stored).ok_or_else(|| disk.corrupt("a record's header"))?;
            if !meta.kind.is_hidden() {
                self.batch.push(key, true);
            }
        }
        self.phase = Phase::Scanned;
        Ok(())
    }

    /// Merges a full batch. Returns the tree once everything is scanned.
    pub(super) fn advance(&mut self, spill: &Arc<Spill>) -> Result<Option<Tree>, EngineError> {
        if matches!(self.phase, Phase::Scanned) {
            let changes = self.batch.iter().chain(self.absent.iter());
            let tree = self.tree.with(changes, spill)?;
            *self = Self::default();
            return Ok(Some(tree));
        }
        if self.batch.bytes() >= BATCH_BYTES {
            self.tree = self.tree.with(self.batch.iter(), spill)?;
            self.batch = KeyLog::default();
        }
        Ok(None)
    }
}
