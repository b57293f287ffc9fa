//! Reclaims disk space after deletes, by compacting one group at a time on a thread of its own.
//!
//! The trigger is data that has shrunk, not a disk that holds outdated records: overwrites keep the
//! LSM's own compaction going, and a full one would only slow them down.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use engine::EngineStats;
use stdx::GroupId;

use crate::error::describe;
use crate::replica::state::Replica;

/// Less than this is not worth a compaction.
const FREED_BYTES_MIN: u64 = 16 << 20;

/// Data must shrink by one part in this many, so at most three bytes are rewritten per byte freed.
const FREED_PART: u64 = 4;

/// Bytes of a record on disk beside its key and value, rounded up.
const RECORD_OVERHEAD_BYTES: u64 = 32;

/// Lets a burst of deletes, such as a slot migration, finish first: a compaction waits until the
/// data has not shrunk by [`BURST_BYTES_MIN`] for this long, but [`DELAY_MAX`] at most.
const DELAY: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(30);
const BURST_BYTES_MIN: u64 = 1 << 20;

/// The pause after a compaction that failed or was postponed.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Decides when one group is compacted.
#[derive(Debug)]
struct Schedule {
    /// The largest size of the data since the last compaction.
    peak_bytes: u64,
    due: Option<Due>,
}

/// When a compaction starts.
#[derive(Debug)]
struct Due {
    at: Instant,
    /// The size of the data when `at` was set.
    bytes: u64,
    /// Further deletes postpone it until this time at most.
    latest: Instant,
}

impl Schedule {
    /// The data before the node started is unknown, but what it left on disk is not.
    const fn new(stats: &EngineStats) -> Self {
        Self { peak_bytes: stats.disk_bytes, due: None }
    }

    fn is_due(&mut self, now: Instant, stats: &EngineStats) -> bool {
        let bytes = size(stats);
        // Deleted data that is no longer on disk, or never was, leaves nothing to free.
        let is_small = stats.disk_bytes < FREED_BYTES_MIN;
        self.peak_bytes = self.peak_bytes.max(bytes);
        let freed = self.peak_bytes - bytes;
        if is_small || freed < FREED_BYTES_MIN.max(self.peak_bytes / FREED_PART) {
            self.due = None;
            return false;
        }
        let (at, latest) = (now + DELAY, now + DELAY_MAX);
        let due = self.due.get_or_insert(Due { at, bytes, latest });
        if bytes + BURST_BYTES_MIN <= due.bytes {
            (due.at, due.bytes) = (at.clamp(due.at, due.latest), bytes);
        }
        now >= due.at
    }

    /// Records the end of a compaction that began with `bytes` of data.
    fn ended(&mut self, now: Instant, bytes: u64, is_done: bool) {
        if is_done {
            (self.peak_bytes, self.due) = (bytes, None);
        } else {
            let (at, latest) = (now + RETRY_PAUSE, now + RETRY_PAUSE);
            self.due = Some(Due { at, bytes, latest });
        }
    }
}

const fn size(stats: &EngineStats) -> u64 {
    stats.data_bytes + stats.keys * RECORD_OVERHEAD_BYTES
}

#[derive(Debug)]
struct Running {
    group: GroupId,
    bytes: u64,
    thread: JoinHandle<bool>,
}

/// The compactions of a node. Dropping it waits for the running one, which holds its engine open.
#[derive(Debug, Default)]
pub(super) struct Reclaimer {
    schedules: BTreeMap<GroupId, Schedule>,
    running: Option<Running>,
}

impl Reclaimer {
    /// Whether a group should be checkpointed and then passed to [`Self::start`].
    pub(super) fn is_due(&mut self, group: GroupId, stats: &EngineStats) -> bool {
        let now = Instant::now();
        if let Some(ended) = self.running.take_if(|it| it.thread.is_finished()) {
            // A panic was reported by its thread.
            let is_done = ended.thread.join().unwrap_or(false);
            self.ended(ended.group, ended.bytes, is_done);
        }
        let schedule = self.schedules.entry(group);
        let schedule = schedule.or_insert_with(|| Schedule::new(stats));
        schedule.is_due(now, stats) && self.running.is_none()
    }

    /// Compacts a group. `stats` are from before its last checkpoint.
    pub(super) fn start(&mut self, replica: &Arc<Replica>, stats: &EngineStats) {
        let (group, bytes, replica) = (replica.group, size(stats), Arc::clone(replica));
        let name = format!("n{}-compact", replica.node.identity.node.get());
        let compact = move || {
            replica.engine.compact().unwrap_or_else(|error| {
                tracing::warn!(
                    "cannot reclaim the disk space of {group} yet, which takes up to {} MiB of \
                     free space: {}",
                    bytes >> 20,
                    describe(&error)
                );
                false
            })
        };
        match thread::Builder::new().name(name).spawn(compact) {
            Ok(thread) => {
                self.running = Some(Running { group, bytes, thread });
            }
            Err(error) => {
                tracing::warn!("cannot start the compaction of {group}: {error}");
                self.ended(group, bytes, false);
            }
        }
    }

    fn ended(&mut self, group: GroupId, bytes: u64, is_done: bool) {
        if let Some(schedule) = self.schedules.get_mut(&group) {
            schedule.ended(Instant::now(), bytes, is_done);
        }
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        // The node is stopping, so the outcome no longer matters.
        drop(self.running.take().map(|running| running.thread.join()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(data_mib: u64, disk_mib: u64) -> EngineStats {
        EngineStats {
            data_bytes: data_mib << 20,
            disk_bytes: disk_mib << 20,
            ..EngineStats::default()
        }
    }

    #[test]
    fn deletes_trigger_one_compaction_and_overwrites_none() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut schedule = Schedule::new(&stats(0, 0));
        for (second, data, disk) in [(0, 3_000, 3_000), (10, 3_000, 9_000), (20, 2_400, 3_000)] {
            assert!(!schedule.is_due(at(second), &stats(data, disk)));
        }
        assert!(!schedule.is_due(at(30), &stats(300, 3_000)));
        assert!(schedule.is_due(at(32), &stats(300, 3_000)));
        schedule.ended(at(33), 300 << 20, false);
        assert!(!schedule.is_due(at(40), &stats(300, 3_000)));
        assert!(schedule.is_due(at(63), &stats(300, 3_000)));
        schedule.ended(at(64), 300 << 20, true);
        assert!(!schedule.is_due(at(70), &stats(300, 300)));
        assert!(!schedule.is_due(at(80), &stats(300, 300)));
    }

    #[test]
    fn a_burst_of_deletes_postpones_the_compaction_within_a_limit() {
        for (burst_seconds, expected) in [(0, 2), (10, 12), (100, 30)] {
            let (start, mut schedule) = (Instant::now(), Schedule::new(&stats(0, 3_000)));
            let due = (0..100).find(|second| {
                let shrunk = stats(2_000 - 10 * second.min(&burst_seconds), 3_000);
                schedule.is_due(start + Duration::from_secs(*second), &shrunk)
            });
            assert_eq!(due, Some(expected));
        }
    }

    #[test]
    fn deletes_before_a_restart_count() {
        let (now, shrunk) = (Instant::now(), stats(300, 3_000));
        let mut schedule = Schedule::new(&shrunk);
        assert!(!schedule.is_due(now, &shrunk));
        assert!(schedule.is_due(now + DELAY, &shrunk));
    }
}
