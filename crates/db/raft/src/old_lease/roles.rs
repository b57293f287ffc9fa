//! What a candidate concludes about earlier leases.

use core::time::Duration;

use stdx::{Instant, NodeId};

use crate::election::Candidate;
use crate::limits::LEASE_MAX;
use crate::node::Node;

impl Candidate {
    /// The time from which a newly elected leader may commit; now or earlier if it need not wait.
    pub(crate) fn old_leases_end(&self, node: &Node) -> Instant {
        let longest = node.policies().longest_lease();
        let own = node.now.after(node.old_lease(longest, self.ticket));
        let reported = self.old_lease_until.max(own);
        if self.void() { reported } else { reported.max(node.log_lease_end()) }
    }

    /// Records the remaining time of old leases that a voter reported to this candidate.
    pub(crate) fn note_old_lease(&mut self, node: &Node, from: NodeId, remaining: Duration) {
        let until = node.now.after(remaining.min(LEASE_MAX));
        if !remaining.is_zero() && !self.votes.iter().any(|&(id, _)| id == from) {
            self.old_lease_until = self.old_lease_until.max(until);
        }
    }
}
