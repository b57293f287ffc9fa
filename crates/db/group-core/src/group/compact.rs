//! Log retention: how much already checkpointed log stays on disk, and how much stays in memory.
//!
//! A member that lags by more than the size of the data catches up faster from a snapshot.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use raft::{LogBase, PeerProgress, ProgressState};
use stdx::{Instant, LogIndex, NodeId};

use super::Group;
use crate::config::Config;
use crate::host::Host;

/// Fully replicated entries get this fraction of the cache: memory that is reused soon causes no
/// page faults.
const CACHE_SPARE_PART: usize = 16;

/// Fully replicated entries leave the cache after one to two of these periods. They lie scattered
/// among what a burst of writes has freed, so 4 MiB of them keep up to 25 MB resident.
const CACHE_SPARE_PERIOD: Duration = Duration::from_secs(1);

/// The size of the applied log, and the followers that still need it.
pub(super) struct Retention {
    /// Bytes of all entries applied since the start.
    pub(super) applied_bytes: u64,
    /// Applied indexes with the bytes applied until then, every [`Config::mark_bytes`]: the
    /// possible compaction points.
    marks: VecDeque<(LogIndex, u64)>,
    /// The followers that have needed a snapshot and still lag, each with its last message at the
    /// previous compaction.
    resyncing: BTreeMap<NodeId, Instant>,
    /// When the log cache was last aged, and the applied bytes then.
    cache_aged: (Instant, u64),
}

impl Retention {
    pub(super) fn new(applied: LogIndex) -> Self {
        Self {
            applied_bytes: 0,
            resyncing: BTreeMap::new(),
            marks: VecDeque::from([(applied, 0)]),
            cache_aged: (Instant::EPOCH, 0),
        }
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.marks.iter().is_sorted(), "compaction points follow the log");
        let last = self.marks.back().map_or(0, |(_, bytes)| *bytes);
        assert!(last <= self.applied_bytes, "a compaction point was applied");
    }

    /// A snapshot has replaced the log through `index`.
    pub(super) fn on_installed(&mut self, index: LogIndex) {
        self.marks.clear();
        self.marks.push_back((index, self.applied_bytes));
    }

    /// Records a compaction point, if the last one is far enough behind.
    pub(super) fn mark(&mut self, applied: LogIndex, config: &Config) {
        let is_far = |(_, bytes): &(_, u64)| self.applied_bytes - bytes >= config.mark_bytes;
        if self.marks.back().is_none_or(is_far) {
            self.marks.push_back((applied, self.applied_bytes));
        }
    }

    /// How far the log may be compacted when the state machine is durable through `through`,
    /// retaining `keep` bytes.
    fn compaction_point(&mut self, through: LogIndex, keep: u64) -> Option<LogIndex> {
        let mut point = None;
        while let Some((index, bytes)) = self.marks.front()
            && *index <= through
            && self.applied_bytes - bytes >= keep
        {
            point = Some(*index);
            self.marks.pop_front();
        }
        point
    }

    /// Whether a follower receives a snapshot or the entries after it, and has been heard since the
    /// previous call.
    fn is_resyncing(&mut self, followers: &[PeerProgress], through: LogIndex) -> bool {
        let before = core::mem::take(&mut self.resyncing);
        let mut is_live = false;
        for peer in followers.iter().filter(|peer| peer.matched < through) {
            let contact = before.get(&peer.id);
            if contact.is_some() || peer.state == ProgressState::Snapshot {
                is_live |= contact.is_none_or(|contact| *contact < peer.last_heard);
                self.resyncing.insert(peer.id, peer.last_heard);
            }
        }
        is_live
    }
}

impl<H: Host> Group<H> {
    /// Compacts the log once the state machine is durable through an index. Returns the log's new
    /// base, if it has changed.
    pub fn compact(&mut self, through: LogIndex) -> Option<LogBase> {
        let keep = self.log_kept(through);
        let point = self.retention.compaction_point(through, keep)?;
        self.raft.compact(point)
    }

    /// Limits the in-memory log to this group's share among `groups`. A quiesced group needs none.
    pub fn share_log_cache(&mut self, groups: usize) {
        let share = match self.raft.is_quiesced() {
            true => 0,
            false => self.raft.config().log_cache_bytes / groups,
        };
        self.raft.shrink_cache(share, share / CACHE_SPARE_PART);
    }

    /// Drops the cached entries that were applied over a second ago and that no member is known to
    /// need. Cheap; call it after every iteration.
    pub fn age_log_cache(&mut self, now: Instant) {
        let (aged, bytes_then) = self.retention.cache_aged;
        if now < aged.after(CACHE_SPARE_PERIOD) {
            return;
        }
        self.retention.cache_aged = (now, self.retention.applied_bytes);
        let recent =
            usize::try_from(self.retention.applied_bytes - bytes_then).unwrap_or(usize::MAX);
        self.raft.shrink_cache(usize::MAX, recent);
    }

    /// The bytes of log to retain when it may be compacted through an index.
    fn log_kept(&mut self, through: LogIndex) -> u64 {
        if self.host.is_disk_full() {
            return 0;
        }
        let keep = self.config.log_keep;
        let followers = self.raft.progress();
        if self.retention.is_resyncing(&followers, through) {
            // Otherwise a transfer that outlasts `keep` bytes of writes would repeat for ever.
            return keep.max(self.host.data_bytes());
        }
        if followers.iter().any(|peer| peer.matched < through) {
            // The follower is up, or will be back soon and resume where it was.
            return keep;
        }
        keep.min(self.host.data_bytes())
    }
}
