//! A leader whose disk is full or slow makes way.

use core::time::Duration;

use stdx::Instant;

use super::Group;
use crate::host::{Host, Notice};
use crate::slow_disk::{LogProgress, SlowDisk};

/// A hand-over for want of space that came to nothing is tried again after so long.
const FULL_PAUSE: Duration = Duration::from_secs(5);

/// What a group knows of its node's disk.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    slow: SlowDisk,
    /// No hand-over for want of space before this.
    full_rests_until: Instant,
}

impl<H: Host> Group<H> {
    /// Gives leadership away if this node's disk is full or much slower than the others', and somebody
    /// else can do more.
    pub(super) fn watch_disk(&mut self, now: Instant) -> bool {
        let full = self.host.is_disk_full();
        self.raft
            .set_disk_fit(!full && self.disk_watch.slow.is_fit(now));
        if !self.is_leader() {
            // The next reign begins anew.
            self.disk_watch.full_rests_until = Instant::EPOCH;
        }
        if !self.is_leader() || self.transferring {
            self.disk_watch.slow.forget();
            return false;
        }
        if full {
            return self.make_way(now);
        }
        self.host.set_alone(false);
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

    /// This leader takes no writes: somebody should who has space.
    fn make_way(&mut self, now: Instant) -> bool {
        let Some(better) = self.raft.better_disk() else {
            // Before anything of this term is committed nobody has said how its disk is.
            let is_known = self.raft.read_floor().is_some();
            self.host.set_alone(is_known);
            return false;
        };
        self.host.set_alone(false);
        if now < self.disk_watch.full_rests_until {
            return false;
        }
        self.disk_watch.full_rests_until = now.after(FULL_PAUSE);
        self.host.notice(Notice::FullDisk { to: better });
        self.transfer(now, Some(better), None);
        true
    }
}
