//! Chooses the records that stay in memory when not all of them fit.
//!
//! Eviction is CLOCK over the hash tables: a record that was read since the hand last passed gets
//! a second chance. A record is admitted again when it is read from disk repeatedly, so
//! that reading every key once does not displace the working set.
//!
//! Readers share the lock, so they only queue copies, which a later reader inserts. A copy is
//! current as long as memory has no entry for its key and no checkpoint has ended, since a change
//! stays in memory until then.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kv_core::SLOT_COUNT;

use crate::admissions::Admissions;
use crate::cursor::hash_key;
use crate::entry::{Entry, ON_DISK};
use crate::fjall_engine::FjallEngine;
use crate::found::Found;
use crate::slots::Located;
use crate::store::{Checkpoint, Store};

/// The size of a table of marks. Records with equal low bits of their hashes share a mark.
const MARKS: usize = 1 << 20;

/// A step of eviction ends at any of these limits.
const STEP_TABLES: usize = 64;
const STEP_EVICTED_RECORDS: usize = 16_384;
const STEP_KEPT_RECORDS: usize = 4_096;

/// The fraction of the memory budget that may be admitted while nothing can be evicted, as during
/// a checkpoint. No larger record is admitted.
const EXCESS_PART: u64 = 16;

/// Nothing can be evicted for the writes that arrive during a checkpoint. So data beyond memory keeps
/// as much free as that checkpoint will write, up to this fraction of the budget.
const HEADROOM_PART: u64 = 4;

/// After a step that evicted nothing, entries take none until memory has changed by this fraction of
/// the budget. While all records are dirty, each entry would otherwise scan thousands of them.
const RETRY_PART: u64 = 128;

/// The longest wait for the write lock, during which other readers wait too.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

/// CLOCK's reference bits and the admission filter.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    /// 1 for a record that was read recently.
    referenced: Marks,
    /// A fingerprint of a record that was recently read from disk.
    missed: Marks,
    /// The store's [`Admissions`] are due.
    is_due: AtomicBool,
    /// Some records were only on disk after the last entry or eviction.
    is_partial: AtomicBool,
    evictions: AtomicU64,
    /// The memory at the last step of an entry if that evicted nothing, or else 0.
    stalled_at_bytes: AtomicU64,
}

/// One byte for each hash, allocated on first use.
#[derive(Debug)]
struct Marks(LazyLock<Box<[AtomicU8]>>);

impl Cache {
    pub(crate) fn of(store: &Store) -> Self {
        Self { is_partial: AtomicBool::new(!store.complete), ..Self::default() }
    }

    pub(crate) fn evictions(&self) -> u64 {
        self.evictions.load(Ordering::Relaxed)
    }

    pub(crate) fn is_partial(&self) -> bool {
        self.is_partial.load(Ordering::Relaxed)
    }

    pub(crate) fn reference(&self, hash: u64) {
        let mark = self.referenced.of(hash);
        if mark.load(Ordering::Relaxed) == 0 {
            mark.store(1, Ordering::Relaxed);
        }
    }

    /// Records the `nth` read from disk. Returns true if this record was probably read before.
    fn miss(&self, hash: u64, nth: u64) -> bool {
        let (mark, fingerprint) = (self.missed.of(hash), hash.to_be_bytes()[0].max(1));
        let last = mark.load(Ordering::Relaxed);
        // If a mark were always replaced, two records that share it could lock each other out.
        if last == 0 || hash_key(&nth.to_le_bytes()).is_multiple_of(2) {
            mark.store(fingerprint, Ordering::Relaxed);
        }
        last == fingerprint
    }
}

impl Default for Marks {
    fn default() -> Self {
        Self(LazyLock::new(|| (0..MARKS).map(|_| AtomicU8::new(0)).collect()))
    }
}

impl Marks {
    fn of(&self, hash: u64) -> &AtomicU8 {
        &self.0[usize::try_from(hash).expect("usize has 64 bits") & (MARKS - 1)]
    }
}

impl FjallEngine {
    /// Records a client's read from a store that has evicted records.
    pub(crate) fn note_read(&self, store: &Store, key: Located<'_>, found: &Found<'_>) {
        if found.is_resident() {
            return self.cache.reference(key.hash);
        }
        let bytes = (key.bytes.len() + found.value.len()) as u64;
        if bytes > self.memory_bytes_max() / EXCESS_PART
            || !self.cache.miss(key.hash, store.disk.reads())
        {
            return;
        }
        let mut queue = store.admissions.lock();
        if queue.is_full() {
            return;
        }
        queue.push(Entry::record(ON_DISK, key.bytes, found.meta, &found.value));
        if queue.is_full() {
            self.cache.is_due.store(true, Ordering::Relaxed);
        }
    }

    /// Inserts the queued copies, if there are enough. Call it before taking a view.
    #[inline]
    pub(crate) fn admit_if_due(&self) {
        if self.cache.is_due.load(Ordering::Relaxed) {
            self.admit();
        }
    }

    #[cold]
    fn admit(&self) {
        if !self.cache.is_due.swap(false, Ordering::Relaxed) {
            return;
        }
        let Some(mut state) = self.state.try_write_for(LOCK_TIMEOUT) else {
            // During a long read, the next attempt has to wait for another full queue.
            match self.spin_for_state() {
                Some(state) => *state.store.admissions.lock() = Admissions::default(),
                // A long command holds the lock, and must not block this reader.
                None => self.cache.is_due.store(true, Ordering::Relaxed),
            }
            return;
        };
        let store = &mut state.store;
        let queue = store.admissions.get_mut().take();
        let (limit, before) = (self.memory_bytes_max(), store.resident_bytes);
        if store.excess_bytes < limit / EXCESS_PART {
            for entry in queue {
                let key = Located::new(entry.key());
                if store.slots.find(key).is_none() {
                    store.insert(key.place(), entry);
                }
            }
        }
        store.excess_bytes += store.resident_bytes - before;
        self.evict_some(store);
    }

    /// Evicts a few records if memory exceeds its limit. Returns the number of slots passed.
    pub(crate) fn evict_some(&self, store: &mut Store) -> u16 {
        let (mut slots, mut tables, mut kept, mut freed) = (0, 0, 0, 0);
        while self.must_evict(store)
            && slots < SLOT_COUNT
            && tables < STEP_TABLES
            && freed < STEP_EVICTED_RECORDS
            && kept < STEP_KEPT_RECORDS
        {
            let hand = store.clock_hand;
            let (table, end) = store.slots.slot(hand.slot).range(hand.order);
            if let records @ 1.. = table.len() {
                let marks = &self.cache.referenced;
                let evicted = store.evict(hand, |it| marks.of(it).swap(0, Ordering::Relaxed) != 0);
                self.cache.evictions.fetch_add(evicted as u64, Ordering::Relaxed);
                (tables, kept, freed) = (tables + 1, kept + records - evicted, freed + evicted);
            }
            slots += u16::from(end.is_none());
            store.clock_hand = hand.next_table(end).unwrap_or_default();
        }
        if store.memory_bytes() <= self.memory_bytes_max() {
            store.excess_bytes = 0;
        }
        if self.cache.is_partial() == store.complete {
            self.cache.is_partial.store(!store.complete, Ordering::Relaxed);
        }
        slots
    }

    /// Evicts records until memory is within its limit, or the hand has passed all of them twice.
    pub(crate) fn evict_to_limit(&self) {
        let mut slots = 0;
        while slots <= 2 * SLOT_COUNT {
            // The entry in progress goes first.
            let _between_entries = self.apply_lock.lock();
            let store = &mut self.state.write().store;
            if !self.must_evict(store) {
                return;
            }
            slots += self.evict_some(store);
        }
    }

    fn must_evict(&self, store: &Store) -> bool {
        let limit = self.memory_bytes_max();
        let headroom =
            if store.has_evicted() { store.dirty_bytes.min(limit / HEADROOM_PART) } else { 0 };
        store.memory_bytes() + headroom > limit
            && store.resident_keys > 0
            && store.checkpoint == Checkpoint::Idle
    }
}

/// Takes a step of eviction, unless that has just been in vain.
pub(crate) fn evict_after_entry(engine: &FjallEngine, store: &mut Store) {
    let (stalled_at, before) = (&engine.cache.stalled_at_bytes, store.memory_bytes());
    let change = before.abs_diff(stalled_at.load(Ordering::Relaxed));
    if !engine.must_evict(store) || change >= engine.memory_bytes_max() / RETRY_PART {
        let is_stalled = engine.evict_some(store) > 0 && store.memory_bytes() == before;
        stalled_at.store(if is_stalled { before } else { 0 }, Ordering::Relaxed);
    }
}

/// Passes an engine's memory budget to its LSM.
pub(crate) fn limit_filters(engine: &FjallEngine) {
    let _open = engine.fetches.read();
    let disk = Arc::clone(&engine.state.read().store.disk);
    if let Ok(lsm) = disk.lsm()
        && lsm.tables.set_budget(engine.memory_bytes_max())
    {
        lsm.refresh();
    }
}

#[cfg(test)]
mod tests {
    use kv_core::Table as _;
    use stdx::ByteSize;

    use super::*;
    use crate::options::Options;

    #[test]
    fn few_entries_scan_records_that_are_all_dirty() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { memory_bytes_max: ByteSize::mib(1), ..Options::default() };
        let engine = FjallEngine::open(dir.path(), options).unwrap();
        let (mut state, mut steps) = (engine.state.write(), 0);
        for number in 0..14_000_u64 {
            let (key, hand) = (number.to_le_bytes(), state.store.clock_hand.slot);
            state.store.overwrite(Located::new(&key), &[0; 100], || 1).unwrap();
            evict_after_entry(&engine, &mut state.store);
            steps += u64::from(state.store.clock_hand.slot != hand);
        }
        assert!((RETRY_PART / 2..2 * RETRY_PART).contains(&steps), "{steps}");
    }
}
