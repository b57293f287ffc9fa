//! A step of `SCAN` while some records are only on disk.
//!
//! Under the lock it chooses its range from the key counts, copies the keys that memory has in it,
//! and takes a snapshot of the disk. Reading that snapshot then delays no write.

use std::collections::HashSet;

use bytes::Bytes;
use kv_core::collections::is_reserved;
use kv_core::{Meta, SlotSet};

use crate::cursor::{ORDER_BITS, Position, hash_key, order_of, take_step};
use crate::disk_keys::DiskKeys;
use crate::error::EngineError;
use crate::found::ScanPage;
use crate::slots::Slot;
use crate::store::Store;

/// The keys that a step examines.
const STEP_KEYS_MIN: u64 = 1_024;
const STEP_KEYS_MAX: u64 = 65_536;

/// The disk is not in the order of `SCAN`, so each step reads its slots whole. A large slot is
/// therefore returned in about this many steps, as far as the limits on keys and bytes allow.
const STEPS_PER_SLOT: u64 = 16;
const STEP_BYTES_MAX: usize = 8 << 20;

const ORDERS: u64 = 1 << ORDER_BITS;

/// A step whose part under the lock is done.
pub(crate) struct ColdScan {
    start: Position,
    end: Option<Position>,
    /// The entries in memory with their cursors. Only user records have a `Meta`.
    resident: Vec<(u64, Bytes, Option<Meta>)>,
    /// The slots that may have keys only on disk.
    cold: SlotSet,
    disk: DiskKeys,
}

impl ColdScan {
    pub(crate) fn begin(store: &Store, start: Position, count: usize) -> Result<Self, EngineError> {
        let (disk, cold) = (DiskKeys::new(&store.disk)?, SlotSet::default());
        let mut scan = Self { start, end: Some(start), resident: Vec::new(), cold, disk };
        let mut left = (count as u64).clamp(STEP_KEYS_MIN, STEP_KEYS_MAX);
        while let Some(at) = scan.end.filter(|_| left > 0) {
            let keys = store.counts.of_slot(at.slot);
            let share = left.max(keys / STEPS_PER_SLOT).clamp(STEP_KEYS_MIN / 2, STEP_KEYS_MAX);
            // Hashes are uniform.
            let end = (keys > share).then(|| at.order + ORDERS.div_ceil(keys) * share);
            let end = end.filter(|end| *end < ORDERS);
            if keys > 0 && scan.copy(store.slots.slot(at.slot), at, end.unwrap_or(ORDERS)) < keys {
                scan.cold.insert(at.slot);
            }
            (scan.end, left) = (at.next_table(end), left.saturating_sub(keys));
        }
        Ok(scan)
    }

    /// Copies the keys of a slot in a range of orders. Returns the number of user records.
    fn copy(&mut self, slot: &Slot, from: Position, end: u64) -> u64 {
        let (mut next, mut records) = (Some(from.order), 0);
        slot.warm();
        while let Some(order) = next.filter(|order| *order < end) {
            let table;
            (table, next) = slot.range(order);
            for entry in table.iter().filter(|entry| !is_reserved(entry.key())) {
                let order = order_of(hash_key(entry.key()));
                if (from.order..end).contains(&order) {
                    let meta = entry.value().map(|it| it.0).filter(|it| !it.kind.is_hidden());
                    let cursor = Position { order, ..from }.cursor();
                    self.resident.push((cursor, Bytes::copy_from_slice(entry.key()), meta));
                    records += u64::from(meta.is_some());
                }
            }
        }
        records
    }

    /// Reads the disk, and returns the `wanted` keys.
    pub(crate) fn finish(
        &self,
        wanted: &dyn Fn(&[u8], Meta) -> bool,
    ) -> Result<ScanPage, EngineError> {
        let (mut found, mut resident) = (Vec::new(), HashSet::<&[u8]>::new());
        for (cursor, key, meta) in &self.resident {
            resident.insert(key);
            if meta.is_some_and(|meta| wanted(key, meta)) {
                found.push((*cursor, key.clone()));
            }
        }
        let end = self.end.map(Position::cursor);
        let cursors = self.start.cursor()..end.unwrap_or(u64::MAX);
        if let Some((first, last)) = self.cold.iter().next().zip(self.cold.iter().max()) {
            self.disk.for_each((first, &[]), last + 1, |slot, key, meta| {
                let cursor = Position { slot, order: order_of(hash_key(key)) }.cursor();
                if cursors.contains(&cursor)
                    && self.cold.contains(slot)
                    && !is_reserved(key)
                    && !resident.contains(key)
                    && wanted(key, meta)
                {
                    found.push((cursor, Bytes::copy_from_slice(key)));
                }
                true
            })?;
        }
        let bytes: usize = found.iter().map(|(_, key)| key.len()).sum();
        let fitting = STEP_BYTES_MAX / (1 + bytes / found.len().max(1));
        let (keys, next) = take_step(found, fitting);
        Ok(ScanPage { cursor: next.or(end).unwrap_or(0), keys })
    }
}
