//! How a member reacts to a stalled or full disk, by role.

use stdx::NodeId;

use super::LAG_MAX;
use crate::event::{Event, RoleReason};
use crate::node::Node;
use crate::raft::Raft;
use crate::role::Role;

impl Raft {
    /// Sets whether this node's disk is fit for a leader. If not, the node leaves elections to
    /// members that can win them, and leaders prefer other targets for a transfer.
    pub const fn set_disk_fit(&mut self, fit: bool) {
        self.node.disk.unfit = !fit;
        if fit {
            self.node.disk.forget_chances();
        }
    }

    /// A voter to transfer leadership to, because this leader's disk is unfit: one that has
    /// persisted an entry of this term and does not report an unfit disk.
    #[must_use]
    pub fn better_disk(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let last = self.node.log.last_index();
        let better = leader.peers.iter().filter(|peer| {
            peer.seat.incoming
                && !peer.unfit
                && peer.matched >= leader.term_start
                && last.distance_from(peer.matched) <= LAG_MAX
                && self.node.now.since(peer.last_contact) < self.node.config.election_timeout_min
        });
        better.max_by_key(|peer| (peer.matched, core::cmp::Reverse(peer.id))).map(|peer| peer.id)
    }
}

impl Role {
    /// Detects an unresponsive disk (trap 17), so that another member can lead.
    pub(crate) fn check_disk(&mut self, node: &mut Node) {
        let Some(since) = node.persister.waiting_since() else {
            return;
        };
        if node.disk.stalled || !node.is_disk_stalled() {
            return;
        }
        node.disk.stalled = true;
        node.emit(Event::DiskStalled { since });
        if let Self::Leader(leader) = self
            && leader.start_transfer(node, None).is_err()
        {
            self.step_down(node, RoleReason::DiskStalled);
        }
    }
}
