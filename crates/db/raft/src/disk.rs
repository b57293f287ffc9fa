//! Keeps leadership away from nodes with an unhealthy disk.
//!
//! There are two cases. If a write stalls, the core detects it, transfers leadership and does not
//! campaign (trap 17 in `TRAPS.md`). If the disk is full or slow, the driver reports it
//! ([`crate::Raft::set_disk_fit`]).
//!
//! In the second case the node may still lead, since it can serve reads, but it must not beat a
//! healthier node. It skips the first election timeout. At the second, it requests pre-votes while
//! understating its log by one entry: nodes with an equal log refuse and can win themselves, while
//! nodes with a shorter log agree. Only at the third does it report its real log. As leader, it
//! transfers leadership as soon as it knows a voter with a healthy disk
//! ([`crate::Raft::better_disk`]).

mod roles;

use stdx::{LogIndex, Term};

use crate::node::Node;

/// The maximum lag of a successor, in entries. It catches up before it takes over.
const LAG_MAX: u64 = 1_000;

/// The health of this node's disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskHealth {
    /// A write has been in flight for too long.
    pub(crate) stalled: bool,
    /// The driver reports the disk as unfit for a leader.
    pub(crate) unfit: bool,
    /// The number of consecutive election timeouts since then.
    chances: u32,
}

/// What a node with an unfit disk does at an election timeout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ElectionPolicy {
    Wait,
    Understate,
    Campaign,
}

impl DiskHealth {
    /// Called once a leader is known.
    pub(crate) const fn forget_chances(&mut self) {
        self.chances = 0;
    }

    const fn election_policy(self) -> ElectionPolicy {
        if !self.unfit {
            return ElectionPolicy::Campaign;
        }
        match self.chances % 3 {
            1 => ElectionPolicy::Wait,
            2 => ElectionPolicy::Understate,
            _ => ElectionPolicy::Campaign,
        }
    }

    /// Called at an election timeout. Returns whether this node skips the election.
    pub(crate) const fn lets_others_campaign(&mut self) -> bool {
        self.chances = self.chances.wrapping_add(1);
        matches!(self.election_policy(), ElectionPolicy::Wait)
    }
}

impl Node {
    /// The last index and term that this node reports in pre-vote requests.
    pub(crate) fn stated_end(&self) -> (LogIndex, Term) {
        let (index, term) = (self.log.last_index(), self.log.last_term());
        if self.disk.election_policy() == ElectionPolicy::Understate {
            (index.previous(), term)
        } else {
            (index, term)
        }
    }

    /// Whether a write has been in flight for too long.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        let since = self.persister.waiting_since();
        since.is_some_and(|since| self.now.since(since) >= self.config.disk_stall_timeout)
    }

    /// An idle leader must also notice a dead disk.
    pub(crate) fn probe_disk(&mut self) {
        let interval = self.config.disk_probe_interval;
        if interval.is_some_and(|interval| self.persister.idle(self.now) >= interval) {
            self.persister.hard_state_changed();
        }
    }
}
