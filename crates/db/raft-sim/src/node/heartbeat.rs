//! Node heartbeats, which let a group quiesce.

use raft::Pulse;
use stdx::NodeId;

use super::{NodeContext, RaftNode};
use crate::wire::Packet;

impl RaftNode {
    pub(super) fn on_pulse(&mut self, context: &NodeContext<'_>, from: NodeId, pulse: &Pulse) {
        if let Some(pulses) = &mut self.pulses {
            pulses.on_pulse(context.now, from, pulse);
        }
    }

    /// Sends this node's heartbeat if it is due, and passes liveness events to the group.
    pub(super) fn pump_heartbeats(&mut self, context: &mut NodeContext<'_>) {
        let Some(pulses) = &mut self.pulses else {
            return;
        };
        if let Some(pulse) = pulses.on_timeout(context.now) {
            for to in &self.config.pulses_to {
                context.send(*to, Packet::of_heartbeat(&pulse));
            }
        }
        while let Some((_, tiding)) = pulses.poll_tiding() {
            self.group.raft.on_tiding(context.now, tiding);
        }
    }
}
