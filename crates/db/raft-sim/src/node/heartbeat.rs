//! Node heartbeats, which let a group quiesce.

use raft::NodeHeartbeat;
use stdx::NodeId;

use super::{NodeContext, RaftNode};
use crate::wire::Packet;

impl RaftNode {
    pub(super) fn on_heartbeat(
        &mut self,
        context: &NodeContext<'_>,
        from: NodeId,
        heartbeat: &NodeHeartbeat,
    ) {
        if let Some(heartbeats) = &mut self.heartbeats {
            heartbeats.on_heartbeat(context.now, from, heartbeat);
        }
    }

    /// Sends this node's heartbeat if it is due, and passes liveness events to the group.
    pub(super) fn pump_heartbeats(&mut self, context: &mut NodeContext<'_>) {
        let Some(heartbeats) = &mut self.heartbeats else {
            return;
        };
        if let Some(heartbeat) = heartbeats.on_timeout(context.now) {
            for to in &self.config.heartbeats_to {
                context.send(*to, Packet::of_heartbeat(&heartbeat));
            }
            self.keepalives.heartbeat = Some(heartbeat);
        }
        while let Some((_, event)) = heartbeats.poll_event() {
            self.group.raft.on_liveness_event(context.now, event);
        }
    }
}
