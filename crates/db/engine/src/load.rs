//! Opening a store: lazily from the summary of the last checkpoint, or by reading all records.
//!
//! In the second case the slots, which are key ranges of the LSM, are divided among threads; each
//! builds its slots' tables at their final size. Records beyond the memory limit stay on disk, but
//! are counted.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use kv_core::SLOT_COUNT;
use kv_core::layout::{PREFIX_BYTES, split_key, split_value};
use parking_lot::Mutex;
use stdx::ByteSize;

use crate::deadlines::{Chunk, Deadlines, Rebuild};
use crate::disk::{Deadline, Disk, Saved};
use crate::entry::{ENTRY_OVERHEAD_BYTES, Entry, ON_DISK};
use crate::error::EngineError;
use crate::key_counts::KeyCounts;
use crate::options::Options;
use crate::slot_bytes::SlotBytes;
use crate::slots::{Slot, Slots};
use crate::store::{Answers, Store};
use crate::summary::Summary;

/// More threads than this would be I/O-bound.
const THREADS_MAX: usize = 4;

/// The most memory that a thread takes in advance.
const GRANT_BYTES_MAX: u64 = 64 << 10;

/// A rebuild of the deadline index buffers this fraction of the limit on dirty bytes.
const REBUILD_PART: u64 = 8;

/// The memory for records. The threads share it, because all data may be in the slots of one.
struct Budget {
    bytes_max: u64,
    taken: AtomicU64,
}

impl Budget {
    /// Takes the bytes that a thread has overdrawn and some more, as far as there are any.
    fn take(&self, overdrawn: u64) -> u64 {
        let wanted = overdrawn + (self.bytes_max / 256).clamp(1, GRANT_BYTES_MAX);
        let before = self.taken.fetch_add(wanted, Ordering::Relaxed);
        wanted.min(self.bytes_max.saturating_sub(before))
    }
}

/// The result of one thread.
#[derive(Default)]
struct Loaded {
    slots: Vec<(u16, Slot)>,
    counts: KeyCounts,
    deadlines: u64,
    keys: u64,
    data_bytes: u64,
    slot_bytes: SlotBytes,
    answers: Answers,
    is_partial: bool,
}

/// Opens the store of a disk. It is lazy if the records take more than `eager_bytes_max` in memory,
/// the checkpoint has a summary, and no corruption was found since all records were last read.
pub(crate) fn load(
    disk: Arc<Disk>,
    options: &Options,
    eager_bytes_max: u64,
) -> Result<(Store, Saved), EngineError> {
    let saved = disk.saved()?;
    let mut summary = Summary::read(&disk, &saved)?;
    let lacks_summary = summary.is_none() && saved.keys > 0;
    let is_large = saved.data_bytes + saved.keys * ENTRY_OVERHEAD_BYTES as u64 > eager_bytes_max;
    if let Some(summary) = summary.take_if(|_| is_large && !disk.is_suspect()) {
        let first = disk.slot_prefix(0).to_vec();
        let mut store = Store::new(disk, Slots::default(), &saved, summary, false);
        store.unloaded_from = Some(first);
        return Ok((store, saved));
    }
    let mut store = read_all(disk, &saved, options, summary.is_some())?;
    while let Some(from) = store.deadlines.wanted_from().cloned() {
        store.deadlines.add(Chunk::read(&store.disk, from, None)?, &store.disk)?;
    }
    if store.disk.is_suspect() {
        store.disk.verify_tables()?;
        store.disk.clear_suspicion()?;
    }
    // Makes a checkpoint due, so that the next open has a summary.
    store.dirty_bytes = u64::from(lacks_summary);
    Ok((store, saved))
}

/// Reads and checks all records of a disk, but leaves those beyond `bytes_max` to the warm-up.
pub(crate) fn load_within(
    disk: Arc<Disk>,
    options: &Options,
    bytes_max: u64,
) -> Result<(Store, Saved), EngineError> {
    let options = Options { memory_bytes_max: ByteSize::bytes(bytes_max), ..*options };
    let (mut store, saved) = load(disk, &options, u64::MAX)?;
    store.unloaded_from = (!store.complete).then(|| store.disk.slot_prefix(0).to_vec());
    Ok((store, saved))
}

/// Reads all records of a disk, and checks their number against the saved state. Checks the
/// deadline index in the same way if the last checkpoint has updated it, and rebuilds it otherwise.
fn read_all(
    disk: Arc<Disk>,
    saved: &Saved,
    options: &Options,
    is_indexed: bool,
) -> Result<Store, EngineError> {
    let batch_bytes_max = options.dirty_bytes_max.get() / REBUILD_PART;
    let rebuild = (!is_indexed).then(|| Rebuild::begin(&disk, batch_bytes_max));
    let rebuild = rebuild.transpose()?.map(Mutex::new);
    let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get).min(THREADS_MAX);
    let budget = &Budget { bytes_max: options.memory_bytes_max.get(), taken: AtomicU64::new(0) };
    let parts: Result<Vec<Loaded>, EngineError> = thread::scope(|scope| {
        let handles: Vec<_> = slot_ranges(threads)
            .map(|range| {
                let (disk, rebuild) = (&disk, rebuild.as_ref());
                scope.spawn(move || load_range(disk, range, budget, rebuild))
            })
            .collect();
        let joined = handles.into_iter().map(thread::ScopedJoinHandle::join);
        joined.map(|part| part.expect("loading returns its errors")).collect()
    });
    let parts = parts?;
    let keys: u64 = parts.iter().map(|part| part.keys).sum();
    let data_bytes: u64 = parts.iter().map(|part| part.data_bytes).sum();
    if (keys, data_bytes) != (saved.keys, saved.data_bytes) {
        return Err(disk.corrupt("the number of records differs from its state's"));
    }
    let complete = !parts.iter().any(|part| part.is_partial);
    let (mut slots, mut summary, mut deadlines) = (Slots::default(), Summary::default(), 0);
    for part in parts {
        summary.answers.count += part.answers.count;
        summary.answers.bytes += part.answers.bytes;
        summary.answers.pages += part.answers.pages;
        summary.counts.add(&part.counts);
        summary.slot_bytes.add(&part.slot_bytes);
        deadlines += part.deadlines;
        for (slot, entries) in part.slots {
            *slots.slot_mut(slot) = entries;
        }
    }
    summary.deadlines = match rebuild {
        Some(rebuild) => rebuild.into_inner().finish()?,
        None => check_index(&disk, deadlines)?,
    };
    Ok(Store::new(disk, slots, saved, summary, complete))
}

/// Reads the whole deadline index, which must have `count` entries.
fn check_index(disk: &Disk, count: u64) -> Result<Deadlines, EngineError> {
    let mut index = disk.deadlines(&Deadline::default(), None)?;
    if index.try_fold(0_u64, |seen, deadline| deadline.map(|_| seen + 1))? != count {
        return Err(disk.corrupt("the number of deadlines differs from its records'"));
    }
    Ok(Deadlines::unread(count, 0))
}

/// Splits all slots into `count` consecutive ranges.
fn slot_ranges(count: usize) -> impl Iterator<Item = Range<u16>> {
    let bound = move |part: usize| {
        u16::try_from(usize::from(SLOT_COUNT) * part / count).expect("at most SLOT_COUNT")
    };
    (0..count).map(move |part| bound(part)..bound(part + 1))
}

fn load_range(
    disk: &Disk,
    range: Range<u16>,
    budget: &Budget,
    rebuild: Option<&Mutex<Rebuild<'_>>>,
) -> Result<Loaded, EngineError> {
    let mut loaded = Loaded::default();
    let (from, to) = (disk.slot_prefix(range.start), disk.slot_prefix(range.end));
    let (mut last_slot, mut entries) = (range.start, Vec::new());
    let (mut resident_bytes, mut granted) = (0, 0);
    for pair in disk.keyspace()?.range::<[u8; PREFIX_BYTES], _>(from..to) {
        let pair = pair.into_inner();
        let (stored_key, stored) = pair.map_err(|error| disk.failed("read all records")(error))?;
        let key = split_key(&stored_key).filter(|&(_, slot, ..)| range.contains(&slot));
        let (_, slot, _, key) = key.ok_or_else(|| disk.corrupt("a key"))?;
        if slot != last_slot {
            loaded.add_slot(last_slot, std::mem::take(&mut entries));
            last_slot = slot;
        }
        let (meta, value) =
            split_value(&stored).ok_or_else(|| disk.corrupt("a record's header"))?;
        loaded.keys += 1;
        if !meta.kind.is_hidden() {
            loaded.counts.record(slot, key, true);
        }
        loaded.data_bytes += (key.len() + value.len()) as u64;
        loaded.slot_bytes.change(slot, (key.len() + value.len()) as u64, 0);
        loaded.answers.add(meta, key.len() + value.len());
        if meta.expires_ms != 0 {
            loaded.counts.expiring.record(key, meta, true);
            loaded.deadlines += 1;
            if let Some(rebuild) = rebuild {
                rebuild.lock().add(meta.expires_ms, key)?;
            }
        }
        if resident_bytes >= granted && !loaded.is_partial {
            granted += budget.take(resident_bytes - granted);
        }
        if resident_bytes >= granted {
            loaded.is_partial = true;
            continue;
        }
        let entry = Entry::stored(ON_DISK, key, &stored);
        resident_bytes += entry.memory_bytes();
        entries.push(entry);
    }
    loaded.add_slot(last_slot, entries);
    Ok(loaded)
}

impl Loaded {
    fn add_slot(&mut self, slot: u16, entries: Vec<Entry>) {
        if !entries.is_empty() {
            self.slots.push((slot, Slot::from_entries(entries)));
        }
    }
}
