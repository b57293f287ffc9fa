//! The number of keys in each slot, and a stamp that changes with the set of keys.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};

use kv_core::database::{Counts, split};
use kv_core::{Meta, SLOT_COUNT, SlotSet};

/// The number of keys by database and slot, for the databases other than 0.
#[derive(Debug, Default)]
pub(crate) struct QualifiedCounts(BTreeMap<u8, Vec<u64>>);

impl QualifiedCounts {
    #[inline]
    pub(crate) fn record(&mut self, slot: u16, key: &[u8], exists: bool) {
        if let (database @ 1.., _) = split(key) {
            let count = &mut self.of(database)[usize::from(slot)];
            *count = if exists { *count + 1 } else { *count - 1 };
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (database, counts) in other.0 {
            let sums = self.of(database).iter_mut();
            sums.zip(counts).for_each(|(sum, count)| *sum += count);
        }
    }

    fn of(&mut self, database: u8) -> &mut [u64] {
        let entry = self.0.entry(database);
        entry.or_insert_with(|| vec![0; SLOT_COUNT.into()])
    }
}

/// The number of user keys that have a deadline, by database.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExpiringCounts(pub(crate) Counts);

impl ExpiringCounts {
    /// Records that a record was added or removed.
    #[inline]
    pub(crate) fn record(&mut self, key: &[u8], meta: Meta, exists: bool) {
        if meta.expires_ms != 0 && !meta.kind.is_hidden() {
            let count = &mut self.0[usize::from(split(key).0)];
            *count = if exists { *count + 1 } else { *count - 1 };
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        let sums = self.0.iter_mut();
        sums.zip(other.0).for_each(|(sum, count)| *sum += count);
    }
}

/// Counts user keys, in memory or not.
#[derive(Debug)]
pub(crate) struct KeyCounts {
    by_slot: Vec<u64>,
    pub(crate) qualified: QualifiedCounts,
    pub(crate) expiring: ExpiringCounts,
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
            qualified: QualifiedCounts::default(),
            expiring: ExpiringCounts::default(),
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

    /// The keys of each database outside some slots, given the number of all keys.
    pub(crate) fn of_databases(&self, total: u64, excluded: &SlotSet) -> Counts {
        let within =
            |counts: &[u64]| -> u64 { excluded.iter().map(|it| counts[usize::from(it)]).sum() };
        let mut counts = Counts::default();
        counts[0] = total - within(&self.by_slot);
        for (database, by_slot) in &self.qualified.0 {
            let count = by_slot.iter().sum::<u64>() - within(by_slot);
            counts[usize::from(*database)] = count;
            counts[0] -= count;
        }
        counts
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
