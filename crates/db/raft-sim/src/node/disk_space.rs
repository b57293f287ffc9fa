//! A disk that runs full.

use super::{NodeContext, RaftNode};

/// With less free space a node takes no writes, and others should lead.
pub const DISK_RESERVE: u64 = 64 << 10;

impl RaftNode {
    /// Lets the group know whether the disk is full; a change wakes it.
    pub(super) fn watch_disk(&mut self, context: &NodeContext<'_>) {
        let is_full = !has_room(context);
        if core::mem::replace(&mut self.group.host.is_disk_full, is_full) != is_full {
            self.group.raft.stir(context.now);
        }
    }
}

/// Writes are refused before the disk is really full.
pub(super) fn has_room(context: &NodeContext<'_>) -> bool {
    context.disk.free_bytes() >= DISK_RESERVE
}
