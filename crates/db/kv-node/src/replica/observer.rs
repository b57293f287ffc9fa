//! What the replicas tell the layers above them, and what they ask of those.

use core::sync::atomic::AtomicU32;
use core::time::Duration;
use std::sync::Arc;

use kv_core::Effects;
use stdx::{GroupId, LogIndex};

use crate::replica::state::Replica;

/// The rest of the node, as its replicas see it. The Raft thread calls it, so no method may block.
pub(crate) trait Observer: Send + Sync {
    /// A replica has applied an entry with these effects.
    fn effects_applied(&self, effects: &Effects);

    /// The system records of the home group or of group 0 may have changed.
    fn system_applied(&self, replica: &Replica);

    /// An entry has taken long to execute.
    fn long_entry(&self, replica: &Replica, index: LogIndex, payload: &[u8], took: Duration);

    /// Selects the keyspace events that the engines record.
    fn event_bits(&self) -> Arc<AtomicU32>;

    /// Whether keys are in several groups.
    fn is_sharded(&self) -> bool;

    /// The entry after which a group's log must be retained, if `spare_bytes` of disk are free.
    fn log_retained_after(
        &self,
        group: GroupId,
        applied_bytes: u64,
        spare_bytes: u64,
    ) -> Option<LogIndex>;
}
