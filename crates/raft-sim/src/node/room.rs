//! What a driver does about a disk that runs full.

use raft::ProposeError;

use super::{NodeContext, RaftNode};

/// With less free space a driver takes no writes, and others should lead.
pub const DISK_RESERVE: u64 = 64 << 10;

impl RaftNode {
    /// Says whether this node should lead with its disk; if it does and shouldn't, it hands over to one
    /// that can do more.
    pub(super) fn watch_disk(&mut self, context: &NodeContext<'_>) {
        let fit = check_room(context).is_ok();
        self.raft.set_disk_fit(fit);
        if !fit {
            self.raft.stir(context.now);
        }
        let better = if fit { None } else { self.raft.better_disk() };
        if better.is_some() {
            // A refusal says that it is under way.
            let _refused = self.raft.transfer_leadership(context.now, better);
        }
    }
}

/// Refuses writes before the disk is really full.
pub(super) fn check_room(context: &NodeContext<'_>) -> Result<(), ProposeError> {
    if context.disk.free_bytes() >= DISK_RESERVE {
        return Ok(());
    }
    Err(ProposeError::Overloaded {
        bytes: 0,
        bytes_max: 0,
    })
}
