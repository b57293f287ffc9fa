//! Former names of public items.

use stdx::{GroupId, Instant, NodeId};

use crate::{LivenessEvent, NodeHeartbeat, NodeHeartbeats, Raft};

#[doc(hidden)]
#[deprecated(note = "renamed to `NodeHeartbeat`")]
pub type Pulse = NodeHeartbeat;

#[doc(hidden)]
#[deprecated(note = "renamed to `NodeHeartbeats`")]
pub type Pulses = NodeHeartbeats;

// A type alias could be deprecated, but its variants could not be imported.
#[doc(hidden)]
pub use crate::LivenessEvent as Tiding;

#[doc(hidden)]
#[deprecated(note = "renamed to `QUIESCE_ELECTION_TIMEOUTS`")]
pub const DOZE_ELECTION_TIMEOUTS: u32 = crate::limits::QUIESCE_ELECTION_TIMEOUTS;

impl NodeHeartbeats {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `on_heartbeat`")]
    pub fn on_pulse(&mut self, now: Instant, from: NodeId, heartbeat: &NodeHeartbeat) {
        self.on_heartbeat(now, from, heartbeat);
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `poll_event`")]
    pub fn poll_tiding(&mut self) -> Option<(GroupId, LivenessEvent)> {
        self.poll_event()
    }
}

impl Raft {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_quiesced`")]
    #[must_use]
    pub fn dozes(&self) -> bool {
        self.is_quiesced()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `on_liveness_event`")]
    pub fn on_tiding(&mut self, now: Instant, event: LivenessEvent) {
        self.on_liveness_event(now, event);
    }
}
