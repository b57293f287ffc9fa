//! The number of keys in each slot, and a stamp that changes with the set of keys.

use std::collections::BTreeMap;

use kv_core::database::{Counts, SERVICES, split};
use kv_core::layout::put_varint;
use kv_core::{Meta, SLOT_COUNT, SlotSet};

use crate::per_slot::PerSlot;

/// The number of user keys that have a deadline, by database.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExpiringCounts(pub(crate) Counts);

impl ExpiringCounts {
    /// Records that a record was added or removed.
    #[inline]
    pub(crate) fn record(&mut self, key: &[u8], meta: Meta, exists: bool) {
        if meta.expires_ms != 0 && !meta.kind.is_hidden() {
            step(&mut self.0[usize::from(split(key).0)], exists);
        }
    }
}

/// Counts user keys, in memory or not.
#[derive(Debug)]
pub(crate) struct KeyCounts {
    all: SlotCounts,
    /// The keys of the databases other than 0.
    qualified: BTreeMap<u8, Box<SlotCounts>>,
    pub(crate) expiring: ExpiringCounts,
    /// Random, so that the stamps of other replicas and of earlier stores differ.
    instance: u64,
    /// Creations and deletions so far.
    changes: u64,
}

#[derive(Debug, Default)]
struct SlotCounts(PerSlot<u64>);

impl KeyCounts {
    /// Records that a key was created or deleted.
    #[inline]
    pub(crate) fn record(&mut self, slot: u16, key: &[u8], exists: bool) {
        step(self.all.0.get_mut(slot), exists);
        if let (database @ 1.., _) = split(key) {
            let counts = self.qualified.entry(database).or_default();
            step(counts.0.get_mut(slot), exists);
        }
        self.changes += 1;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.all.add(&other.all);
        for (database, counts) in &other.qualified {
            self.qualified.entry(*database).or_default().add(counts);
        }
        let sums = self.expiring.0.iter_mut().zip(other.expiring.0);
        sums.for_each(|(sum, count)| *sum += count);
    }

    /// Zero for a slot that does not exist.
    pub(crate) fn of_slot(&self, slot: u16) -> u64 {
        self.all.of(slot)
    }

    /// The keys of one database in one slot.
    pub(crate) fn of_database(&self, database: u8, slot: u16) -> u64 {
        match database {
            0 => self.all.of(slot) - self.qualified.values().map(|it| it.of(slot)).sum::<u64>(),
            _ => self.qualified.get(&database).map_or(0, |it| it.of(slot)),
        }
    }

    /// The keys of each database outside some slots, given the number of all keys.
    pub(crate) fn of_databases(&self, total: u64, excluded: &SlotSet) -> Counts {
        let within = |counts: &SlotCounts| -> u64 { excluded.iter().map(|it| counts.of(it)).sum() };
        let mut counts = Counts::default();
        counts[0] = total - within(&self.all);
        for (database, by_slot) in &self.qualified {
            let count = by_slot.iter().map(|(_, count)| count).sum::<u64>() - within(by_slot);
            counts[usize::from(*database)] = count;
            counts[0] -= count;
        }
        counts
    }

    /// See [`kv_core::View::key_set_stamp`].
    pub(crate) const fn stamp(&self) -> [u64; 2] {
        [self.instance, self.changes]
    }

    /// Whether the services have keys here.
    pub(crate) fn has_services(&self) -> bool {
        self.qualified.get(&SERVICES).is_some_and(|it| it.iter().next().is_some())
    }

    /// For each of the first `databases`, its expiring keys and its counts by slot. Those of
    /// database 0 include the keys of all others.
    pub(crate) fn encode(&self, databases: u8, bytes: &mut Vec<u8>) {
        for (database, expiring) in (0..databases).zip(self.expiring.0) {
            put_varint(bytes, expiring);
            let counts = match database {
                0 => Some(&self.all),
                _ => self.qualified.get(&database).map(Box::as_ref),
            };
            let mut last_slot = 0;
            for (slot, count) in counts.into_iter().flat_map(SlotCounts::iter) {
                put_varint(bytes, count);
                put_varint(bytes, u64::from(slot - last_slot));
                last_slot = slot;
            }
            put_varint(bytes, 0);
        }
    }

    pub(crate) fn decode(databases: u8, number: &mut impl FnMut() -> Option<u64>) -> Option<Self> {
        let mut counts = Self::default();
        for (database, expiring) in (0..databases).zip(&mut counts.expiring.0) {
            *expiring = number()?;
            let mut slot = 0_u16;
            while let count @ 1.. = number()? {
                let next = slot.checked_add(u16::try_from(number()?).ok()?);
                slot = next.filter(|slot| *slot < SLOT_COUNT)?;
                let by_slot = match database {
                    0 => &mut counts.all,
                    _ => counts.qualified.entry(database).or_default(),
                };
                *by_slot.0.get_mut(slot) = count;
            }
        }
        Some(counts)
    }
}

impl Default for KeyCounts {
    fn default() -> Self {
        Self {
            all: SlotCounts::default(),
            qualified: BTreeMap::new(),
            expiring: ExpiringCounts::default(),
            instance: stdx::random_id(),
            changes: 0,
        }
    }
}

impl SlotCounts {
    fn of(&self, slot: u16) -> u64 {
        self.0.get(slot).copied().unwrap_or(0)
    }

    /// The slots that have keys.
    fn iter(&self) -> impl Iterator<Item = (u16, u64)> {
        let counts = self.0.iter().map(|(slot, count)| (slot, *count));
        counts.filter(|(_, count)| *count > 0)
    }

    fn add(&mut self, other: &Self) {
        for (slot, count) in other.iter() {
            *self.0.get_mut(slot) += count;
        }
    }
}

#[inline]
const fn step(count: &mut u64, is_up: bool) {
    *count = if is_up { *count + 1 } else { *count - 1 };
}
