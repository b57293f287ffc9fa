//! What a node knows of the archive, and the log that it retains for it.

use core::time::Duration;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use shard_core::CONTROLLER;
use stdx::{ByteSize, GroupId, LogIndex};
use wal::LogReader;

use crate::archive::request::Progress;

#[derive(Debug, Default)]
pub(crate) struct ArchiveState {
    /// Weak, so that the log's files close when the node stops.
    log: OnceLock<Weak<dyn LogReader>>,
    /// `None` if this node has no archive.
    known: Mutex<Option<Known>>,
}

#[derive(Debug)]
struct Known {
    backlog_max: ByteSize,
    progress: Option<Progress>,
    /// The bytes that this node had applied when that arrived.
    applied_bytes: u64,
    /// When the last restorable point was announced, and its age then.
    restorable: (Instant, Duration),
}

impl ArchiveState {
    pub(crate) fn set_log(&self, log: &Arc<dyn LogReader>) {
        self.log.get_or_init(|| Arc::downgrade(log));
    }

    pub(super) fn log(&self) -> Option<Arc<dyn LogReader>> {
        self.log.get()?.upgrade()
    }

    pub(super) fn enable(&self, backlog_max: ByteSize) {
        let restorable = (Instant::now(), Duration::ZERO);
        let known = Known { backlog_max, progress: None, applied_bytes: 0, restorable };
        *self.known.lock() = Some(known);
    }

    pub(super) fn advance(&self, progress: Progress, applied_bytes: u64) {
        let mut known = self.known.lock();
        let Some(known) = known.as_mut() else { return };
        if progress.is_restorable {
            known.restorable = (Instant::now(), Duration::from_millis(progress.age_ms));
        }
        (known.progress, known.applied_bytes) = (Some(progress), applied_bytes);
    }

    pub(super) fn lag(&self) -> Option<Duration> {
        let (announced, age) = self.known.lock().as_ref()?.restorable;
        Some(announced.elapsed().saturating_add(age))
    }

    pub(super) fn last_point(&self) -> Option<Bytes> {
        Some(self.known.lock().as_ref()?.progress.as_ref()?.point.clone())
    }

    /// The entry after which a group's log is retained. `None` once the backlog has reached its
    /// limit or half of `spare_bytes`: a gap in the archive is better than a full disk.
    pub(crate) fn retained_after(
        &self,
        group: GroupId,
        applied_bytes: u64,
        spare_bytes: u64,
    ) -> Option<LogIndex> {
        let known = self.known.lock();
        let known = known.as_ref().filter(|_| group != CONTROLLER)?;
        let backlog = applied_bytes.saturating_sub(known.applied_bytes);
        let archived = known.progress.as_ref().and_then(|it| it.indexes.get(&group));
        // The next archiver compares the last archived entry.
        let index = LogIndex::new(archived.map_or(0, |it| it.get().saturating_sub(1)));
        (backlog < known.backlog_max.get().min(spare_bytes / 2)).then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_retained_within_the_limit_and_the_free_space() {
        let (state, group) = (ArchiveState::default(), GroupId::new(2));
        let retained = |applied, spare| state.retained_after(group, applied, spare);
        assert_eq!(retained(0, 1_000), None);
        state.enable(ByteSize::bytes(100));
        assert_eq!(retained(0, 1_000), Some(LogIndex::ZERO));
        assert_eq!(state.retained_after(CONTROLLER, 0, 1_000), None);
        let indexes = [(group, LogIndex::new(8))].into();
        state
            .advance(Progress { point: Bytes::new(), is_restorable: true, age_ms: 0, indexes }, 50);
        assert_eq!(retained(149, 1_000), Some(LogIndex::new(7)));
        assert_eq!([retained(150, 1_000), retained(100, 100), retained(50, 0)], [None; 3]);
    }
}
