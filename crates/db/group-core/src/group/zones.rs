//! Transfers leadership to a more preferred zone.

use core::time::Duration;

use raft::Preference;
use stdx::Instant;

use super::Group;
use crate::host::{Host, Notice};

/// How often a leader checks for a better placed voter.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// A leader's state for the transfer to a preferred zone.
#[derive(Debug, Default)]
pub(super) struct ZoneTransfer {
    preference: Preference,
    look_at: Instant,
}

impl<H: Host> Group<H> {
    /// Transfers leadership to a voter in a more preferred zone that has been healthy for long
    /// enough. The leader's heartbeats ensure that this is called often.
    pub(super) fn check_zones(&mut self, now: Instant) {
        if !self.is_leader() || now < self.zone_transfer.look_at {
            return;
        }
        self.zone_transfer.look_at = now.after(CHECK_PERIOD);
        let members = self.raft.membership();
        if members.zones.preferred.is_empty() || self.transferring {
            return;
        }
        let better = self.zone_transfer.preference.look(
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
