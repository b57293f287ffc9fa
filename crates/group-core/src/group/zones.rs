//! Transfers leadership to a more preferred zone.

use core::time::Duration;

use raft::Preference;
use stdx::Instant;

use super::Group;
use crate::host::{Host, Notice};

/// How often a leader looks whether another one is better placed.
const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// What a leader knows of better placed voters.
#[derive(Debug, Default)]
pub(super) struct Seeker {
    preference: Preference,
    look_at: Instant,
}

impl<H: Host> Group<H> {
    /// Hands over to a voter in a more preferred zone that has been there for long enough. The
    /// heartbeats of a leader see to it that this is called often.
    pub(super) fn look_for_better(&mut self, now: Instant) {
        if !self.is_leader() || now < self.seeker.look_at {
            return;
        }
        self.seeker.look_at = now.after(LOOK_PERIOD);
        let members = self.raft.membership();
        if members.zones.preferred.is_empty() || self.transferring {
            return;
        }
        let better = self.seeker.preference.look(
            now,
            self.raft.id(),
            members,
            &self.raft.progress(),
            self.raft.config().election_timeout_min,
            self.config.preference_patience,
        );
        let Some(to) = better else { return };
        let result = self.raft.transfer_leadership(now, Some(to));
        self.transferring = result.is_ok();
        self.host.notice(Notice::BetterZone { to, result });
    }
}
