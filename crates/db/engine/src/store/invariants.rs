//! Recounts what a store keeps count of.

use kv_core::SLOT_COUNT;

use super::{Answers, Checkpoint, Store};
use crate::FjallEngine;
use crate::entry::Entry;
use crate::slots::Slot;

impl FjallEngine {
    /// Recounts the records in memory. It takes as long as a listing of them.
    ///
    /// # Panics
    ///
    /// If a count differs from the one that the engine has kept, which is a bug.
    pub fn check_invariants(&self) {
        self.read_state().store.check_invariants();
    }

    /// Plants a bug: a tombstone that a checkpoint has dropped still counts as memory.
    #[cfg(feature = "planted")]
    pub fn plant_tombstone_leak(&self) {
        self.state.write().store.leaks_tombstones = true;
    }
}

impl Store {
    fn check_invariants(&self) {
        let entries = || self.slots.iter().flat_map(Slot::iter);
        let resident = (entries().count() as u64, entries().map(Entry::memory_bytes).sum());
        assert_eq!((self.resident_keys, self.resident_bytes), resident, "memory is accounted");
        let keys: u64 = (0..SLOT_COUNT).map(|slot| self.counts.of_slot(slot)).sum();
        assert_eq!(
            keys + self.answers.count + self.answers.pages,
            self.keys,
            "slots count all keys"
        );
        if self.checkpoint == Checkpoint::Idle {
            let is_pending = entries().any(|it| it.flags() & self.pending() != 0);
            assert!(!is_pending && self.images.is_empty(), "a checkpoint leaves nothing pending");
        }
        let (mut records, mut bytes, mut answers) = (0, 0, Answers::default());
        for (entry, (meta, value)) in entries().filter_map(|it| Some((it, it.value()?))) {
            let size = entry.key().len() + value.len();
            (records, bytes) = (records + 1, bytes + size as u64);
            answers.add(meta, size);
        }
        assert!(records <= self.keys && bytes <= self.data_bytes, "memory has no uncounted record");
        if self.complete {
            let counted = (self.keys, self.data_bytes, self.answers);
            assert_eq!(counted, (records, bytes, answers), "a complete store has all its records");
        }
    }
}
