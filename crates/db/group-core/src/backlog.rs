//! Decides whether a follower has fallen behind with applying its log.
//!
//! A follower acknowledges entries before it applies them, so its leader cannot tell. Under load it
//! always lacks a few, so only the age of the oldest one proves anything. Its own commit index
//! never passes the end of its log, so a follower that stores slowly needs the leader's.

use core::time::Duration;

use raft::Message;
use stdx::{Instant, LogIndex};

/// A follower is behind once an entry has waited for this long.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// While a long command runs, its group commits little, and every replica waits alike.
const ENTRIES_IN_FLIGHT_MAX: u64 = 64;

/// The committed entries that a replica has yet to apply.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// A commit index that is not applied yet, and when it was seen.
    goal: Option<(LogIndex, Instant)>,
    entries: Option<u64>,
    leader_commit: LogIndex,
}

impl Backlog {
    /// Notes the commit index that a message shows.
    pub fn hear(&mut self, message: &Message) {
        let commit = match message {
            Message::AppendEntries(append) => append.commit,
            Message::InstallSnapshot(install) => install.base.index,
            _ => return,
        };
        self.leader_commit = self.leader_commit.max(commit);
    }

    /// The highest commit index that a leader has sent.
    #[must_use]
    pub const fn leader_commit(&self) -> LogIndex {
        self.leader_commit
    }

    /// Records the replica's state. Call it about once a second.
    pub fn observe(&mut self, now: Instant, committed: LogIndex, applied: LogIndex) {
        let entries = committed.distance_from(applied);
        // One that was behind stays so until it has nearly all entries.
        let was_behind = self.entries.is_some();
        self.goal = self.goal.filter(|(goal, _)| applied < *goal).or(Some((committed, now)));
        let is_late = self.goal.is_some_and(|(_, seen)| now.since(seen) >= WAIT_MAX);
        self.entries =
            ((is_late || was_behind) && entries > ENTRIES_IN_FLIGHT_MAX).then_some(entries);
    }

    /// The entries that it lacks, if it is behind.
    #[must_use]
    pub const fn entries(&self) -> Option<u64> {
        self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after each second.
    fn verdicts<const N: usize>(states: [(u64, u64); N]) -> [Option<u64>; N] {
        let (mut backlog, mut now) = (Backlog::default(), Instant::EPOCH);
        states.map(|(committed, applied)| {
            now = now.after(Duration::from_secs(1));
            backlog.observe(now, LogIndex::new(committed), LogIndex::new(applied));
            backlog.entries()
        })
    }

    #[test]
    fn only_a_lasting_backlog_counts() {
        let busy = [(900, 100), (1_900, 1_100), (2_900, 2_100), (3_900, 3_100), (4_900, 4_100)];
        assert_eq!(verdicts(busy), [None; 5]);
        assert_eq!(verdicts([(108, 100); 6]), [None; 6], "a long command");
        let slow =
            [(900, 100), (1_900, 200), (2_900, 300), (3_900, 400), (3_900, 1_000), (3_900, 3_900)];
        assert_eq!(verdicts(slow), [None, None, None, Some(3_500), Some(2_900), None]);
    }
}
