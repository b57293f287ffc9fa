//! Asynchronous reads of entries that are no longer in memory.
//!
//! The core never reads a disk. When a follower, or the state machine after a restart, needs
//! entries that have left the cache, the core requests them and continues. The response may be
//! late, partial or missing, or may report that the entries are compacted.

mod roles;

use std::collections::VecDeque;

use stdx::LogIndex;

use crate::entry::{Entries, Entry};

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
