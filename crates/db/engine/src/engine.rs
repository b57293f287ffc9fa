//! The interface of storage engines.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use kv_core::eviction::{ExpiringKeys, ExpiryCursor};
use kv_core::{Reply, SlotSet, Touched};
use stdx::{LogIndex, Term};

use crate::cold::ColdRecords;
use crate::error::EngineError;
use crate::history::{History, Subscriber};
use crate::options::Budget;
use crate::rendezvous::Waiting;
use crate::snapshot::SnapshotSource;
use crate::unclaimed::UnclaimedReplies;
use crate::view::ReadView;

/// Storage of one Raft group's state machine: one thread applies, many read.
pub trait Engine: Send + Sync {
    /// The index of the last applied entry. It does not wait for the next one.
    fn applied(&self) -> LogIndex;

    /// The term of the last applied entry.
    fn applied_term(&self) -> Term;

    /// Applies a committed entry: `payload` as `kv_core::batch` describes it, empty for an entry
    /// without commands. An index at or below the applied one is skipped without replies: it is a
    /// replay after a restart. Otherwise one reply per command is appended to `replies`.
    ///
    /// # Errors
    ///
    /// When the entry cannot be decoded, doesn't follow the last one, or storage fails. The engine
    /// is then poisoned.
    fn apply(
        &self,
        index: LogIndex,
        term: Term,
        payload: &[u8],
        replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), EngineError>;

    /// A view that stays the same while it is held, between two commands. It blocks
    /// [`Self::apply`]: take it, read, drop it; never hold it across an `await`.
    fn view(&self) -> ReadView<'_>;

    /// As [`Self::view`], unless that would wait for longer than `timeout`.
    fn view_within(&self, _timeout: Duration) -> Option<ReadView<'_>> {
        Some(self.view())
    }

    /// A view in which no entry is half applied. It waits for the current one.
    fn view_between_entries(&self) -> ReadView<'_> {
        self.view()
    }

    /// Writes everything that changed since the last checkpoint, with the applied index,
    /// atomically. For a background thread: applying continues meanwhile. Returns the index of the
    /// checkpoint. It survives a crash of the process, and of the machine if [`Self::persist`]
    /// returned it.
    ///
    /// # Errors
    ///
    /// [`EngineError::DiskFull`] when there is no room: nothing has changed, try again later. When
    /// storage fails otherwise; the engine is then poisoned.
    fn checkpoint(&self) -> Result<LogIndex, EngineError>;

    /// A checkpoint forced to disk: the log may be truncated through the index returned.
    ///
    /// # Errors
    ///
    /// As [`Self::checkpoint`].
    fn persist(&self) -> Result<LogIndex, EngineError>;

    /// Frees the disk space of records that were deleted or overwritten before the last checkpoint,
    /// by rewriting the others. For a background thread: applying and checkpoints continue.
    /// Returns false if an open snapshot still holds that space; try again later.
    ///
    /// # Errors
    ///
    /// [`EngineError::DiskFull`] when there is no room for a copy of the live records, and when
    /// storage fails. No record is lost.
    fn compact(&self) -> Result<bool, EngineError> {
        Ok(true)
    }

    /// A consistent snapshot at an applied entry, which is streamed while applying continues.
    ///
    /// # Errors
    ///
    /// When storage fails.
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, EngineError>;

    /// A snapshot at a future write barrier ([`kv_core::StateMachine::halt`]). Calls `wait` once
    /// the engine is ready, then periodically until the barrier is applied. Returns `None` if
    /// `wait` returned false, or if all keys were cleared right after the barrier.
    ///
    /// # Errors
    ///
    /// When storage fails.
    fn snapshot_of_halt(
        &self,
        barrier: &[u8],
        wait: &mut dyn FnMut(Waiting) -> bool,
    ) -> Result<Option<Box<dyn SnapshotSource>>, EngineError>;

    /// Replaces everything by a snapshot, on disk too before it returns; a crash leaves
    /// either the old or the new state. Returns the snapshot's position.
    ///
    /// # Errors
    ///
    /// When the snapshot is damaged or can't be read (nothing is changed), or storage
    /// fails.
    fn install(&self, source: &mut dyn Read) -> Result<(LogIndex, Term), EngineError>;

    /// Starts to load the records that [`Self::install`] left on disk, because they did not fit
    /// into memory beside the old ones.
    fn warm_up(self: Arc<Self>) {}

    /// Reads the next deadlines ahead, and starts to load the evicted records if all fit into memory
    /// again. Call it periodically from a background thread.
    fn reload(self: Arc<Self>) {}

    /// The latest changes.
    fn history(&self) -> &History;

    /// Starts recording which keys of some slots are written or removed, and forgets earlier ones.
    fn track(&self, slots: SlotSet);

    /// The keys recorded since the last call.
    fn take_touched(&self) -> Touched;

    /// Those of the keys that expired while their slots were migrating, with their last versions.
    /// It waits for the entry that is being applied, so the caller must not hold a view.
    fn unreported_expiries<'k>(&self, _keys: &[&'k [u8]]) -> Vec<(&'k [u8], u64)> {
        Vec::new()
    }

    /// Passes the [effects](kv_core::Effects) of every later entry and snapshot to `subscriber`,
    /// once they are visible to views and in the history. It runs on the applying thread: it must be
    /// quick, and may call only [`Self::view`] and read [`Self::history`].
    fn subscribe(&self, subscriber: Subscriber) {
        self.history().subscribe(subscriber);
    }

    /// The earliest deadline of any key or lock, in cluster time. A leader whose time has passed it
    /// should propose a `Tick`. During a warm-up it may be too early, which that `Tick` corrects.
    fn next_deadline(&self) -> Option<u64>;

    /// A page of the expiry index, or an empty one if there is no index. It may wait for the disk,
    /// but delays no write meanwhile.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read.
    fn expiring_keys(&self, _from: ExpiryCursor) -> Result<ExpiringKeys, EngineError> {
        Ok(ExpiringKeys::default())
    }

    /// Sizes and counters. While an entry takes long, they are those from before it.
    fn stats(&self) -> EngineStats;

    /// Whether [`Self::apply`] will soon block for a checkpoint, or compaction needs writes to
    /// pause. A caller that must not block applies nothing until this is false again.
    fn is_saturated(&self) -> bool {
        false
    }

    /// Whether an apply or a checkpoint is waiting for a [view](Self::view) to end. Never blocks.
    fn waits_for_readers(&self) -> bool {
        false
    }

    /// `None` if all records were in memory after the last entry or eviction. Never blocks.
    fn cold_records(&self) -> Option<ColdRecords<'_>> {
        None
    }

    /// Whether a tick at this cluster time should move no records of a swap, because the disk holds
    /// too many of their old copies. Never blocks.
    fn pauses_moves(&self, _now_ms: u64) -> bool {
        false
    }

    /// From now on, the reply of a command may be a [`kv_core::pinned::Handle`] that names this
    /// node. `None` if this engine has no pins.
    fn pin_replies(&self, _node: u64) -> Option<Arc<UnclaimedReplies>> {
        None
    }

    /// Changes the memory budget. An engine with a disk evicts records to meet it.
    fn set_budget(&self, budget: Budget) {
        self.history().limit(budget.history_bytes_max);
    }
}

/// Sizes and counters of an engine.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EngineStats {
    /// Keys that exist.
    pub keys: u64,
    /// The number of keys with a TTL.
    pub expiring_keys: u64,
    /// Keys that have expired since the start.
    pub expired_keys: u64,
    /// Bytes of their keys and values.
    pub data_bytes: u64,
    /// Keys held in memory.
    pub resident_keys: u64,
    /// Bytes of memory for them and for the indexes, which is what the budget limits.
    pub resident_bytes: u64,
    /// Bytes of the latest changes, for watches.
    pub history_bytes: u64,
    /// Bytes changed since the last checkpoint.
    pub dirty_bytes: u64,
    /// The next checkpoint should not wait, because it frees disk space: everything after all keys
    /// were cleared, or the old copies of the records that a swap has moved.
    pub cleared: bool,
    /// The applied index of the last checkpoint.
    pub checkpoint_index: u64,
    /// Checkpoints written since the start.
    pub checkpoints: u64,
    /// Look-ups that went to the disk since the start.
    pub disk_reads: u64,
    /// Keys evicted from memory since the start.
    pub evictions: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// A read has found corruption on disk.
    pub damaged: bool,
    /// A script's delta has not fitted the records.
    pub diverged: bool,
}
