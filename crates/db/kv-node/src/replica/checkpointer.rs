//! The background thread that writes checkpoints and monitors the disk.
//!
//! A checkpoint writes the changes since the last one. Delaying it makes it larger, but overwritten
//! values are written only once. So it is due after enough changes, after a timeout, or when the
//! log has grown long: the log can be compacted up to a checkpoint, which also bounds what a
//! restart replays.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use engine::{EngineStats, HistoryFile};
use parking_lot::{Condvar, Mutex};
use shard_core::CONTROLLER;
use stdx::LogIndex;
use wal::Spares;

use crate::clock;
use crate::disk::free_bytes;
use crate::error::describe;
use crate::ids::HOME_GROUP;
use crate::replica::budget::Shares;
use crate::replica::failure::{can_be_repaired, repair_delay};
use crate::replica::full_disk::Finder;
use crate::replica::inbox::Control;
use crate::replica::log_keep::log_max;
use crate::replica::reclaim::Reclaimer;
use crate::replica::shared::Shared;
use crate::replica::state::Replica;
use crate::replica::status::Saved;
use crate::transport::Transport;

/// The interval at which free disk space and the queues are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval after a check that found the dirty bytes changed by this much. The applied bytes
/// would not wake the thread: a short entry, such as a step of a staged commit, can change much.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
const BUSY_BYTES_MIN: u64 = 1 << 20;

/// Pause after a checkpoint that found the disk full.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(1);

/// While the disk is full, a checkpoint runs this often even without changes: it removes the partial
/// output of a compaction that has failed since.
const DISK_FULL_PERIOD: Duration = Duration::from_secs(5);

/// Checkpoints are staggered over this many phases: a node's first one comes early, by its id.
const TURNS: u64 = 3;

/// Up to these limits, replaying at the next start is faster than a checkpoint at shutdown.
const REPLAYED_ENTRIES_MAX: u64 = 1_000;
const REPLAYED_BYTES_MAX: u64 = 64 << 10;

/// The longest time for which a change waits for a checkpoint.
const CHECKPOINT_PERIOD: Duration = Duration::from_secs(60);

/// This much log counts as a change even if no key has changed, as is always the case in group 0.
const LOGGED_BYTES_MIN: u64 = 1 << 20;

/// The watch history moves to a file after a period in which a group applied at most these bytes.
/// Under more load, changes leave it too soon to be worth the CPU time.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
const QUIET_BYTES_MAX: u64 = 2 << 20;

#[derive(Debug, Default)]
struct State {
    woken: bool,
    closed: bool,
    /// Write a final checkpoint when closing.
    finish: bool,
}

/// The handle to the background thread.
#[derive(Debug)]
pub(crate) struct Checkpointer {
    state: Mutex<State>,
    notifier: Condvar,
    /// The applied bytes at which to wake the thread.
    wake_at: AtomicU64,
    step: u64,
}

impl Checkpointer {
    /// `step` is the number of applied bytes that triggers a check.
    pub(crate) fn new(step: u64) -> Self {
        Self {
            state: Mutex::default(),
            notifier: Condvar::new(),
            wake_at: AtomicU64::new(step),
            step,
        }
    }

    /// Reports the bytes applied since the start. Cheap; called after every batch.
    pub(crate) fn applied(&self, bytes: u64) {
        if bytes >= self.wake_at.load(Ordering::Relaxed) {
            self.wake_at.store(bytes + self.step, Ordering::Relaxed);
            self.state.lock().woken = true;
            self.notifier.notify_one();
        }
    }

    pub(crate) fn close(&self, finish: bool) {
        let mut state = self.state.lock();
        state.closed = true;
        state.finish = finish;
        drop(state);
        self.notifier.notify_one();
    }

    /// Waits for the next check. `Some(finish)` if it is the last.
    fn wait(&self, interval: Duration) -> Option<bool> {
        let mut state = self.state.lock();
        if !state.closed && !state.woken {
            // A timeout and a wake-up are dealt with alike.
            let _timed_out = self.notifier.wait_for(&mut state, interval);
        }
        state.woken = false;
        state.closed.then_some(state.finish)
    }
}

/// The background thread.
pub(crate) struct CheckpointThread {
    pub(crate) checkpointer: Arc<Checkpointer>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) transport: Transport,
}

/// One group's checkpoint history.
struct Past {
    checkpointed: Instant,
    /// The applied bytes at the last durable checkpoint.
    persisted_bytes: u64,
    /// When a checkpoint failed on a full disk.
    failed: Option<Instant>,
    /// The disk was full at the last check.
    was_full: bool,
    /// Corruption has been reported.
    is_damaged: bool,
    /// Since when the replica is known to differ from its peers.
    diverged: Option<Instant>,
    /// The start of the current [`QUIET_PERIOD`], and the applied bytes and next revision then.
    period: (Instant, u64, LogIndex),
}

impl Default for Past {
    fn default() -> Self {
        Self {
            checkpointed: Instant::now(),
            persisted_bytes: 0,
            failed: None,
            was_full: false,
            is_damaged: false,
            diverged: None,
            period: (Instant::now(), 0, LogIndex::ZERO),
        }
    }
}

impl CheckpointThread {
    pub(crate) fn run(self) -> Result<(), String> {
        let (mut pasts, mut reclaimer) = (BTreeMap::new(), Reclaimer::default());
        let history_file = HistoryFile::new(self.shared.config.data_dir.clone());
        self.watch_disk();
        let (mut interval, mut dirty_before) = (POLL_INTERVAL, 0);
        loop {
            let end = self.checkpointer.wait(interval);
            self.watch_disk();
            self.measure();
            if let Some(finish) = end {
                let replicas = self.shared.replicas.all();
                for replica in replicas.iter().filter(|it| finish && is_worth_saving(it)) {
                    if !self.persist(replica, |_| Spares::Keep)? {
                        tracing::warn!(
                            "the final checkpoint failed; changes will be replayed from the log"
                        );
                    }
                }
                return Ok(());
            }
            let replicas = self.shared.replicas.all();
            let stats: Vec<_> = replicas.iter().map(|it| it.engine.stats()).collect();
            let dirty: u64 = stats.iter().map(|it| it.dirty_bytes).sum();
            let is_busy =
                dirty.abs_diff(core::mem::replace(&mut dirty_before, dirty)) >= BUSY_BYTES_MIN;
            interval = if is_busy { BUSY_INTERVAL } else { POLL_INTERVAL.min(2 * interval) };
            let logged = replicas.iter().map(|it| {
                let persisted = pasts.get(&it.group).map_or(0, |it: &Past| it.persisted_bytes);
                it.applied_bytes.load(Ordering::Relaxed).saturating_sub(persisted)
            });
            let Shared { config, large_operations, .. } = &*self.shared;
            let staged = replicas.iter().map(|it| it.summary().staged_bytes);
            large_operations.set_staged(staged.sum());
            let shares = Shares::of(config, large_operations, &stats, logged.collect());
            let history_file = self.has_room_for_history().then_some(&history_file);
            for (replica, stats) in replicas.iter().zip(&stats) {
                // Waiting for one group would delay the others, and the check of the disk.
                if replica.is_installing.load(Ordering::Acquire) {
                    continue;
                }
                replica.engine.set_budget(shares.engine);
                replica.unclaimed.iter().for_each(|it| it.expire(Instant::now()));
                // One group at a time: each budget assumes that the other groups do not grow.
                if !engine::is_warming_up() {
                    Arc::clone(&replica.engine).reload();
                }
                let past = pasts.entry(replica.group).or_insert_with(Past::default);
                compress_history(replica, past, history_file);
                let reclaims = reclaimer.is_due(replica.group, stats);
                if past.failed.is_some_and(|at| at.elapsed() < DISK_FULL_PAUSE) {
                    continue;
                }
                self.write_down(replica, stats, shares, reclaims, past)?;
                if reclaims && past.failed.is_none() {
                    reclaimer.start(replica, stats);
                }
            }
        }
    }

    /// Writes a checkpoint if one is due, and lets the log be compacted up to it.
    fn write_down(
        &self,
        shared: &Replica,
        stats: &EngineStats,
        shares: Shares,
        reclaims: bool,
        past: &mut Past,
    ) -> Result<(), String> {
        let applied_bytes = shared.applied_bytes.load(Ordering::Relaxed);
        if stats.damaged || stats.diverged && self.has_turn(shared, past) {
            self.deal_with_damage(past)?;
        }
        let is_full = shared.node.full_disk.is_full();
        // After a checkpoint the log frees the entries that it retains for followers, and its
        // backlog. A leader that refuses writes has accepted only deletes.
        let is_refusing = shared.node.full_disk.is_alone() && shared.published.is_leading();
        let wants_room = is_full
            && (!past.was_full || past.checkpointed.elapsed() >= DISK_FULL_PERIOD)
            || is_full
                && stats.dirty_bytes > 0
                && (is_refusing || shared.node.full_disk.is_found_by(Finder::Log));
        past.was_full = is_full;
        let log_max = log_max(&shared.node.config, stats, is_full);
        let logged = applied_bytes.saturating_sub(past.persisted_bytes);
        let has_changed = stats.dirty_bytes > 0 || logged >= LOGGED_BYTES_MIN;
        let is_due = wants_room
            || reclaims
            || logged >= log_max
            || logged > shares.log_bytes
            || stats.dirty_bytes >= self.dirty_max(past)
            || stats.dirty_bytes > shares.dirty_bytes
            || stats.cleared
            || (has_changed && past.checkpointed.elapsed() >= CHECKPOINT_PERIOD)
            || past.failed.is_some();
        if !is_due {
            return Ok(());
        }
        // Without data there is little to log. A `Clear` that overtakes this checkpoint is written
        // by it, so `cleared` is never seen: only the key count shows it afterwards.
        let spares = |after: &EngineStats| {
            let was_cleared = stats.cleared || (stats.keys > 0 && after.keys == 0);
            if is_full || reclaims || was_cleared { Spares::Drop } else { Spares::Keep }
        };
        if self.persist(shared, spares)? {
            past.persisted_bytes = applied_bytes;
            past.checkpointed = Instant::now();
            past.failed = None;
        } else {
            past.failed = Some(Instant::now());
        }
        Ok(())
    }

    /// The dirty bytes at which a checkpoint is due.
    ///
    /// Replicas change at the same rate, and simultaneous checkpoints would leave no majority with
    /// fast disks. So the first one is staggered, and the offset persists.
    fn dirty_max(&self, past: &Past) -> u64 {
        let most = self.shared.config.checkpoint_dirty.get();
        let turn = self.shared.config.node_id.get() % TURNS + 1;
        let is_first = past.persisted_bytes == 0;
        if is_first { most / TURNS * turn } else { most }
    }

    /// Whether it is this replica's turn to be repaired. The turns restart after another node's
    /// repair, or all that have waited for it would stop together.
    fn has_turn(&self, replica: &Replica, past: &mut Past) -> bool {
        let live = self.transport.live_nodes();
        if !can_be_repaired(&self.shared, |node| live.contains(&node)) {
            past.diverged = None;
            return false;
        }
        past.diverged.get_or_insert_with(Instant::now).elapsed() >= repair_delay(replica)
    }

    /// Handles corruption that a read has found: stops the node as soon as a restart can resync it
    /// from its peers. Until then they may need it for their majority.
    fn deal_with_damage(&self, past: &mut Past) -> Result<(), String> {
        let live = self.transport.live_nodes();
        if can_be_repaired(&self.shared, |node| live.contains(&node)) {
            self.shared.damaged.store(true, Ordering::Release);
            return Err("some of its data is corrupt".to_owned());
        }
        if !core::mem::replace(&mut past.is_damaged, true) {
            tracing::error!(
                "some of the data in {} is unreadable, and this node can't resync it until the \
                 other nodes have a live majority; the rest is still served",
                self.shared.config.data_dir.display()
            );
        }
        Ok(())
    }

    /// Writes a durable checkpoint and lets the log be compacted. Returns false if the disk is
    /// full.
    fn persist(
        &self,
        replica: &Replica,
        spares: impl FnOnce(&EngineStats) -> Spares,
    ) -> Result<bool, String> {
        let engine = &replica.engine;
        let done = self.timed(|| engine.persist().map(drop))?;
        // Even without space for a new checkpoint, the log can be compacted up to the last one.
        let stats = engine.stats();
        let through = LogIndex::new(stats.checkpoint_index);
        let through = self.archive_limit(replica).map_or(through, |limit| limit.min(through));
        let (group, spares) = (replica.group, spares(&stats));
        self.shared.inbox.control(Control::Compact { group, through, spares });
        Ok(done)
    }

    /// The entry after which the log is retained for the archive.
    fn archive_limit(&self, replica: &Replica) -> Option<LogIndex> {
        let node = &self.shared;
        let free = free_bytes(&node.config.data_dir).ok().filter(|_| !node.full_disk.is_full())?;
        let spare = free.saturating_sub(node.config.disk_reserve.get());
        node.observer.log_retained_after(
            replica.group,
            node.applied_bytes.load(Ordering::Relaxed),
            spare,
        )
    }

    /// Writes a checkpoint. Returns false if the disk is full, which loses nothing: the log holds
    /// all changes.
    fn timed(
        &self,
        work: impl FnOnce() -> Result<(), engine::EngineError>,
    ) -> Result<bool, String> {
        let began = Instant::now();
        let full_disk = &self.shared.full_disk;
        match work() {
            Ok(()) => {
                if full_disk.state(Finder::Checkpoint, false) {
                    tracing::info!("the disk has space again: a checkpoint was written");
                }
            }
            Err(error) if error.is_disk_full() => {
                if full_disk.state(Finder::Checkpoint, true) {
                    tracing::error!("{error}; until then this node leads only if no other can");
                }
                return Ok(false);
            }
            Err(error) => {
                let damaged = error.is_damage();
                self.shared.damaged.fetch_or(damaged, Ordering::AcqRel);
                return Err(describe(&error));
            }
        }
        let took = began.elapsed();
        self.shared.disk.lock().saved =
            Some(Saved { at_seconds: clock::wall_ms() / 1_000, took_seconds: took.as_secs() });
        let metrics = &self.shared.metrics;
        metrics.checkpoints.increment(1);
        metrics.checkpoint_seconds.record(took.as_secs_f64());
        Ok(true)
    }

    /// Whether the watch history, which takes up to twice its size in a file, stays well clear of
    /// the disk's reserve.
    fn has_room_for_history(&self) -> bool {
        let config = &self.shared.config;
        let wanted = config.disk_reserve.get().saturating_add(config.watch_history.get());
        free_bytes(&config.data_dir).is_ok_and(|free| free / 2 >= wanted)
    }

    /// Stops accepting writes before the disk is completely full, and resumes once there is space.
    fn watch_disk(&self) {
        let reserve = self.shared.config.disk_reserve.get();
        if reserve == 0 {
            return;
        }
        let dir = &self.shared.config.data_dir;
        // If the free space is unknown, the log reports a full disk when a write fails.
        let Ok(free) = free_bytes(dir) else { return };
        let full = free < reserve;
        if !self.shared.full_disk.state(Finder::Reserve, full) {
            return;
        }
        if full {
            tracing::error!(
                "the disk of {} is full ({} MiB left): free some space; writes are refused \
                 unless a majority of the nodes has space, and reads continue",
                dir.display(),
                free >> 20
            );
        } else {
            tracing::info!("the disk of {} has space again", dir.display());
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "gauges are floats; sizes stay below 2^53")]
    fn measure(&self) {
        if let Some(home) = self.shared.replicas.get(HOME_GROUP) {
            let index = home.engine.applied().get();
            self.shared.metrics.applied_index.set(index as f64);
        }
        let replicas = self.shared.replicas.all();
        let with_data = || replicas.iter().filter(|it| it.group != CONTROLLER);
        let led = || with_data().filter(|it| it.published.is_leading());
        let quiesced = led().filter(|it| it.published.leadership().is_quiesced);
        metrics::gauge!("kontiki_groups_led").set(led().count() as f64);
        metrics::gauge!("kontiki_groups_dozing").set(quiesced.count() as f64);
        for (peer, bytes, dropped) in self.transport.measure() {
            let peer = peer.get().to_string();
            metrics::gauge!("kontiki_peer_queue_bytes", "peer" => peer.clone()).set(bytes as f64);
            metrics::counter!("kontiki_peer_dropped_total", "peer" => peer).increment(dropped);
        }
    }
}

/// Compresses the changes from before the last period, if that has ended and was quiet.
fn compress_history(replica: &Replica, past: &mut Past, file: Option<&HistoryFile>) {
    let (began, bytes_before, revision) = past.period;
    if began.elapsed() < QUIET_PERIOD {
        return;
    }
    let (history, bytes) =
        (replica.engine.history(), replica.applied_bytes.load(Ordering::Relaxed));
    past.period = (Instant::now(), bytes, history.next());
    if bytes.saturating_sub(bytes_before) <= QUIET_BYTES_MAX {
        history.compress(revision, file);
    }
}

/// Whether to checkpoint this group at shutdown. A node may have a thousand groups.
fn is_worth_saving(replica: &Replica) -> bool {
    let stats = replica.engine.stats();
    replica.group == HOME_GROUP
        || stats.dirty_bytes > REPLAYED_BYTES_MAX
        || replica.engine.applied().get() > stats.checkpoint_index + REPLAYED_ENTRIES_MAX
}
