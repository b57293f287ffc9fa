//! Log entries, the hard state (term and vote), and the base of the log.
//!
//! Entries are opaque to the core. The driver batches any number of commands into one
//! [`Payload::Data`], and the core only counts its bytes. Cloning an entry is cheap, because the
//! payload is shared.

use core::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use stdx::{LogIndex, NodeId, Term};

use crate::membership::Membership;
use crate::wire;

/// An entry of the replicated log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Entry {
    /// Its log index; the first entry ever is 1.
    pub index: LogIndex,
    /// The term of the leader that created it.
    pub term: Term,
    /// Its payload.
    pub payload: Payload,
}

impl Entry {
    /// The entry's size in a message, which counts against every byte limit.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        wire::ENTRY_HEADER_BYTES + self.payload.encoded_len()
    }
}

/// The contents of an entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Payload {
    /// A no-op: every leader starts its term with one, because committing an entry of its own term
    /// is the only way to learn what is committed (paper, section 8).
    Noop,
    /// The members of the group from this position on, effective when appended.
    Membership(Arc<Membership>),
    /// Opaque application data.
    Data(Bytes),
}

impl Payload {
    /// Bytes of the encoded payload, without the entry's header.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        match self {
            Self::Noop => 0,
            Self::Membership(membership) => wire::membership_len(membership),
            Self::Data(data) => data.len(),
        }
    }
}

/// A reference-counted run of entries, shared by the log, messages and disk writes. Cloning or
/// slicing it copies three words and no entries.
#[derive(Clone, Default)]
pub struct Entries {
    /// `None` if empty, so that a heartbeat does not allocate.
    all: Option<Arc<[Entry]>>,
    // Invariant: `start <= end`, and `end` is within `all`.
    start: usize,
    end: usize,
}

impl Entries {
    /// The total size of the entries, as counted against the limits.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        self.iter().map(Entry::encoded_len).sum()
    }

    /// The `count` entries after the first `skip`.
    pub(crate) fn part(&self, skip: usize, count: usize) -> Self {
        let start = self.start + skip;
        let end = start + count;
        assert!(end <= self.end, "a part lies within the whole");
        Self { all: self.all.clone(), start, end }
    }
}

impl Deref for Entries {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        self.all.as_deref().map_or(&[], |all| &all[self.start..self.end])
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Entries {}

impl core::fmt::Debug for Entries {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(entries: Vec<Entry>) -> Self {
        Self::from(Arc::from(entries))
    }
}

impl From<Arc<[Entry]>> for Entries {
    fn from(all: Arc<[Entry]>) -> Self {
        let end = all.len();
        Self { all: (end > 0).then_some(all), start: 0, end }
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        Self::from(entries.into_iter().collect::<Arc<[Entry]>>())
    }
}

/// An iterator over the entries. Each is cloned, which copies no payload.
#[derive(Clone, Debug)]
pub struct EntriesIntoIter(Entries);

impl Iterator for EntriesIntoIter {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let entry = self.0.first()?.clone();
        self.0.start += 1;
        Some(entry)
    }
}

impl IntoIterator for Entries {
    type Item = Entry;
    type IntoIter = EntriesIntoIter;

    fn into_iter(self) -> EntriesIntoIter {
        EntriesIntoIter(self)
    }
}

impl<'a> IntoIterator for &'a Entries {
    type Item = &'a Entry;
    type IntoIter = core::slice::Iter<'a, Entry>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// A node's current term and vote.
///
/// Both are persisted in one record: a term without its vote, or a vote without its term, would let
/// a restarted node vote twice (trap 18 in `TRAPS.md`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HardState {
    /// The newest term this node has seen.
    pub term: Term,
    /// Its vote in that term.
    pub vote: Option<NodeId>,
}

/// The start of a log: the last index, term and membership of its compacted prefix or installed
/// snapshot.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LogBase {
    /// The last index that is no longer in the log.
    pub index: LogIndex,
    /// The term of the entry at that index.
    pub term: Term,
    /// The members in effect at that index.
    pub membership: Arc<Membership>,
}

impl LogBase {
    /// The base of a brand-new group whose first members are `voters`.
    ///
    /// Every first member must start with the same base. A node that joins later
    /// starts with `LogBase::default()` and learns the members from its leader.
    #[must_use]
    pub fn bootstrap(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            index: LogIndex::ZERO,
            term: Term::ZERO,
            membership: Arc::new(Membership::of_voters(voters)),
        }
    }
}

/// The state that storage returns when a node starts.
///
/// It has no entry bodies: they stay on disk and are fetched on demand, so a restart with a 1 GB
/// log does not read 1 GB.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// The last persisted term and vote.
    pub hard_state: HardState,
    /// The start of the log.
    pub base: LogBase,
    /// The last entry on disk; `base.index` if there is none.
    pub last_index: LogIndex,
    /// Runs of equal terms: the first index of each run after `base`, in order.
    pub terms: Vec<(LogIndex, Term)>,
    /// The membership entries after `base`, in order.
    pub memberships: Vec<(LogIndex, Arc<Membership>)>,
    /// The state machine's applied index, between `base.index` and `last_index`.
    ///
    /// A state machine may be ahead of the log after a crash between the installation
    /// of a snapshot and the persist of its base; the driver then first gives the log
    /// the base that came with [`crate::SnapshotAction::Install`].
    pub applied: LogIndex,
    /// An index known to be committed, from `applied` to `last_index`; `applied` if no commit index
    /// was stored.
    pub committed: LogIndex,
}
