//! Asynchronous reads of entries that are no longer in memory.
//!
//! The core never reads a disk. When a follower, or the state machine after a restart, needs
//! entries that have left the cache, the core requests them and continues. The response may be
//! late, partial or missing, or may report that the entries are compacted.

use std::collections::VecDeque;

use stdx::{Instant, LogIndex};

use crate::entry::{Entries, Entry};
use crate::raft::Raft;
use crate::role::Role;

/// Identifies a [`Fetch`].
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct FetchId(pub u64);

/// A request to read entries from storage. All of them are covered by the last [`crate::Durable`]
/// that the core received.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fetch {
    /// The id to repeat in the response.
    pub id: FetchId,
    /// The first entry wanted.
    pub from: LogIndex,
    /// The last entry wanted, included.
    pub to: LogIndex,
    /// The size limit of the response, which must still have at least one entry.
    pub bytes_max: usize,
}

/// Answers a [`Fetch`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fetched {
    /// The fetch's id.
    pub id: FetchId,
    /// The entries from `from` on, in order, at least one; `None` if they are compacted
    /// or couldn't be read.
    pub entries: Option<Vec<Entry>>,
}

/// Entries to apply, in order, each exactly once: committed and durable here.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Committed {
    /// The entries; never empty.
    pub entries: Entries,
}

/// Pending reads from storage, and the fetched entries that wait to be applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fetches {
    next_id: u64,
    asked: VecDeque<Fetch>,
    /// The fetch whose entries are to be applied.
    applying: Option<FetchId>,
    fetched: Option<Vec<Entry>>,
}

impl Fetches {
    pub(crate) fn ask(&mut self, from: LogIndex, to: LogIndex, bytes_max: usize) -> FetchId {
        self.next_id += 1;
        let id = FetchId(self.next_id);
        self.asked.push_back(Fetch { id, from, to, bytes_max });
        id
    }

    pub(crate) fn pop(&mut self) -> Option<Fetch> {
        self.asked.pop_front()
    }

    /// Drops the fetch for the state machine, which a snapshot has made obsolete.
    pub(crate) fn forget_applying(&mut self) {
        self.applying = None;
        self.fetched = None;
    }
}

impl Raft {
    /// The answer to a [`Fetch`].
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
