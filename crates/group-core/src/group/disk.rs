//! Transfers leadership when the leader's disk is full or slow, or its node is partitioned.

use core::time::Duration;

use stdx::{Instant, NodeId};

use super::Group;
use crate::host::{Host, Notice};
use crate::slow_disk::{LogProgress, SlowDisk};

/// A hand-over that came to nothing is tried again after so long.
const WAY_PAUSE: Duration = Duration::from_secs(5);

/// What a group knows of its node's disk.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    slow: SlowDisk,
    /// It doesn't make way before this.
    stays_until: Instant,
    /// See [`crate::Contact`].
    is_cut_off: bool,
}

impl<H: Host> Group<H> {
    /// Says whether this node [is cut off](crate::Contact): then others lead, if any is not.
    pub const fn set_cut_off(&mut self, is_cut_off: bool) {
        self.disk_watch.is_cut_off = is_cut_off;
    }

    /// Gives leadership away if this node's disk is full or much slower than the others', or it is cut off, and somebody
    /// else can do more.
    pub(super) fn watch_disk(&mut self, now: Instant) -> bool {
        let (full, is_cut_off) = (self.host.is_disk_full(), self.disk_watch.is_cut_off);
        let keeps_up = self.saturation.is_none() && self.disk_watch.slow.is_fit(now);
        self.raft.set_disk_fit(!full && !is_cut_off && keeps_up);
        if !self.is_leader() {
            // The next reign begins anew.
            self.disk_watch.stays_until = Instant::EPOCH;
        }
        if !self.is_leader() || self.transferring {
            self.disk_watch.slow.forget();
            return false;
        }
        if full {
            let better = self.raft.better_disk();
            // Before anything of this term is committed nobody has said how its disk is.
            let is_known = self.raft.read_floor().is_some();
            self.host.set_alone(better.is_none() && is_known);
            return better.is_some_and(|to| self.make_way(now, to, Notice::FullDisk { to }));
        }
        self.host.set_alone(false);
        if is_cut_off && let Some(to) = self.raft.better_disk() {
            return self.make_way(now, to, Notice::CutOff { to });
        }
        let log = LogProgress {
            last: self.raft.last_index(),
            durable: self.raft.durable(),
            committed: self.raft.committed(),
        };
        if !self.disk_watch.slow.look(now, log) {
            return false;
        }
        self.host.notice(Notice::SlowDisk);
        self.transfer(now, None, None);
        true
    }

    /// Hands over, unless that was just tried.
    fn make_way(&mut self, now: Instant, to: NodeId, why: Notice<'_>) -> bool {
        if now < self.disk_watch.stays_until {
            return false;
        }
        self.disk_watch.stays_until = now.after(WAY_PAUSE);
        self.host.notice(why);
        self.transfer(now, Some(to), None);
        true
    }
}
