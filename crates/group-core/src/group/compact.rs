//! Log retention: how much already checkpointed log stays on disk, and how much stays in memory.
//!
//! A member that lags by more than the size of the data catches up faster from a snapshot.

use raft::LogBase;
use stdx::LogIndex;

use super::Group;
use crate::host::Host;

/// Entries that all have take one of so many parts of the cache: memory that is used again soon costs no page faults.
const CACHE_SPARE_PART: usize = 16;

impl<H: Host> Group<H> {
    /// The state machine is durable through an index: cuts the log, and tells where it begins if that has changed.
    pub fn compact(&mut self, through: LogIndex) -> Option<LogBase> {
        let point = self.compaction_point(through)?;
        self.raft.compact(point)
    }

    /// Keeps its part of the entries that a node has in memory, among so many groups. One that dozes needs none.
    pub fn share_log_cache(&mut self, groups: usize) {
        let share = match self.raft.dozes() {
            true => 0,
            false => self.raft.config().log_cache_bytes / groups,
        };
        self.raft.shrink_cache(share, share / CACHE_SPARE_PART);
    }

    /// Notes a place where the log may be cut, if the last one is far enough behind.
    pub(super) fn mark(&mut self, applied: LogIndex) {
        let is_far = |(_, bytes): &(_, u64)| self.applied_bytes - bytes >= self.config.mark_bytes;
        if self.marks.back().is_none_or(is_far) {
            self.marks.push_back((applied, self.applied_bytes));
        }
    }

    /// How far the log may be cut if the state machine is durable through `through`, so that
    /// followers that lag a little find what they need.
    fn compaction_point(&mut self, through: LogIndex) -> Option<LogIndex> {
        let keep = self.log_kept(through);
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

    /// How many bytes of log stay when it may be cut through an index.
    fn log_kept(&self, through: LogIndex) -> u64 {
        if self.host.is_disk_full() {
            return 0;
        }
        let keep = self.config.log_keep;
        let followers = self.raft.progress();
        if followers.iter().any(|peer| peer.matched < through) {
            // It is there, or will be back in a moment, and goes on where it was.
            return keep;
        }
        keep.min(self.host.data_bytes())
    }
}
