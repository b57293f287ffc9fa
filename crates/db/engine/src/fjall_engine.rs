//! The production engine: records in memory, checkpoints in an LSM.

mod sweep;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kv_core::eviction::{ExpiringKeys, ExpiryCursor};
use kv_core::once::answer_key;
use kv_core::value::may_be_hidden;
use kv_core::{Command, Effects, Recorded, Recording, Reply, SlotSet, Touched};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
use stdx::{ByteSize, LogIndex, Term};

use crate::cache::{Cache, evict_after_entry, limit_filters};
use crate::checkpoint::Cut;
use crate::cold::ColdRecords;
use crate::cursor::hash_key;
use crate::deadlines;
use crate::disk::Disk;
use crate::disk_snapshot::{DiskSnapshot, receive};
use crate::engine::{Engine, EngineStats};
use crate::error::EngineError;
use crate::fjall_view::FjallView;
use crate::history::History;
use crate::key_index::IndexOptions;
use crate::load::{load, load_within};
use crate::marker::markers;
use crate::memory_snapshot::MemorySnapshot;
use crate::options::{Budget, Options};
use crate::preparation::{BackgroundBuild, Preparation};
use crate::pruner::Pruner;
use crate::rendezvous::{Rendezvous, Waiting};
use crate::reply_limit::ReplyLimit;
use crate::slots::{Located, Slot, WARM_COUNT};
use crate::snapshot::SnapshotSource;
use crate::state::State;
use crate::store::{ChangedList, Store};
use crate::unclaimed::UnclaimedReplies;
use crate::view::{ReadView, Source};

/// Spins on the lock before a reader blocks: 10 to 40 us.
const READ_SPINS: usize = 1_000;
/// The interval at which the applier checks whether a checkpoint is waiting for it.
const LOCK_PERIOD: Duration = Duration::from_millis(10);
/// The time for which the counters are awaited while an entry is being applied.
const STATS_TIMEOUT: Duration = Duration::from_millis(2);
/// The commands of a chunk that ends in a run on one collection. The longer the run, the fewer
/// pages each command copies, and the longer readers wait: here for 0.1 to 0.5 ms.
const RUN_COMMANDS_MAX: usize = 128;
/// A chunk ends once its commands have this many keys, so that all of them stay in the CPU cache.
const CHUNK_KEYS_MAX: usize = 128;

/// A storage engine that keeps records in memory and checkpoints them into fjall.
#[derive(Debug)]
pub struct FjallEngine {
    pub(crate) dir: PathBuf,
    pub(crate) options: Options,
    /// Held while an entry is applied. Locks are taken in the order of these fields:
    /// `checkpoint`, `fetches`, `apply_lock`, `state`.
    pub(crate) checkpoint: Mutex<CheckpointState>,
    /// Read-locked while a fetch holds the disk, which only its sole owner can reopen.
    pub(crate) fetches: RwLock<()>,
    pub(crate) apply_lock: Mutex<Applier>,
    /// Shared with the snapshot that is read from it.
    pub(crate) state: Arc<RwLock<State>>,
    /// A copy of `State::applied`, readable during a long command.
    applied: AtomicU64,
    /// The counters for readers that find the state locked by a long command.
    last_stats: Mutex<EngineStats>,
    poisoned: AtomicBool,
    /// The last checkpoint failed on a full disk.
    disk_full: AtomicBool,
    /// See [`Budget`].
    memory_bytes_max: AtomicU64,
    pub(crate) cache: Cache,
    pub(crate) pruner: Pruner,
    expired: AtomicU64,
    /// A copy of `CheckpointState::index`, readable during a checkpoint.
    checkpoint_index: AtomicU64,
    checkpoints: AtomicU64,
    history: History,
    /// The thread that waits to take a snapshot at a write barrier. It holds the checkpoint lock.
    barriers: Rendezvous<Cut<ChangedList>>,
}

/// State that only the checkpoint writer uses.
#[derive(Debug, Default)]
pub(crate) struct CheckpointState {
    /// The applied index of the last checkpoint.
    pub(crate) index: LogIndex,
    /// A failed checkpoint left files behind.
    pub(crate) has_leftovers: bool,
}

/// State that only the applier uses.
#[derive(Debug, Default)]
pub(crate) struct Applier {
    /// The changes of the entry being applied.
    changes: Recording,
    /// Started after a listing in an entry had to scan, so that the next one does not.
    index_build: Option<BackgroundBuild>,
}

impl FjallEngine {
    /// Opens the engine of a directory, which it creates if missing, at the state of the last
    /// checkpoint. Later entries must be applied again.
    ///
    /// # Errors
    ///
    /// When the directory can't be used, is in use, holds another format or is corrupt.
    pub fn open(dir: &Path, options: Options) -> Result<Self, EngineError> {
        Self::open_lazily(dir, options, ByteSize::bytes(u64::MAX))
    }

    /// As [`Self::open`], but records that take more than `eager_bytes_max` in memory are left to
    /// [`Self::warm_up_step`]. They are still read eagerly if the last checkpoint has no summary,
    /// or a read has found corruption.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_lazily(
        dir: &Path,
        options: Options,
        eager_bytes_max: ByteSize,
    ) -> Result<Self, EngineError> {
        let disk = Arc::new(Disk::open(dir, &options)?);
        let (store, saved) = load(disk, &options, eager_bytes_max.get())?;
        let cache = Cache::of(&store);
        let checkpointed = saved.applied;
        let history = History::new(options.history_bytes_max, checkpointed);
        let mut applier = Applier::default();
        let machine = &saved.machine;
        let is_quiet = machine.shifts().is_empty();
        applier.changes.begin(machine.slots(), is_quiet);
        let state = Arc::new(RwLock::new(State::new(store, saved)));
        Ok(Self {
            dir: dir.to_owned(),
            options,
            checkpoint: Mutex::new(CheckpointState { index: checkpointed, has_leftovers: false }),
            fetches: RwLock::default(),
            apply_lock: Mutex::new(applier),
            pruner: Pruner::new(&state),
            state,
            applied: AtomicU64::new(checkpointed.get()),
            last_stats: Mutex::default(),
            poisoned: AtomicBool::new(false),
            disk_full: AtomicBool::new(false),
            memory_bytes_max: AtomicU64::new(options.memory_bytes_max.get()),
            cache,
            expired: AtomicU64::new(0),
            checkpoint_index: AtomicU64::new(checkpointed.get()),
            checkpoints: AtomicU64::new(0),
            history,
            barriers: Rendezvous::default(),
        })
    }

    /// Read-locks the state.
    ///
    /// The applier holds the lock for some microseconds and retakes it after one or two. A reader
    /// that blocks would repeatedly wake too late, so it first spins for the duration of a few
    /// chunks.
    pub(crate) fn read_state(&self) -> RwLockReadGuard<'_, State> {
        self.spin_for_state().unwrap_or_else(|| self.state.read())
    }

    #[inline]
    pub(crate) fn spin_for_state(&self) -> Option<RwLockReadGuard<'_, State>> {
        for _ in 0..READ_SPINS {
            if let Some(state) = self.state.try_read() {
                return Some(state);
            }
            std::hint::spin_loop();
        }
        None
    }

    /// For tests: checkpoints find the disk full after writing this many more bytes.
    pub fn set_checkpoint_budget(&self, bytes: Option<u64>) {
        let state = self.state.read();
        let budget = state.store.disk.budget();
        budget.store(bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// For tests: the look-ups of commands and sweeps that no fetch had done for them.
    pub fn unfetched_reads(&self) -> u64 {
        self.state.read().store.disk.lsm().map_or(0, |it| it.tables.unfetched_reads())
    }

    /// Records that a checkpoint is on disk.
    pub(crate) fn checkpointed(&self, state: &mut CheckpointState, index: LogIndex) {
        state.index = index;
        self.checkpoint_index.store(index.get(), Ordering::Release);
        self.checkpoints.fetch_add(1, Ordering::Relaxed);
    }

    /// A preparation that builds the key index.
    pub(crate) fn preparation(&self) -> Preparation {
        let options =
            IndexOptions { dir: self.dir.clone(), memory_bytes_max: self.memory_bytes_max() };
        Preparation::new(&self.state, options)
    }

    /// See [`Budget`].
    pub(crate) fn memory_bytes_max(&self) -> u64 {
        self.memory_bytes_max.load(Ordering::Relaxed)
    }

    pub(crate) fn check_poisoned(&self) -> Result<(), EngineError> {
        if self.poisoned.load(Ordering::Acquire) {
            return Err(EngineError::Poisoned);
        }
        Ok(())
    }

    pub(crate) fn poison_on_error<T>(
        &self,
        result: Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        if result.as_ref().is_err_and(|error| !error.is_disk_full()) {
            self.poisoned.store(true, Ordering::Release);
        }
        result
    }

    fn apply_locked(
        &self,
        applier: &mut Applier,
        (index, term): (LogIndex, Term),
        payload: &[u8],
        replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), EngineError> {
        let (applied, was_restoring) = {
            let state = self.state.read();
            count_records(&state.store, &mut self.last_stats.lock());
            (state.applied, state.machine.is_restoring())
        };
        if index <= applied {
            return Ok(());
        }
        if index != applied.next() {
            let (index, applied) = (index.get(), applied.get());
            return Err(EngineError::Gap { index, applied });
        }
        if !payload.is_empty() {
            applier.changes.select_events(self.history.event_filter());
            self.run(payload, &mut applier.changes, replies)?;
        }
        let mut state = self.state.write();
        (state.applied, state.term, state.is_applying) = (index, term, false);
        self.applied.store(index.get(), Ordering::Release);
        state.store.lock_bytes = kv_core::staged_lock_bytes(&state.machine);
        if !payload.is_empty() {
            self.count_moves(&state);
        }
        evict_after_entry(self, &mut state.store);
        let hides = (was_restoring, state.machine.is_restoring());
        if self.barriers.is_open() {
            let barrier = state.machine.halt().map(<[u8]>::to_vec);
            for name in markers(payload).into_iter().chain(barrier.as_deref()) {
                self.barriers.arrive(name, || Cut::new(&mut state));
            }
        }
        let lacks_index = core::mem::take(&mut state.store.lacks_index);
        drop(state);
        self.history.publish(&applier.changes.finish(index, hides));
        let build = &mut applier.index_build;
        if lacks_index && build.as_ref().is_none_or(BackgroundBuild::is_finished) {
            *build = Some(BackgroundBuild::start(self.preparation()));
        }
        Ok(())
    }

    /// Runs an entry's commands, letting readers in between.
    fn run(
        &self,
        payload: &[u8],
        changes: &mut Recording,
        mut replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), EngineError> {
        let (mut commands, sweep) = self.begin(payload, changes)?;
        if sweep.has_backlog() {
            return self.run_with_backlog((commands, sweep), changes, replies);
        }
        let (wanted, mut limit) = (replies.is_some(), ReplyLimit::default());
        let mut chunk = Vec::with_capacity(WARM_COUNT);
        let mut located = Vec::<Option<Located<'_>>>::with_capacity(WARM_COUNT);
        let mut keys = Vec::with_capacity(WARM_COUNT);
        while !commands.is_empty() {
            // Do the work that needs no lock first.
            chunk.clear();
            located.clear();
            keys.clear();
            let mut count_max = WARM_COUNT;
            while chunk.len() < count_max && keys.len() < CHUNK_KEYS_MAX && !commands.is_empty() {
                let command = Command::decode(&mut commands).map_err(EngineError::Entry)?;
                let is_repeated = |it: &Located<'_>| match &command {
                    Command::Call(call) => call.keys().first() == Some(&it.bytes),
                    _ => false,
                };
                let mut key = located.last().copied().flatten().filter(is_repeated);
                count_max = RUN_COMMANDS_MAX;
                if key.is_none() {
                    (key, count_max) = (command.first_key().map(Located::new), WARM_COUNT);
                    keys.extend(key.map(|key| key.place()));
                }
                if !matches!(command, Command::Put(_) | Command::Call(_)) {
                    let first = command.first_key();
                    command.for_each_key(&mut |key| {
                        if keys.len() < 2 * CHUNK_KEYS_MAX && Some(key) != first {
                            keys.push(Located::new(key).place());
                        }
                    });
                }
                if let (Command::Once(once), Some(key)) = (&command, key) {
                    keys.push((key.slot, hash_key(&answer_key(key.slot, once.name.bytes))));
                }
                chunk.push(command);
                located.push(key);
            }
            let mut state = self.state.write();
            let State { machine, store, .. } = &mut *state;
            store.slots.warm(keys.iter().copied());
            store.recent_replies.warm(chunk.iter().filter_map(|command| match command {
                Command::Once(once) => Some(once.name.bytes),
                _ => None,
            }));
            let table = store;
            let (mut table, mut at) = (Recorded { table, changes }, 0);
            while let Some(command) = chunk.get(at) {
                if let Some(replies) = &mut replies {
                    limit.enforce(replies);
                }
                if matches!(command, Command::Call(_)) {
                    let replies = replies.as_deref_mut();
                    let count = machine.execute_run(&mut table, &chunk[at..], replies)?;
                    if count > 0 {
                        at += count;
                        continue;
                    }
                }
                let reply = machine.execute_located(&mut table, command, located[at], wanted)?;
                at += 1;
                if let Some(replies) = &mut replies {
                    replies.push(reply);
                }
            }
        }
        Ok(())
    }

    /// A snapshot of the last checkpoint; the caller holds the checkpoint lock.
    fn stream(&self) -> Result<DiskSnapshot, EngineError> {
        let disk = Arc::clone(&self.state.read().store.disk);
        DiskSnapshot::open(disk)
    }

    /// A snapshot of memory, if memory holds all the data, it is small enough, and no other one is
    /// being read.
    fn memory_snapshot(&self) -> Option<MemorySnapshot> {
        let photo_bytes_max = self.options.photo_bytes_max.get();
        // No entry is half applied while this lock is held.
        let _between_entries = self.apply_lock.lock();
        let mut state = self.state.write();
        let store = &state.store;
        let is_fit = store.snapshot_images.is_none()
            && store.complete
            && store.resident_bytes <= photo_bytes_max
            // A writer that changes much of a slot copies it, which delays others.
            && store.slots.iter().all(Slot::is_small);
        is_fit.then(|| MemorySnapshot::begin(&self.state, &mut state))
    }

    /// Waits for the checkpoint in progress, but not for one that is itself waiting for an entry.
    fn next_checkpoint(&self) -> Option<MutexGuard<'_, CheckpointState>> {
        while !self.barriers.is_open() {
            if let Some(checkpoint) = self.checkpoint.try_lock_for(LOCK_PERIOD) {
                return Some(checkpoint);
            }
        }
        None
    }

    fn checkpoint_now(&self) -> Result<LogIndex, EngineError> {
        self.checkpoint_with(self.checkpoint.lock())
    }

    fn checkpoint_with(
        &self,
        mut checkpoint: MutexGuard<'_, CheckpointState>,
    ) -> Result<LogIndex, EngineError> {
        self.check_poisoned()?;
        self.poison_on_error(self.commit_pruning(&mut checkpoint))?;
        let moved_bytes = self.pruner.moved_bytes();
        let written = self.poison_on_error(self.checkpoint_locked(&mut checkpoint));
        let disk_full = written.as_ref().is_err_and(EngineError::is_disk_full);
        self.disk_full.store(disk_full, Ordering::Release);
        if written.is_ok() || disk_full {
            self.continue_pruning(if disk_full { 0 } else { moved_bytes })?;
        }
        let index = written?;
        self.evict_to_limit();
        Ok(index)
    }
}

impl Engine for FjallEngine {
    fn applied(&self) -> LogIndex {
        LogIndex::new(self.applied.load(Ordering::Acquire))
    }

    fn applied_term(&self) -> Term {
        self.state.read().term
    }

    fn apply(
        &self,
        index: LogIndex,
        term: Term,
        payload: &[u8],
        replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), EngineError> {
        self.check_poisoned()?;
        let dirty = self.state.read().store.dirty_bytes;
        if dirty > self.options.dirty_bytes_max.get()
            && !self.disk_full.load(Ordering::Acquire)
            && let Some(checkpoint) = self.next_checkpoint()
        {
            match self.checkpoint_with(checkpoint) {
                // The log will soon find the disk full too, which bounds the data kept in memory.
                // The background caller of `checkpoint` retries.
                Err(error) if error.is_disk_full() => {}
                other => {
                    other?;
                }
            }
        }
        let mut applier = self.apply_lock.lock();
        self.poison_on_error(self.apply_locked(&mut applier, (index, term), payload, replies))
    }

    fn view(&self) -> ReadView<'_> {
        self.admit_if_due();
        ReadView(Source::Fjall(FjallView::new(self)))
    }

    fn view_within(&self, timeout: Duration) -> Option<ReadView<'_>> {
        self.admit_if_due();
        let state = self.spin_for_state().or_else(|| self.state.try_read_for(timeout))?;
        Some(ReadView(Source::Fjall(FjallView::of(self, state))))
    }

    fn view_between_entries(&self) -> ReadView<'_> {
        let _between_entries = self.apply_lock.lock();
        ReadView(Source::Fjall(FjallView::new(self)))
    }

    fn checkpoint(&self) -> Result<LogIndex, EngineError> {
        self.checkpoint_now()
    }

    fn persist(&self) -> Result<LogIndex, EngineError> {
        // Every checkpoint is fsynced; see `disk`.
        self.checkpoint_now()
    }

    fn compact(&self) -> Result<bool, EngineError> {
        self.compact_fully()
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, EngineError> {
        self.check_poisoned()?;
        if let Some(snapshot) = self.memory_snapshot() {
            return Ok(Box::new(snapshot));
        }
        let mut checkpoint = self.checkpoint.lock();
        self.check_poisoned()?;
        self.poison_on_error(self.checkpoint_locked(&mut checkpoint))?;
        Ok(Box::new(self.stream()?))
    }

    fn snapshot_of_halt(
        &self,
        barrier: &[u8],
        wait: &mut dyn FnMut(Waiting) -> bool,
    ) -> Result<Option<Box<dyn SnapshotSource>>, EngineError> {
        let mut checkpoint = self.checkpoint.lock();
        self.check_poisoned()?;
        // Checkpoint first, so that little is left to write at the barrier.
        self.poison_on_error(self.checkpoint_locked(&mut checkpoint))?;
        let Some(cut) = self.barriers.wait_for(barrier, wait) else {
            return Ok(None);
        };
        let written = self.write_down(&mut checkpoint, &cut.sorted());
        if !self.poison_on_error(written)? {
            return Ok(None);
        }
        Ok(Some(Box::new(self.stream()?)))
    }

    fn install(&self, source: &mut dyn Read) -> Result<(LogIndex, Term), EngineError> {
        let mut checkpoint = self.checkpoint.lock();
        let mut between_entries = self.apply_lock.lock();
        self.check_poisoned()?;
        let old = Arc::clone(&self.state.read().store.disk);
        let target = Arc::new(old.next_generation(&self.dir, &self.options)?);
        let header = receive(source, &target)?;
        // The old records are served until the new ones replace them.
        let resident_bytes = self.state.read().store.memory_bytes();
        let free = self.memory_bytes_max().saturating_sub(resident_bytes);
        let (store, saved) = load_within(Arc::clone(&target), &self.options, free)?;
        self.poison_on_error(target.promote(&self.dir, &old))?;
        let mut next = State::new(store, saved);
        let mut state = self.state.write();
        state.store.detach_pins();
        next.store.unclaimed = state.store.unclaimed.take();
        next.store.snapshot_images = state.store.last_snapshot_images();
        self.applied.store(next.applied.get(), Ordering::Release);
        let replaced = std::mem::replace(&mut *state, next);
        drop(state);
        self.checkpointed(&mut checkpoint, header.index);
        drop(replaced);
        let machine = &header.machine;
        let is_quiet = machine.shifts().is_empty();
        between_entries.changes.begin(machine.slots(), is_quiet);
        self.history.publish(&Effects::reset(header.index));
        Ok((header.index, header.term))
    }

    fn warm_up(self: Arc<Self>) {
        self.warm_up_in_background();
    }

    fn reload(self: Arc<Self>) {
        self.refill_deadlines();
        if self.restart_warm_up() {
            self.warm_up_in_background();
        }
    }

    fn history(&self) -> &History {
        &self.history
    }

    fn track(&self, slots: SlotSet) {
        self.apply_lock.lock().changes.track(slots);
    }

    fn take_touched(&self) -> Touched {
        self.apply_lock.lock().changes.take_touched()
    }

    fn unreported_expiries<'k>(&self, keys: &[&'k [u8]]) -> Vec<(&'k [u8], u64)> {
        let applying = self.apply_lock.lock();
        let with_version = |key: &&'k [u8]| Some((*key, applying.changes.unreported_expiry(key)?));
        keys.iter().filter_map(with_version).collect()
    }

    fn expiring_keys(&self, (from_ms, key): ExpiryCursor) -> Result<ExpiringKeys, EngineError> {
        let _open = self.fetches.read();
        let state = self.state.read();
        let (disk, earliest_ms) =
            (Arc::clone(&state.store.disk), state.store.deadlines.earliest_ms());
        drop(state);
        // Before the earliest deadline, the index has only deleted entries.
        let from = (from_ms, Box::<[u8]>::from(&*key))
            .max((earliest_ms.unwrap_or(u64::MAX), Box::default()));
        let chunk = deadlines::Chunk::read(&disk, from, None)?;
        let (live, end) = self.state.read().store.deadlines.merge(chunk);
        let visible = live.into_iter().filter(|(_, key)| !may_be_hidden(key));
        Ok(ExpiringKeys {
            keys: visible.map(|(_, key)| key.into()).collect(),
            next: end.map(|(deadline_ms, key)| (deadline_ms, key.into())),
        })
    }

    fn next_deadline(&self) -> Option<u64> {
        let state = self.state.read();
        let key = state.store.deadlines.earliest_ms();
        let others = [
            state.store.recent_replies.earliest_ms(),
            state.machine.next_lock_end(),
            state.machine.restores_until(),
            self.pruner.next_tick_ms(&state.machine),
        ];
        key.into_iter().chain(others.into_iter().flatten()).min()
    }

    fn is_saturated(&self) -> bool {
        let is_behind = {
            let store = &self.state.read().store;
            // The last quarter is reserved for entries in flight.
            store.dirty_bytes > self.options.dirty_bytes_max.get() / 4 * 3
                || store.has_evicted() && store.disk.pauses_writes()
        };
        is_behind
            // No checkpoint can run in these cases: a full disk needs space, and a snapshot that
            // waits for a write barrier needs another entry.
            && !self.disk_full.load(Ordering::Acquire)
            && !self.barriers.is_open()
    }

    fn waits_for_readers(&self) -> bool {
        // A waiting writer counts as the owner. A recursive read passes it while others are reading.
        self.state.is_locked_exclusive() && self.state.try_read_recursive().is_some()
    }

    fn cold_records(&self) -> Option<ColdRecords<'_>> {
        self.cache.is_partial().then_some(ColdRecords(self))
    }

    fn pauses_moves(&self, now_ms: u64) -> bool {
        self.pruner.pauses_moves(now_ms)
    }

    fn pin_replies(&self, node: u64) -> Option<Arc<UnclaimedReplies>> {
        let unclaimed = &mut self.state.write().store.unclaimed;
        Some(Arc::clone(unclaimed.get_or_insert_with(|| Arc::new(UnclaimedReplies::new(node)))))
    }

    fn set_budget(&self, budget: Budget) {
        self.history.limit(budget.history_bytes_max);
        let bytes_max = budget.memory_bytes_max.get();
        let before = self.memory_bytes_max.swap(bytes_max, Ordering::Relaxed);
        limit_filters(self);
        // Evict now, or an idle group would stay above its budget.
        if bytes_max < before && self.state.read().store.memory_bytes() > bytes_max {
            self.evict_to_limit();
        }
    }

    fn stats(&self) -> EngineStats {
        let history_bytes = self.history.bytes();
        let state = loop {
            let state = self.state.try_read_for(STATS_TIMEOUT);
            if state.is_some() || self.apply_lock.is_locked() {
                break state;
            }
        };
        let mut stats = self.last_stats.lock();
        if let Some(State { store, .. }) = state.as_deref() {
            count_records(store, &mut stats);
            stats.resident_bytes = store.memory_bytes();
            stats.disk_reads = store.disk.reads();
            stats.disk_bytes = store.disk.bytes();
            (stats.damaged, stats.diverged) =
                (store.disk.is_damaged(), store.disk.damage.has_diverged());
            stats.cleared |= self.pruner.needs_checkpoint(&store.disk);
        }
        EngineStats {
            expired_keys: self.expired.load(Ordering::Relaxed),
            history_bytes,
            checkpoint_index: self.checkpoint_index.load(Ordering::Acquire),
            checkpoints: self.checkpoints.load(Ordering::Relaxed),
            evictions: self.cache.evictions(),
            ..*stats
        }
    }
}

/// Updates the counters that every entry may change, and that cost nothing to read.
fn count_records(store: &Store, stats: &mut EngineStats) {
    stats.keys = kv_core::Table::count(store);
    stats.expiring_keys = store.deadlines.count() + store.recent_replies.count();
    stats.data_bytes = store.data_bytes + store.recent_replies.bytes();
    stats.resident_keys = store.resident_keys;
    stats.dirty_bytes = store.dirty_bytes;
    stats.cleared = store.replaces_disk;
}
