//! A copy of the LSM's list of tables, which serves the look-ups of records.
//!
//! lsm-tree locks its own list while it syncs a table and the manifest, so a look-up there would
//! stall its group at the end of every checkpoint and compaction. The copy may lag behind a
//! compaction, which changes no record, but must be refreshed before a checkpoint ends.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use kv_core::layout::split_key;
use kv_core::{SLOT_COUNT, SlotSet};
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, SeqNo, Slice, Table};
use parking_lot::RwLock;

use crate::fetched::{self, Fetched};
use crate::read_latency;
use crate::table_filter::{Probe, TableFilter};

/// Filters take at most this fraction of the memory budget, those of the newest tables first.
const FILTERS_PART: u64 = 4;

static NEXT_LIST_NUMBER: AtomicU64 = AtomicU64::new(1);

/// The tables of one LSM.
pub(crate) struct TableSet {
    list: RwLock<Arc<List>>,
    filter_bytes_max: AtomicU64,
    filter_bytes: Arc<AtomicU64>,
    disk_bytes: AtomicU64,
    unfetched_reads: AtomicU64,
}

#[derive(Default)]
struct List {
    /// Unique in the process for these tables, unless there are none.
    number: u64,
    /// The newest run first, each in key order.
    runs: Vec<Vec<Arc<Member>>>,
}

/// Why a record is looked up.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Purpose {
    Command,
    /// A command is going to repeat the look-up.
    Fetch,
}

struct Member {
    table: Table,
    has_room_for_filter: bool,
    /// Read by the first look-up. `None` if that failed.
    filter: OnceLock<Option<TableFilter>>,
    /// Slots that look-ups have shown to have no key. A false positive of the filter reads the block of
    /// the next key, which has megabytes in a table of staged chunks or locks.
    empty_slots: RwLock<SlotSet>,
    /// The sum over all members.
    filter_bytes: Arc<AtomicU64>,
}

impl TableSet {
    /// An empty set, until it is refreshed.
    pub(crate) fn new(memory_bytes_max: u64) -> Self {
        Self {
            list: RwLock::default(),
            filter_bytes_max: AtomicU64::new(memory_bytes_max / FILTERS_PART),
            filter_bytes: Arc::default(),
            disk_bytes: AtomicU64::new(0),
            unfetched_reads: AtomicU64::new(0),
        }
    }

    /// The value of a record's stored key.
    pub(crate) fn get(&self, key: &[u8], purpose: Purpose) -> lsm_tree::Result<Option<Slice>> {
        let (probe, list) = (Probe::new(key), Arc::clone(&self.list.read()));
        if let Some(fetched) = fetched::find(list.number, &probe) {
            return Ok(fetched.stored);
        }
        let began = Instant::now();
        let stored = list.get(&probe)?;
        read_latency::record(began.elapsed());
        if purpose == Purpose::Fetch {
            fetched::keep(list.number, &probe, stored.as_deref());
        } else if stored.is_some() {
            self.unfetched_reads.fetch_add(1, Ordering::Relaxed);
        }
        Ok(stored)
    }

    /// The result of a recent fetch, if it still holds.
    pub(crate) fn fetched(&self, key: &[u8]) -> Option<Fetched> {
        fetched::find(self.list.read().number, &Probe::new(key))
    }

    /// The records that commands have read without a fetch before.
    pub(crate) fn unfetched_reads(&self) -> u64 {
        self.unfetched_reads.load(Ordering::Relaxed)
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.disk_bytes.load(Ordering::Relaxed)
    }

    /// The memory of the filters that look-ups have read.
    pub(crate) fn filter_bytes(&self) -> u64 {
        self.filter_bytes.load(Ordering::Relaxed)
    }

    /// Sets the memory budget, and returns whether a refresh must follow. Small changes are ignored:
    /// a group's share changes all the time.
    pub(crate) fn set_budget(&self, memory_bytes_max: u64) -> bool {
        let (before, after) =
            (self.filter_bytes_max.load(Ordering::Relaxed), memory_bytes_max / FILTERS_PART);
        let has_changed = before.abs_diff(after) > before / 4;
        if has_changed {
            self.filter_bytes_max.store(after, Ordering::Relaxed);
        }
        has_changed
    }

    /// Copies the current list. Returns the paths of the tables that have left it. Calls must not
    /// overlap, or an older list could replace a newer one.
    pub(crate) fn refresh(&self, tree: &AnyTree) -> Vec<Arc<PathBuf>> {
        let before = Arc::clone(&self.list.read());
        let mut old: HashMap<_, _> =
            before.runs.iter().flatten().map(|it| (it.table.id(), it)).collect();
        let (room, mut wanted) = (self.filter_bytes_max.load(Ordering::Relaxed), 0);
        let mut member_of = |table: &Table| {
            wanted += u64::from(table.filter_size());
            let has_room_for_filter = wanted <= room && table.pinned_filter_size() == 0;
            match old.remove(&table.id()) {
                Some(same) if same.has_room_for_filter == has_room_for_filter => Arc::clone(same),
                _ => Arc::new(Member {
                    table: table.clone(),
                    has_room_for_filter,
                    filter: OnceLock::new(),
                    empty_slots: RwLock::default(),
                    filter_bytes: Arc::clone(&self.filter_bytes),
                }),
            }
        };
        let (version, mut runs) = (tree.current_version(), Vec::new());
        for level in version.iter_levels() {
            runs.extend(level.iter().map(|run| run.iter().map(&mut member_of).collect::<Vec<_>>()));
        }
        // Every compaction step refreshes, and a new number would discard the results of fetches.
        let number = match before.has_tables(&runs) {
            true => before.number,
            false => NEXT_LIST_NUMBER.fetch_add(1, Ordering::Relaxed),
        };
        *self.list.write() = Arc::new(List { number, runs });
        let bytes = version.iter_tables().map(|it| it.metadata.file_size).sum();
        self.disk_bytes.store(bytes, Ordering::Relaxed);
        old.into_values().map(|it| Arc::clone(&it.table.path)).collect()
    }
}

impl List {
    /// Whether `runs` has the same tables in the same order, so that every look-up has the same result.
    fn has_tables(&self, runs: &[Vec<Arc<Member>>]) -> bool {
        let id = |member: &Arc<Member>| member.table.id();
        self.runs.iter().flatten().map(id).eq(runs.iter().flatten().map(id))
    }

    fn get(&self, probe: &Probe<'_>) -> lsm_tree::Result<Option<Slice>> {
        for run in &self.runs {
            let at = run.partition_point(|it| **it.table.metadata.key_range.max() < *probe.key);
            if let Some(member) = run.get(at)
                && **member.table.metadata.key_range.min() <= *probe.key
                && let Some(found) = member.get(probe)?
            {
                return Ok((!found.is_tombstone()).then_some(found.value));
            }
        }
        Ok(None)
    }
}

impl Member {
    /// The newest version of a key in this table.
    fn get(&self, probe: &Probe<'_>) -> lsm_tree::Result<Option<InternalValue>> {
        let filter =
            self.has_room_for_filter.then(|| self.filter.get_or_init(|| self.read_filter()));
        let Some(Some(filter)) = filter else {
            return self.table.get(probe.key, SeqNo::MAX, probe.hash);
        };
        let slot = slot_of(probe.key);
        if !filter.may_contain(probe)? || self.empty_slots.read().contains(slot) {
            return Ok(None);
        }
        // `Table::get` would read the filter again.
        let next = self.table.range(Slice::from(probe.key)..).next().transpose()?;
        let skipped =
            slot + 1..next.as_ref().map_or(0, |it| slot_of(&it.key.user_key)).min(SLOT_COUNT);
        if !skipped.is_empty() {
            self.empty_slots.write().add(&skipped.collect());
        }
        Ok(next.filter(|it| *it.key.user_key == *probe.key))
    }

    /// After a failure, the look-ups that need the damaged part meet the error and report it.
    fn read_filter(&self) -> Option<TableFilter> {
        let filter = TableFilter::read(&self.table).inspect_err(|error| {
            tracing::warn!(path = %self.table.path.display(), %error, "cannot read a filter");
        });
        let filter = filter.ok()?;
        self.filter_bytes.fetch_add(filter.memory_bytes(), Ordering::Relaxed);
        Some(filter)
    }
}

fn slot_of(stored_key: &[u8]) -> u16 {
    split_key(stored_key).map_or(0, |(_, slot, ..)| slot)
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(Some(filter)) = self.filter.get() {
            self.filter_bytes.fetch_sub(filter.memory_bytes(), Ordering::Relaxed);
        }
    }
}
