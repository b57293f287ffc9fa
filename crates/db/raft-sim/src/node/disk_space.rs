//! Handling of a full disk.

use super::{NodeContext, RaftNode};

/// With less free space, a node refuses writes and should give up leadership.
pub const DISK_RESERVE: u64 = 64 << 10;

impl RaftNode {
    /// Reports to the group whether the disk is full. A change wakes the group.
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
