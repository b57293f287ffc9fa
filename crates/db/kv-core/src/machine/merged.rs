//! Merges the states of several groups, captured under one write barrier, for a cluster-wide
//! backup.

use std::sync::Arc;

use super::StateMachine;
use crate::shards::Phase;
use crate::slot::SLOT_COUNT;
use crate::slot_set::SlotSet;
use crate::system::SystemRecords;
use crate::versions::Versions;

impl StateMachine {
    /// The slots for which each of these groups is authoritative, the home group first.
    ///
    /// Two groups have records of a migrating slot, and more may if their states are from different
    /// times. The latest migration decides: the group that has served the slot since, or else its
    /// source, which keeps every record until the target has them all.
    #[must_use]
    pub fn divide(groups: &[&Self]) -> Vec<SlotSet> {
        let mut best = vec![(0, 0); usize::from(SLOT_COUNT)];
        for (nth, group) in groups.iter().enumerate() {
            let mut claim = |slot: u16, (migration, progress): (u64, u64)| {
                let known = &mut best[usize::from(slot)];
                *known = (*known).max((migration.saturating_mul(4) + progress, nth));
            };
            let Some(shards) = &group.shards else {
                // Only the first group owns all slots by default; any other is just not initialized
                // yet.
                if nth == 0 {
                    (0..SLOT_COUNT).for_each(|slot| claim(slot, (0, 3)));
                }
                continue;
            };
            for slot in shards.here.iter() {
                claim(slot, (shards.last.of(slot), 3));
            }
            for (id, participation) in &shards.in_flight {
                let progress = match participation.phase {
                    Phase::Frozen => 2,
                    Phase::Sealed => 1,
                    Phase::Coming | Phase::Going => continue,
                };
                // A stale replica has missed the end of its migration, and all writes since.
                let has_ended = |other: &&Self| {
                    other.shards.as_ref().is_some_and(|other| {
                        let mut slots = participation.slots.iter();
                        slots.any(|slot| other.here.contains(slot) && other.last.of(slot) == *id)
                    })
                };
                if groups.iter().any(has_ended) {
                    continue;
                }
                let slots = participation.slots.iter();
                slots.for_each(|slot| claim(slot, (*id, progress)));
            }
        }
        let mut counted = vec![SlotSet::default(); groups.len()];
        for (slot, (weight, nth)) in (0..SLOT_COUNT).zip(best) {
            if weight > 0 {
                counted[nth].insert(slot);
            }
        }
        counted
    }

    /// The merged state of these groups, the home group first, and the result of [`Self::divide`].
    /// `None` if some slot is in no group.
    ///
    /// Cluster-specific system records are left out, even if there is only one group.
    #[must_use]
    pub fn unite(groups: &[&Self]) -> Option<(Self, Vec<SlotSet>)> {
        let home = groups.first()?;
        let counted = Self::divide(groups);
        if counted.iter().map(SlotSet::len).sum::<usize>() < usize::from(SLOT_COUNT) {
            return None;
        }
        let mut versions = Versions::default();
        for (group, slots) in groups.iter().zip(&counted) {
            let Some(known) = &group.versions else {
                continue;
            };
            versions.reached(known.highest());
            for slot in slots.iter().filter(|slot| known.floor(*slot) > 0) {
                versions.raise_floor(slot, known.floor(slot));
            }
        }
        let united = Self {
            time: home.time,
            versions: Some(versions),
            system: home.system.portable(),
            locks: Arc::clone(&home.locks),
            ..Self::default()
        };
        Some((united, counted))
    }

    /// This state without its system records.
    #[must_use]
    pub fn without_system(self) -> Self {
        let system = SystemRecords::default();
        Self { system, ..self }
    }
}
