//! The bytes of the records in each slot, so that those of migrating slots can be told from the rest.

use kv_core::layout::put_varint;
use kv_core::{SLOT_COUNT, SlotSet};

use crate::key_counts::KeyCounts;
use crate::per_slot::PerSlot;

/// Counts the keys and values of all records, in memory or not.
#[derive(Debug, Default)]
pub(crate) struct SlotBytes(PerSlot<u64>);

impl SlotBytes {
    /// Divides a total among the slots by their keys, for a summary that lacks the true figures.
    pub(crate) fn estimate(total_bytes: u64, counts: &KeyCounts) -> Self {
        let keys: u64 = (0..SLOT_COUNT).map(|slot| counts.of_slot(slot)).sum();
        let (mut bytes, key_bytes) = (Self::default(), total_bytes / keys.max(1));
        (0..SLOT_COUNT).for_each(|slot| bytes.change(slot, counts.of_slot(slot) * key_bytes, 0));
        bytes
    }

    /// Records a change in a slot. An estimate may have less than is removed.
    #[inline]
    pub(crate) fn change(&mut self, slot: u16, added: u64, removed: u64) {
        if added != removed {
            let bytes = self.0.get_mut(slot);
            *bytes = (*bytes + added).saturating_sub(removed);
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(slot, bytes)| self.change(slot, *bytes, 0));
    }

    pub(crate) fn of_slots(&self, slots: &SlotSet) -> u64 {
        slots.iter().filter_map(|slot| self.0.get(slot)).sum()
    }

    /// For each slot with records, its bytes and its distance from the previous one. Then a zero.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut last_slot = 0;
        for (slot, bytes) in self.0.iter().filter(|(_, bytes)| **bytes > 0) {
            put_varint(out, *bytes);
            put_varint(out, u64::from(slot - last_slot));
            last_slot = slot;
        }
        put_varint(out, 0);
    }

    pub(crate) fn decode(number: &mut impl FnMut() -> Option<u64>) -> Option<Self> {
        let (mut decoded, mut slot) = (Self::default(), 0_u16);
        while let bytes @ 1.. = number()? {
            let next = slot.checked_add(u16::try_from(number()?).ok()?);
            slot = next.filter(|slot| *slot < SLOT_COUNT)?;
            *decoded.0.get_mut(slot) = bytes;
        }
        Some(decoded)
    }
}
