//! Backpressure for a state machine that is written faster than its disk can absorb.
//!
//! The loop never blocks on that disk, because the node would stop responding. Instead, a leader
//! stops proposing until there is room, which slows writers down. A follower delays applying
//! committed entries, but keeps appending and acknowledging new ones.

use core::time::Duration;

use raft::Committed;
use stdx::Instant;

use super::Group;
use crate::host::Host;

/// How often the host is polled for room.
const CHECK_PERIOD: Duration = Duration::from_millis(5);

/// The state machine has no room for more changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Saturation {
    pub(super) since: Instant,
    pub(super) look_at: Instant,
}

impl<H: Host> Group<H> {
    /// Entries to [apply](Self::apply) now.
    pub fn poll_committed(&mut self) -> Option<Committed> {
        // A leader keeps applying: it has proposed little, and clients are waiting for it.
        if self.task_began.is_some() || self.saturation.is_some() && !self.is_leader() {
            return None;
        }
        self.raft.poll_committed()
    }

    /// Asks the host whether it has room.
    pub(super) fn check_room(&mut self, now: impl FnOnce() -> Instant) {
        self.saturation = self.host.is_saturated().then(|| {
            let now = now();
            Saturation {
                since: self.saturation.map_or(now, |it| it.since),
                look_at: now.after(CHECK_PERIOD),
            }
        });
    }
}
