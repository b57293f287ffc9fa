//! Hands out committed entries, and takes entries that were read from disk.

use stdx::Instant;

use super::{Committed, Fetched};
use crate::entry::{Entries, Entry};
use crate::raft::Raft;
use crate::role::Role;

impl Raft {
    /// The answer to a [`crate::Fetch`].
    ///
    /// # Panics
    ///
    /// When storage returns other entries than it was given.
    pub fn on_entries_fetched(&mut self, now: Instant, fetched: Fetched) {
        self.node.advance_clock(now);
        if self.node.fetches.applying != Some(fetched.id) {
            if let Role::Leader(leader) = &mut self.role {
                leader.on_entries_fetched(&mut self.node, fetched);
            }
            return;
        }
        self.node.fetches.applying = None;
        let next = self.node.handed.next();
        let fits = |entries: &Vec<Entry>| entries.first().is_some_and(|first| first.index == next);
        self.node.fetches.fetched = fetched.entries.filter(fits);
    }

    /// The next entries to apply: committed, durable here, and each returned exactly once.
    ///
    /// # Panics
    ///
    /// When storage returned other entries than it was given.
    pub fn poll_committed(&mut self) -> Option<Committed> {
        let node = &mut self.node;
        let to = node.commit.min(node.persister.durable());
        let from = node.handed.next();
        if from > to || node.snapshots.is_installing() {
            return None;
        }
        let entries = match node.fetches.fetched.take() {
            Some(entries) => Entries::from(entries),
            None if from >= node.log.cached_from() => {
                node.log.run(from, to, node.config.apply_bytes_max)
            }
            None => {
                if node.fetches.applying.is_none() {
                    let to = to.min(node.log.cached_from().previous());
                    let bytes_max = node.config.apply_bytes_max;
                    node.fetches.applying = Some(node.fetches.ask(from, to, bytes_max));
                }
                return None;
            }
        };
        for entry in &entries {
            node.handed = node.handed.next();
            assert_eq!(entry.index, node.handed, "entries are applied in order");
            assert!(entry.index <= node.commit, "only what is committed is applied");
            debug_assert_eq!(
                node.log.term_at(entry.index),
                Some(entry.term),
                "storage returns the entries it was given"
            );
        }
        Some(Committed { entries })
    }
}
