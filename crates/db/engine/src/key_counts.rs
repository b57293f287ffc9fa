//! The number of keys in each slot, and a stamp that changes with the set of keys.

use std::hash::{BuildHasher as _, RandomState};

use kv_core::SLOT_COUNT;

/// Counts user keys, in memory or not.
#[derive(Debug)]
pub(crate) struct KeyCounts {
    by_slot: Vec<u64>,
    /// Random, so that the stamps of other replicas and of earlier stores differ.
    instance: u64,
    /// Creations and deletions so far.
    changes: u64,
}

impl KeyCounts {
    pub(crate) fn new(by_slot: Vec<u64>) -> Self {
        assert_eq!(by_slot.len(), usize::from(SLOT_COUNT));
        Self {
            by_slot,
            instance: RandomState::new().hash_one(()),
            changes: 0,
        }
    }

    /// Records that a key was created or deleted.
    #[inline]
    pub(crate) fn record(&mut self, slot: u16, exists: bool) {
        let count = &mut self.by_slot[usize::from(slot)];
        *count = if exists { *count + 1 } else { *count - 1 };
        self.changes += 1;
    }

    /// Zero for a slot that does not exist.
    pub(crate) fn of_slot(&self, slot: u16) -> u64 {
        self.by_slot.get(usize::from(slot)).copied().unwrap_or(0)
    }

    /// See [`kv_core::View::key_set_stamp`].
    pub(crate) const fn stamp(&self) -> [u64; 2] {
        [self.instance, self.changes]
    }
}

impl Default for KeyCounts {
    fn default() -> Self {
        Self::new(vec![0; SLOT_COUNT.into()])
    }
}
