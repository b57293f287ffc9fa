//! Keeps a `SWAPDB` from doubling the disk space.
//!
//! A swap writes every record under a new key, and the old copy stays on disk. Once enough records
//! have moved, the engine asks for a checkpoint, [prunes](crate::disk::Pass) its tables in the
//! background, and switches to the results at further checkpoints. Until then, a leader slows the
//! moves of its group. Nothing here is replicated, and no result depends on it.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kv_core::StateMachine;
use kv_core::remap::Remap;
use parking_lot::{Mutex, RwLock};

use crate::disk::{Disk, Pass, Room};
use crate::error::EngineError;
use crate::fjall_engine::{CheckpointState, FjallEngine};
use crate::pool::Pool;
use crate::state::State;

static POOL: Pool = Pool::new("engine-prune", 1);

/// A pass is due once one part in this many of the data has moved, or as much as that part of the
/// free space. Each pass reads all tables, so a swap takes at most [`PASSES_MAX`].
const MOVED_PART: u64 = 4;
const PASSES_MAX: u64 = 64;

/// The last pass of a swap needs only this part.
const LAST_MOVED_PART: u64 = 16;

/// The part of the dirty limit that an ordinary checkpoint writes.
const CHECKPOINT_PART: u64 = 8;

/// Up to this size, a background compaction copies most of the data. The checkpoints of a swap must
/// not start one.
const COPIED_BYTES_MAX: u64 = 1 << 30;

/// While a pass is due, records move once in this many milliseconds. A backup that waits for the
/// swap gives up unless it sees progress.
const MOVE_PAUSE_MS: u64 = 500;

/// The pause after a step that found no room, or the LSM in use.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The wait for running fetches, during which no other can begin.
const FETCHES_TIMEOUT: Duration = Duration::from_millis(100);

/// The pruning of one engine. Dropping it waits for the table that is being pruned.
#[derive(Debug)]
pub(crate) struct Pruner {
    shared: Arc<Shared>,
    /// The cluster time before which a leader moves no records.
    pauses_until_ms: AtomicU64,
}

#[derive(Debug)]
struct Shared {
    /// Locked during a step. `None` once the engine is dropped.
    state: Mutex<Option<Arc<RwLock<State>>>>,
    is_cancelled: AtomicBool,
    /// No other lock is taken under it.
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The moved bytes that no finished pass has covered.
    moved_bytes: u64,
    /// A pass is due at this many; `None` before the first move.
    moved_bytes_max: Option<u64>,
    /// Those that were on disk when the current pass began.
    covered_bytes: u64,
    phase: Phase,
    retry_at: Option<Instant>,
    lacks_room: bool,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// A step, or a checkpoint, has taken the pass.
    Running,
    Waiting(Pass),
}

impl Pruner {
    pub(crate) fn new(state: &Arc<RwLock<State>>) -> Self {
        let shared = Shared {
            state: Mutex::new(Some(Arc::clone(state))),
            is_cancelled: AtomicBool::new(false),
            progress: Mutex::default(),
        };
        Self { shared: Arc::new(shared), pauses_until_ms: AtomicU64::new(0) }
    }

    /// See [`crate::Engine::pauses_moves`].
    pub(crate) fn pauses_moves(&self, now_ms: u64) -> bool {
        now_ms < self.pauses_until_ms.load(Ordering::Relaxed)
    }

    /// The cluster time at which a remap needs its next tick.
    pub(crate) fn next_tick_ms(&self, machine: &StateMachine) -> Option<u64> {
        let (now_ms, until_ms) = (machine.now_ms(), self.pauses_until_ms.load(Ordering::Relaxed));
        machine.remap().map(|_| until_ms.clamp(now_ms, now_ms.saturating_add(MOVE_PAUSE_MS)))
    }

    pub(crate) fn moved_bytes(&self) -> u64 {
        self.shared.progress.lock().moved_bytes
    }

    /// Whether a checkpoint would begin or continue a pass.
    pub(crate) fn needs_checkpoint(&self, disk: &Disk) -> bool {
        let progress = self.shared.progress.lock();
        let has_pruned = matches!(&progress.phase, Phase::Waiting(pass) if pass.has_pruned());
        progress.is_ready() && !(has_pruned && disk.is_compacting())
    }

    fn submit(&self, pass: Pass, room: Room) {
        let (shared, mut pass) = (Arc::clone(&self.shared), Some(pass));
        POOL.submit(move || {
            pass.take().into_iter().for_each(|pass| shared.step(pass, room));
            false
        });
    }
}

impl Drop for Pruner {
    fn drop(&mut self) {
        self.shared.is_cancelled.store(true, Ordering::Release);
        drop(self.shared.state.lock().take());
    }
}

impl Shared {
    fn step(&self, mut pass: Pass, room: Room) {
        let state = self.state.lock();
        let Some(disk) = state.as_ref().map(|it| Arc::clone(&it.read().store.disk)) else { return };
        let outcome = disk.prune(&mut pass, room, &self.is_cancelled);
        drop(disk);
        let failure = outcome.err().filter(|error| !(error.is_disk_full() && pass.has_pruned()));
        let mut progress = self.progress.lock();
        if let Some(error) = failure.as_ref().filter(|_| !progress.lacks_room) {
            tracing::warn!("a SWAPDB cannot free the old copies of its records: {error}");
        }
        progress.lacks_room = failure.as_ref().is_some_and(EngineError::is_disk_full);
        progress.retry_at = failure.map(|_| Instant::now() + RETRY_PAUSE);
        progress.phase = Phase::Waiting(pass);
    }
}

impl Progress {
    fn is_due(&self) -> bool {
        self.moved_bytes_max.is_some_and(|most| self.moved_bytes >= most)
    }

    fn is_ready(&self) -> bool {
        let has_work = match self.phase {
            Phase::Idle => self.is_due(),
            Phase::Running => false,
            Phase::Waiting(_) => true,
        };
        has_work && self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    /// Takes the waiting pass, if it is in the `wanted` state.
    fn take_pass(&mut self, wanted: impl FnOnce(&Pass) -> bool) -> Option<Pass> {
        match core::mem::replace(&mut self.phase, Phase::Running) {
            Phase::Waiting(pass) if wanted(&pass) => Some(pass),
            other => {
                self.phase = other;
                None
            }
        }
    }
}

impl FjallEngine {
    /// Counts the records that an entry has moved, and sets the pace of the next moves.
    #[inline]
    pub(crate) fn count_moves(&self, State { machine, store, .. }: &State) {
        if machine.moved_bytes() > 0 || machine.remap().is_some() {
            self.pace_moves(machine, &store.disk, store.data_bytes);
        }
    }

    #[cold]
    fn pace_moves(&self, machine: &StateMachine, disk: &Disk, data_bytes: u64) {
        let (moved, remap) = (machine.moved_bytes(), machine.remap().filter(|it| it.has_moves()));
        let bytes_max = (moved > 0).then(|| self.moved_bytes_max(data_bytes, remap));
        let mut progress = self.pruner.shared.progress.lock();
        progress.moved_bytes += moved;
        progress.moved_bytes_max = bytes_max.or(progress.moved_bytes_max);
        let is_large = progress.moved_bytes >= self.options.outdated_bytes_max.get();
        if moved > 0 && is_large && data_bytes <= COPIED_BYTES_MAX {
            disk.compacts_from_bytes.store(2 * data_bytes, Ordering::Relaxed);
        }
        let until_ms = match remap.filter(|_| progress.is_due()) {
            None => 0,
            // The deletions of a flush may be the only way to get room.
            Some(remap) if progress.lacks_room && remap.dropped() > 0 => 0,
            Some(_) if progress.lacks_room => u64::MAX,
            Some(_) if moved > 0 => machine.now_ms().saturating_add(MOVE_PAUSE_MS),
            Some(_) => {
                let until_ms = self.pruner.pauses_until_ms.load(Ordering::Relaxed);
                if until_ms == u64::MAX { 0 } else { until_ms }
            }
        };
        self.pruner.pauses_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// The moved bytes at which a pass is due, during a swap or at its end.
    fn moved_bytes_max(&self, data_bytes: u64, swap: Option<&Remap>) -> u64 {
        let checkpoint_bytes = self.options.dirty_bytes_max.get() / CHECKPOINT_PART;
        let wanted = match swap {
            Some(_) => (data_bytes / MOVED_PART).max(checkpoint_bytes),
            None => data_bytes / LAST_MOVED_PART,
        };
        let room = self.free_bytes().unwrap_or(u64::MAX) / MOVED_PART;
        wanted.min(room).max(data_bytes / PASSES_MAX).max(self.options.outdated_bytes_max.get())
    }

    /// Switches to the tables that the last step has pruned. It precedes a checkpoint, which could
    /// start a compaction.
    pub(crate) fn commit_pruning(&self, state: &mut CheckpointState) -> Result<(), EngineError> {
        let progress = &self.pruner.shared.progress;
        let Some(mut pass) = progress.lock().take_pass(Pass::has_pruned) else { return Ok(()) };
        pass.drop_lost_step(&self.state.read().store.disk);
        let old = match pass.has_pruned() {
            true => self.switch_tables(&mut pass, state)?,
            false => Vec::new(),
        };
        if let Err(error) = old.iter().try_for_each(files::let_go) {
            tracing::debug!("pruned tables are freed at once: {error}");
        }
        let mut progress = progress.lock();
        progress.retry_at = pass.has_pruned().then(|| Instant::now() + RETRY_PAUSE);
        progress.phase = Phase::Waiting(pass);
        Ok(())
    }

    /// Does nothing while a compaction or a snapshot uses the LSM. Returns the old tables.
    fn switch_tables(
        &self,
        pass: &mut Pass,
        state: &mut CheckpointState,
    ) -> Result<Vec<File>, EngineError> {
        let Some(_no_fetches) = self.fetches.try_write_for(FETCHES_TIMEOUT) else {
            return Ok(Vec::new());
        };
        let _between_entries = self.apply_lock.lock();
        let mut live = self.state.write();
        // A compaction that has failed must be paused first, or it would fill the disk again.
        let is_idle = |disk: &&mut Disk| !disk.is_compacting() && !disk.has_compaction_failed();
        let Some(disk) = Arc::get_mut(&mut live.store.disk).filter(is_idle) else {
            return Ok(Vec::new());
        };
        let old = match disk.commit_pruned(pass) {
            Err(error) if error.is_disk_full() => Vec::new(),
            other => other?,
        };
        self.reopen(disk, state)?;
        Ok(old)
    }

    /// Begins, continues or ends a pass after a checkpoint, which has written `covered_bytes` of
    /// the moved records.
    pub(crate) fn continue_pruning(&self, covered_bytes: u64) -> Result<(), EngineError> {
        if !self.pruner.shared.progress.lock().is_ready() {
            return Ok(());
        }
        let (disk, data_bytes) = {
            let store = &self.state.read().store;
            (Arc::clone(&store.disk), store.data_bytes)
        };
        let free = self.free_bytes().unwrap_or(u64::MAX);
        // Half of the average share, so that a pass frees at least half of the old copies.
        let moved_bytes = self.pruner.moved_bytes().max(1);
        let next = disk.begin_pass((data_bytes / moved_bytes + 2) * 2)?;
        drop(disk);
        let mut progress = self.pruner.shared.progress.lock();
        if matches!(progress.phase, Phase::Idle) {
            (progress.phase, progress.covered_bytes) = (Phase::Waiting(next), covered_bytes);
        }
        let Some(pass) = progress.take_pass(|it| !it.has_pruned()) else { return Ok(()) };
        if pass.has_ended() {
            progress.moved_bytes -= progress.covered_bytes;
            progress.retry_at = (progress.covered_bytes == 0).then(|| Instant::now() + RETRY_PAUSE);
            progress.phase = Phase::Idle;
            return Ok(());
        }
        let bytes_aim = progress.moved_bytes_max.unwrap_or(0).min(free / 2);
        drop(progress);
        self.pruner.submit(pass, Room { bytes_aim, bytes_max: free - free / 8 });
        Ok(())
    }
}
