//! What a node knows of the archive, and the cuts and the log that it retains for it.

use core::cmp::Ordering;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use shard_core::CONTROLLER;
use stdx::{ByteSize, GroupId, LogIndex};

use crate::archive::on_demand::OnDemand;
use crate::archive::request::{Cut, Progress};
use crate::archive::upload::Uploads;

/// The most cuts that wait for the store, 4.5 hours by default, and the most positions in them.
const CUTS_MAX: usize = 8_192;
const POSITIONS_MAX: usize = 1 << 18;

/// A group is idle once it has applied nothing for this long.
const IDLE_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct ArchiveState {
    /// `None` if this node has no archive.
    known: Mutex<Option<Known>>,
    /// The cuts that are not stored yet, oldest first, with the bytes that this node had applied.
    cuts: Mutex<VecDeque<(Cut, u64)>>,
    /// What each part of this node's archiver has reported.
    pub(super) problems: Mutex<BTreeMap<&'static str, String>>,
    /// Each group's last applied entry, and when an archiver's request first saw it.
    activity: Mutex<BTreeMap<GroupId, (LogIndex, Instant)>>,
    pub(super) uploads: Uploads,
    pub(super) on_demand: Mutex<OnDemand>,
}

#[derive(Debug)]
struct Known {
    backlog_max: ByteSize,
    progress: Option<Progress>,
    /// The bytes that this node had applied at about that point.
    applied_bytes: u64,
    /// When the last restorable point was announced, and its age then.
    restorable: (Instant, Duration),
}

impl ArchiveState {
    pub(super) fn enable(&self, backlog_max: ByteSize) {
        let restorable = (Instant::now(), Duration::ZERO);
        let known = Known { backlog_max, progress: None, applied_bytes: 0, restorable };
        *self.known.lock() = Some(known);
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.known.lock().is_some()
    }

    /// Notes a group's last applied entry, and returns whether the group is idle.
    pub(super) fn is_idle(&self, group: GroupId, applied: LogIndex) -> bool {
        let (latest, mut activity) = ((applied, Instant::now()), self.activity.lock());
        let seen = activity.entry(group).or_insert(latest);
        if seen.0 != applied {
            *seen = latest;
        }
        seen.1.elapsed() >= IDLE_AFTER
    }

    pub(super) fn advance(&self, progress: Progress, applied_bytes: u64) {
        // While the archiver catches up, the log since the next cut still counts as backlog.
        let order = |cut: &Cut| {
            let groups = cut.groups.iter();
            let orders =
                groups.filter_map(|(id, it)| Some(it.index.cmp(progress.indexes.get(id)?)));
            orders.fold(Ordering::Equal, Ordering::then)
        };
        let mut cuts = self.cuts.lock();
        cuts.retain(|(cut, _)| order(cut).is_ge());
        let next = cuts.iter().find(|(cut, _)| order(cut).is_gt());
        let applied_bytes = next.map_or(applied_bytes, |(_, bytes)| *bytes);
        drop(cuts);
        let mut known = self.known.lock();
        let Some(known) = known.as_mut() else { return };
        if progress.is_restorable {
            known.restorable = (Instant::now(), Duration::from_millis(progress.age_ms));
        }
        (known.progress, known.applied_bytes) = (Some(progress), applied_bytes);
    }

    /// Returns the number of waiting cuts. The oldest are dropped at the limit, which leaves a gap.
    pub(super) fn queue(&self, cut: Cut, applied_bytes: u64) -> usize {
        let mut cuts = self.cuts.lock();
        let count_max = CUTS_MAX.min(POSITIONS_MAX / cut.groups.len().max(1));
        cuts.push_back((cut, applied_bytes));
        let excess = cuts.len().saturating_sub(count_max);
        cuts.drain(..excess);
        cuts.len()
    }

    pub(super) fn next_cut(&self, until_ms: u64) -> Option<Cut> {
        let cuts = self.cuts.lock();
        let count = cuts.iter().take_while(|(cut, _)| cut.date_ms <= until_ms).count();
        cuts.get(count.saturating_sub(1)).map(|(cut, _)| cut.clone())
    }

    pub(super) fn discard_cuts(&self, until_ms: u64) {
        self.cuts.lock().retain(|(cut, _)| cut.date_ms > until_ms);
    }

    pub(crate) fn lag(&self) -> Option<Duration> {
        let (announced, age) = self.known.lock().as_ref()?.restorable;
        Some(announced.elapsed().saturating_add(age))
    }

    /// One of the archiver's problems.
    pub(crate) fn trouble(&self) -> Option<Box<str>> {
        self.problems.lock().values().next().map(|it| it.as_str().into())
    }

    pub(super) fn last_point(&self) -> Option<Bytes> {
        Some(self.known.lock().as_ref()?.progress.as_ref()?.point.clone())
    }

    /// A group's entry at the latest restore point.
    pub(crate) fn archived(&self, group: GroupId) -> Option<LogIndex> {
        self.known.lock().as_ref()?.progress.as_ref()?.indexes.get(&group).copied()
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
    use crate::archive::request::GroupState;

    #[test]
    fn queued_cuts_are_bounded_and_their_log_counts_as_backlog() {
        let (state, group) = (ArchiveState::default(), GroupId::new(2));
        state.enable(ByteSize::bytes(100));
        for date_ms in 1..=CUTS_MAX as u64 + 2 {
            let at =
                GroupState { index: LogIndex::new(date_ms), now_ms: 0, data_bytes: 0, flags: 0 };
            let cut = Cut { date_ms, groups: [(group, at)].into(), blocked: Duration::ZERO };
            assert!(state.queue(cut, date_ms) <= CUTS_MAX);
        }
        let next = |until_ms| state.next_cut(until_ms).map(|it| it.date_ms);
        assert_eq!([next(0), next(8)], [Some(3), Some(8)]);
        let indexes = [(group, LogIndex::new(8))].into();
        let progress = Progress { point: Bytes::new(), is_restorable: true, age_ms: 0, indexes };
        state.advance(progress, 9_000);
        let retained = |applied| state.retained_after(group, applied, u64::MAX);
        assert_eq!([retained(108), retained(109)], [Some(LogIndex::new(7)), None]);
        state.discard_cuts(8);
        assert_eq!(next(8), Some(9));
    }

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
