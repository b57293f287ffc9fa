//! Transfers leadership when the leader's disk is full or slow, or its node is partitioned.

use core::time::Duration;

use stdx::{Instant, NodeId};

use super::Group;
use crate::host::{Host, Notice};
use crate::slow_disk::{LogProgress, SlowDisk};

/// The pause before a failed transfer is retried.
const TRANSFER_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A group's view of its node's health.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    slow: SlowDisk,
    /// No transfer before this time.
    stays_until: Instant,
    /// See [`crate::Contact`].
    is_cut_off: bool,
}

impl<H: Host> Group<H> {
    /// Records whether this node [is partitioned](crate::Contact). If so, it yields leadership to a
    /// node that is not.
    pub const fn set_cut_off(&mut self, is_cut_off: bool) {
        self.disk_watch.is_cut_off = is_cut_off;
    }

    /// The driver has been busy until now, which says nothing about the peers or the disk.
    pub fn on_pause(&mut self, now: Instant) {
        self.raft.on_pause(now);
        self.disk_watch.slow.forget();
    }

    /// Transfers leadership to a healthier voter if this node's disk is full or much slower than
    /// the others', or if the node is partitioned.
    pub(super) fn watch_disk(&mut self, now: Instant) -> bool {
        let (full, is_cut_off) = (self.host.is_disk_full(), self.disk_watch.is_cut_off);
        let task_age = self.task_began.map_or(Duration::ZERO, |began| now.since(began));
        let stall = self.raft.config().disk_stall_timeout;
        let keeps_up =
            self.saturation.is_none() && task_age < stall && self.disk_watch.slow.is_fit(now);
        self.raft.set_disk_fit(!full && !is_cut_off && keeps_up);
        if !self.is_leader() {
            // The next term as leader starts without a pause.
            self.disk_watch.stays_until = Instant::EPOCH;
        }
        if !self.is_leader() || self.transferring {
            self.disk_watch.slow.forget();
            return false;
        }
        if full {
            let better = self.raft.better_disk();
            // Followers report their disks only once an entry of this term has committed.
            let is_known = self.raft.read_floor().is_some();
            self.host.set_alone(better.is_none() && is_known);
            return better
                .is_some_and(|to| self.yield_leadership(now, to, Notice::FullDisk { to }));
        }
        self.host.set_alone(false);
        if is_cut_off && let Some(to) = self.raft.better_disk() {
            return self.yield_leadership(now, to, Notice::CutOff { to });
        }
        // By now, the followers for which the same entries are just as long have reported that.
        if task_age / 2 >= stall
            && let Some(to) = self.raft.better_disk()
        {
            return self.yield_leadership(now, to, Notice::SlowDisk);
        }
        let log = LogProgress {
            last: self.raft.last_index(),
            durable: self.raft.durable(),
            committed: self.raft.committed(),
        };
        if !self.disk_watch.slow.observe(now, log) {
            return false;
        }
        self.host.notice(Notice::SlowDisk);
        self.transfer(now, None, None);
        true
    }

    /// Starts a transfer, unless one was just tried.
    fn yield_leadership(&mut self, now: Instant, to: NodeId, why: Notice<'_>) -> bool {
        if now < self.disk_watch.stays_until {
            return false;
        }
        self.disk_watch.stays_until = now.after(TRANSFER_RETRY_PAUSE);
        self.host.notice(why);
        self.transfer(now, Some(to), None);
        true
    }
}
