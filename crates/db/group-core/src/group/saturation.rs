//! Backpressure for a state machine that is written faster than its disk can absorb.
//!
//! The loop never blocks on that disk, because the node would stop responding. Instead, a leader
//! stops proposing until there is room, which slows writers down. A follower delays applying
//! committed entries, but keeps appending and acknowledging new ones, up to a limit. Beyond it, the
//! follower drops them as a network might. It then lags as its leader sees it, and its log stays
//! bounded.

use core::time::Duration;
use std::collections::VecDeque;

use raft::{Committed, Message};
use stdx::{Instant, LogIndex, NodeId};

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

/// The entries that a follower has received since its start, and has yet to apply.
#[derive(Debug, Default)]
pub(super) struct Unapplied {
    /// The last index and the bytes of each run of them.
    runs: VecDeque<(LogIndex, u64)>,
    bytes: u64,
}

impl Unapplied {
    fn add(&mut self, last: LogIndex, bytes: u64, run_bytes: u64) {
        self.bytes += bytes;
        match self.runs.back_mut() {
            Some(run) if run.1 < run_bytes => *run = (last, run.1 + bytes),
            _ => self.runs.push_back((last, bytes)),
        }
    }

    fn remove_through(&mut self, applied: LogIndex) {
        while let Some((_, bytes)) = self.runs.pop_front_if(|(last, _)| *last <= applied) {
            self.bytes -= bytes;
        }
    }
}

impl<H: Host> Group<H> {
    /// Handles a message from another replica.
    pub fn on_message(&mut self, now: Instant, from: NodeId, message: Message) {
        let bytes = match &message {
            Message::AppendEntries(append) => append.entries.encoded_len() as u64,
            _ => 0,
        };
        let (applied, last) = (self.raft.applied(), self.raft.last_index());
        self.unapplied.remove_through(applied);
        // Entries that are not committed may need a later one in order to commit.
        let can_apply = self.raft.committed() > applied;
        if bytes > 0 && can_apply && self.unapplied.bytes >= self.config.unapplied_bytes_max {
            return;
        }
        self.raft.on_message(now, from, message);
        if bytes > 0 && self.raft.last_index() > last {
            self.unapplied.add(self.raft.last_index(), bytes, self.config.mark_bytes);
        }
    }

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
