//! Reads of a store's records: by key, by slot, and in key order.

use std::borrow::Cow;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use fjall::Slice;
use kv_core::layout::{split_key, split_value};
use kv_core::limits::LIST_BYTES_AIM;
use kv_core::table::KeyRange;
use kv_core::value::may_be_hidden;
use kv_core::{ListItem, ListPage, ListQuery, Meta, SLOT_COUNT, StateMachine};

use crate::error::EngineError;
use crate::found::Found;
use crate::key_index::KeyIndex;
use crate::prefetch::Prefetched;
use crate::slots::Located;
use crate::store::Store;

/// Up to this many keys, a scan is cheap enough to do without the key index.
const SCANNED_KEYS_MAX: u64 = 4_096;

impl Store {
    /// A record, in memory or not.
    #[expect(clippy::inline_always, reason = "every read comes through here")]
    #[inline(always)]
    pub(crate) fn find(&self, key: Located<'_>) -> Result<Option<Found<'_>>, EngineError> {
        if let Some(entry) = self.slots.find(key) {
            let found = entry.value();
            return Ok(found.map(|(meta, value)| Found { meta, value: Cow::Borrowed(value) }));
        }
        if self.complete {
            return Ok(None);
        }
        let Some(stored) = self.disk.get(key.slot, key.bytes)? else {
            return Ok(None);
        };
        let (meta, value) =
            split_value(&stored).ok_or_else(|| self.disk.corrupt("a record's header"))?;
        Ok(Some(Found { meta, value: Cow::Owned(value.to_vec()) }))
    }

    /// Whether a scan of one slot, or of all, would read the disk or many entries.
    pub(crate) fn needs_index(&self, slot: Option<u16>) -> bool {
        !self.complete
            || match slot {
                Some(slot) => !self.slots.slot(slot).is_small(),
                None => self.resident_keys > SCANNED_KEYS_MAX,
            }
    }

    /// The first `query.limit + 1` keys of a listing, found by a scan.
    fn scan_first_keys(&self, query: &ListQuery<'_>) -> Result<Vec<Vec<u8>>, EngineError> {
        // The largest key is on top.
        let mut smallest: BinaryHeap<Vec<u8>> = BinaryHeap::new();
        let mut see = |key: &[u8]| {
            let is_full = smallest.len() > query.limit;
            if !query.wants(key) || is_full && smallest.peek().is_some_and(|last| **last < *key) {
                return true;
            }
            smallest.push(key.to_vec());
            if smallest.len() > query.limit.saturating_add(1) {
                smallest.pop();
            }
            true
        };
        let slots = query.slot().map_or(0..SLOT_COUNT, |slot| slot..slot + 1);
        self.for_each(slots, &mut see)?;
        Ok(smallest.into_sorted_vec())
    }

    /// The first records of a listing. The key index, if it is used, skips those that `machine`
    /// hides as expired.
    pub(crate) fn page(
        &self,
        query: &ListQuery<'_>,
        machine: Option<&StateMachine>,
    ) -> Result<ListPage, EngineError> {
        let index = self.needs_index(query.slot()).then_some(&self.index);
        let keys = match index.and_then(KeyIndex::snapshot) {
            Some(snapshot) => snapshot.first_keys(query, machine)?,
            None => self.scan_first_keys(query)?,
        };
        let prefetched = self.prefetches.current();
        let mut page = ListPage { more: keys.len() > query.limit, ..ListPage::default() };
        let mut bytes = 0;
        for key in keys.into_iter().take(query.limit) {
            if bytes >= LIST_BYTES_AIM {
                page.more = true;
                break;
            }
            let Some((meta, value)) = self.listed(&key, query.keys_only, &prefetched)? else {
                continue;
            };
            let value = value.slice_ref(meta.kind.visible(&value));
            bytes += value.len();
            let key = Bytes::from(key);
            page.items.push(ListItem { key, meta, value });
        }
        Ok(page)
    }

    /// The record of a listed key, from a prefetched copy if it is not in memory.
    fn listed(
        &self,
        key: &[u8],
        keys_only: bool,
        prefetched: &[Arc<Prefetched>],
    ) -> Result<Option<(Meta, Bytes)>, EngineError> {
        let located = Located::new(key);
        if !self.complete && self.slots.find(located).is_none() {
            for (meta, value) in prefetched.iter().filter_map(|it| it.get()?.get(key)) {
                match value {
                    _ if keys_only => return Ok(Some((*meta, Bytes::new()))),
                    Some(value) => return Ok(Some((*meta, value.clone()))),
                    None => {}
                }
            }
        }
        Ok(self.find(located)?.map(|Found { meta, value }| {
            let value: &[u8] = if keys_only { &[] } else { &value };
            (meta, Bytes::copy_from_slice(value))
        }))
    }

    /// See [`kv_core::Table::first_keys`].
    pub(crate) fn keys_in(
        &self,
        range: &KeyRange<'_>,
        count_max: usize,
    ) -> Result<Vec<Box<[u8]>>, EngineError> {
        let mut keys = Vec::new();
        for &slot in range.slots {
            let (room, mut first) = (count_max - keys.len(), BinaryHeap::<Box<[u8]>>::new());
            if room == 0 || range.databases.iter().all(|it| self.counts.of_database(*it, slot) == 0)
            {
                continue;
            }
            self.for_each(slot..slot + 1, &mut |key| {
                let is_early = first.len() < room || first.peek().is_some_and(|it| *key < **it);
                if is_early && range.includes(slot, key) {
                    first.push(key.into());
                }
                if first.len() > room {
                    first.pop();
                }
                true
            })?;
            keys.extend(first.into_sorted_vec());
        }
        Ok(keys)
    }

    /// The highest version of any record.
    pub(crate) fn highest_version(&self) -> Result<u64, EngineError> {
        let entries = self.slots.iter().flat_map(crate::slots::Slot::iter);
        let in_memory = entries.filter_map(|entry| Some(entry.value()?.0.version));
        let mut highest = in_memory.max().unwrap_or(0);
        if self.complete {
            return Ok(highest);
        }
        let (from, to) = (self.disk.slot_prefix(0), self.disk.slot_prefix(SLOT_COUNT));
        for pair in self.disk.keyspace()?.range(from..to) {
            let (stored_key, stored) =
                pair.into_inner().map_err(self.disk.failed("read all records"))?;
            let (.., key) = split_key(&stored_key).ok_or_else(|| self.disk.corrupt("a key"))?;
            if self.slots.find(Located::new(key)).is_none() {
                let (meta, _) =
                    split_value(&stored).ok_or_else(|| self.disk.corrupt("a record's header"))?;
                highest = highest.max(meta.version);
            }
        }
        Ok(highest)
    }

    /// Visits every key of some slots, in memory or not, until `see` returns false.
    pub(crate) fn for_each(
        &self,
        slots: Range<u16>,
        see: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), EngineError> {
        let in_memory = slots.clone().flat_map(|slot| self.slots.slot(slot).iter());
        for entry in in_memory {
            let is_seen = entry.value().is_some_and(|(meta, _)| !meta.kind.is_hidden());
            if is_seen && !see(entry.key()) {
                return Ok(());
            }
        }
        if self.complete {
            return Ok(());
        }
        let (from, to) = (self.disk.slot_prefix(slots.start), self.disk.slot_prefix(slots.end));
        for guard in self.disk.keyspace()?.range(from..to) {
            let stored: Slice = guard.key().map_err(self.disk.failed("read a slot"))?;
            let (_, slot, _, key) = split_key(&stored).ok_or_else(|| self.disk.corrupt("a key"))?;
            // Memory takes precedence: it holds either a record, visited above, or a tombstone.
            let is_seen = self.slots.find(Located::new(key)).is_none()
                && !(may_be_hidden(key) && self.disk.has_answer(slot, key)?);
            if is_seen && !see(key) {
                return Ok(());
            }
        }
        Ok(())
    }
}
