//! Detects that a node is partitioned from the leader of the group that all nodes belong to.
//!
//! Such a node may still reach the others and keep leading other groups. But it receives no
//! configuration updates and cannot migrate slots, and clients of the unreachable node have no
//! route to its groups. So it transfers their leadership.

use core::time::Duration;

use stdx::Instant;

/// A node's contact with that leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contact {
    lost: Option<Instant>,
    is_cut_off: bool,
}

impl Contact {
    /// Records whether a leader is known. An election is assumed to end within the longest timeout.
    /// Returns whether [`Self::is_cut_off`] has changed.
    pub fn look(&mut self, now: Instant, has_leader: bool, election_timeout: Duration) -> bool {
        self.lost = (!has_leader).then(|| self.lost.unwrap_or(now));
        let is_long = |lost| now.since(lost) >= election_timeout;
        let is_cut_off = self.lost.is_some_and(is_long);
        core::mem::replace(&mut self.is_cut_off, is_cut_off) != is_cut_off
    }

    /// Whether no leader has been known for long. If there is no leader at all, every node reports
    /// this, so none is preferred.
    #[must_use]
    pub const fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_is_no_partition() {
        let (mut contact, timeout) = (Contact::default(), Duration::from_secs(2));
        for (ms, has_leader, changes, is_cut_off) in [
            (0, false, false, false),
            (1_999, false, false, false),
            (2_000, true, false, false),
            (3_000, false, false, false),
            (5_000, false, true, true),
            (9_000, false, false, true),
            (9_001, true, true, false),
        ] {
            let now = Instant::EPOCH.after(Duration::from_millis(ms));
            assert_eq!(contact.look(now, has_leader, timeout), changes, "{ms}");
            assert_eq!(contact.is_cut_off(), is_cut_off, "{ms}");
        }
    }
}
