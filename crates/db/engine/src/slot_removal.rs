//! Incremental removal of the records of some slots.
//!
//! The order of removal must be the same on every replica: the remaining records may still expire,
//! and the order decides which entry removes the last one. So records go in key order, whether they
//! are in memory or on disk.

use core::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use fjall::Slice;
use kv_core::{SlotSet, Table as _};

use crate::cursor::hash_key;
use crate::entry::{Entry, ON_DISK};
use crate::error::EngineError;
use crate::slots::Located;
use crate::store::Store;

/// The progress of slot removal. It only avoids rescanning removed records.
#[derive(Debug, Default)]
pub(crate) struct SlotRemoval {
    /// Slots that are fully emptied. They may hold many tombstones, but nothing else.
    done: SlotSet,
    begun: Option<Rest>,
}

/// The remaining records of a slot. Some may have expired since.
#[derive(Debug)]
struct Rest {
    slot: u16,
    /// The keys that were in memory at the beginning.
    in_memory: BinaryHeap<Reverse<Slice>>,
    /// All records before this key are removed.
    from: Slice,
}

impl SlotRemoval {
    /// The store has become complete, so the disk no longer supplies the keys that `begun` lacks.
    pub(crate) fn restart_slot(&mut self) {
        self.begun = None;
    }

    /// Forgets the progress in a slot that has a new record.
    #[inline]
    pub(crate) fn forget(&mut self, slot: u16) {
        self.done.forget(slot);
        self.begun.take_if(|rest| rest.slot == slot);
    }
}

impl Store {
    /// See [`kv_core::Table::remove_slots`].
    pub(crate) fn empty(
        &mut self,
        slots: &SlotSet,
        count_max: usize,
    ) -> Result<usize, EngineError> {
        self.settle_answers();
        let mut left = slots.clone();
        left.remove(&self.slot_removal.done);
        let mut count = 0;
        for slot in left.iter() {
            let begun = self.slot_removal.begun.take_if(|rest| rest.slot == slot);
            if begun.is_none()
                && let Some(removed) = self.remove_all(slot, count_max - count)?
            {
                count += removed;
                self.slot_removal.done.insert(slot);
                continue;
            }
            let mut rest = begun.unwrap_or_else(|| self.whole(slot));
            count += self.remove_first(&mut rest, count_max - count)?;
            if count == count_max {
                self.slot_removal.begun = Some(rest);
                break;
            }
            self.slot_removal.done.insert(slot);
        }
        Ok(count)
    }

    /// Removes all records of a slot if they are in memory and fewer than `fewer_than`, so that
    /// their order is irrelevant. Returns their number.
    fn remove_all(&mut self, slot: u16, fewer_than: usize) -> Result<Option<usize>, EngineError> {
        let entries = self.slots.slot(slot);
        if !self.complete || !entries.is_small() {
            return Ok(None);
        }
        entries.warm();
        let (mut keys, mut lengths) = (Vec::new(), Vec::new());
        for entry in entries.iter().filter(|entry| !entry.is_tombstone()) {
            keys.extend_from_slice(entry.key());
            lengths.push(entry.key().len());
        }
        if lengths.len() >= fewer_than {
            return Ok(None);
        }
        let mut rest = &keys[..];
        for length in &lengths {
            let bytes;
            (bytes, rest) = rest.split_at(*length);
            let hash = hash_key(bytes);
            self.remove(Located { bytes, slot, hash })?;
        }
        Ok(Some(lengths.len()))
    }

    fn whole(&self, slot: u16) -> Rest {
        let entries = self.slots.slot(slot);
        entries.warm();
        let records = entries.iter().filter(|entry| !entry.is_tombstone());
        Rest {
            slot,
            in_memory: records.map(|entry| Reverse(entry.key().into())).collect(),
            from: Slice::default(),
        }
    }

    /// Removes up to `count_max` records in key order. Returns their number.
    fn remove_first(&mut self, rest: &mut Rest, count_max: usize) -> Result<usize, EngineError> {
        let (slot, disk) = (rest.slot, Arc::clone(&self.disk));
        let on_disk = (!self.complete).then(|| disk.records_from(slot, &rest.from));
        let mut on_disk = on_disk.transpose()?.into_iter().flatten();
        let (mut next_on_disk, mut count) = (on_disk.next().transpose()?, 0);
        while count < count_max {
            let in_memory = rest.in_memory.peek();
            let is_first = |(key, _): &mut (Slice, _)| in_memory.is_none_or(|it| *key < it.0);
            let (key, stored) = if let Some((key, stored)) = next_on_disk.take_if(is_first) {
                next_on_disk = on_disk.next().transpose()?;
                (key, Some(stored))
            } else if let Some(Reverse(key)) = rest.in_memory.pop() {
                (key, None)
            } else {
                break;
            };
            let (bytes, hash) = (&*key, hash_key(&key));
            let located = Located { bytes, slot, hash };
            if let Some(stored) = stored.filter(|_| self.slots.find(located).is_none()) {
                // Cache the record, or `remove` would read it from disk again.
                self.insert(located.place(), Entry::stored(ON_DISK, bytes, &stored));
            }
            count += usize::from(self.remove(located)?.is_some());
            rest.from = key;
        }
        Ok(count)
    }
}
