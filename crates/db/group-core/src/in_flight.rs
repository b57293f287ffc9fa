//! A follower's read lease, with an index of what its unapplied entries may change.
//!
//! Entries change keys by their commands, and by their timestamps, at which keys expire. A read
//! that neither can affect is served from the applied state.

use core::ops::Bound;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kv_core::Changes;
use raft::{Payload, Raft};
use stdx::{Instant, LogIndex, Term};

use crate::limbo::visit_entry;

/// The most key changes that are indexed. Further entries count as changing every key.
const KEYS_MAX: usize = 1 << 16;

/// The most entries that one update decodes, so that a node with a long backlog is not stalled.
const ENTRIES_PER_UPDATE_MAX: u64 = 1 << 12;

/// What the holder of a read lease may serve. [`crate::Group::update_in_flight`] maintains it.
///
/// A read is linearizable if, at some time after it began, the lease [is valid](Self::is_valid) and
/// nothing in flight affects it. It may then use the applied state of that or any later time.
#[derive(Clone, Debug, Default)]
pub struct InFlight {
    /// The term and expiry of the lease. Nothing is indexed without one.
    lease: Option<(Term, Instant)>,
    applied: LogIndex,
    indexed: LogIndex,
    /// The last entry that may change anything.
    last_write: LogIndex,
    /// The last entry that may change every key.
    last_unknown: LogIndex,
    /// The last entry that may change each key.
    keys: BTreeMap<Bytes, LogIndex>,
    /// The same changes in log order, for their removal.
    changes: VecDeque<(LogIndex, Bytes)>,
    /// The latest timestamp of any indexed entry.
    latest_ms: u64,
    /// The earliest deadline in the applied state.
    next_deadline: Option<u64>,
}

impl InFlight {
    /// Whether the lease is valid at `now`.
    #[must_use]
    pub fn is_valid(&self, now: Instant) -> bool {
        self.lease.is_some_and(|(_, until)| now < until)
    }

    /// Whether no entry in flight affects any read.
    #[must_use]
    pub fn is_clear(&self) -> bool {
        self.lease.is_some() && self.last_write <= self.applied
    }

    /// Whether the whole log is applied, as a read barrier requires: clients see the applied index
    /// as a revision, so even an empty entry counts.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lease.is_some() && self.indexed <= self.applied
    }

    /// Whether a command in flight may change a key.
    #[must_use]
    pub(crate) fn touches_key(&self, key: &[u8]) -> bool {
        self.touches_everything() || self.keys.contains_key(key)
    }

    /// Whether a command in flight may change a key with this prefix.
    #[must_use]
    pub(crate) fn touches_prefix(&self, prefix: &[u8]) -> bool {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let next = self.keys.range::<[u8], _>(from).next();
        self.touches_everything() || next.is_some_and(|(key, _)| key.starts_with(prefix))
    }

    /// The cluster time that the entries in flight may reach.
    #[must_use]
    pub const fn latest_ms(&self) -> u64 {
        self.latest_ms
    }

    /// Whether any key may expire by an entry in flight.
    #[must_use]
    pub(crate) fn expires_any_key(&self) -> bool {
        !self.is_clear() && self.next_deadline.is_some_and(|it| it <= self.latest_ms)
    }

    fn touches_everything(&self) -> bool {
        self.lease.is_none() || self.last_unknown > self.applied
    }

    pub(crate) fn update(&mut self, raft: &Raft, next_deadline: Option<u64>) {
        let Some(lease) = raft.read_lease() else {
            *self = Self::default();
            return;
        };
        // Within one term, a holder's log is never truncated.
        if self.lease.is_none_or(|(term, _)| term != raft.term()) {
            *self = Self::default();
        }
        self.lease = Some((raft.term(), lease.until));
        (self.applied, self.next_deadline) = (raft.applied(), next_deadline);
        while let Some((index, key)) = self.changes.pop_front_if(|it| it.0 <= self.applied) {
            if self.keys.get(&key) == Some(&index) {
                self.keys.remove(&key);
            }
        }
        self.indexed = self.indexed.max(self.applied);
        if self.indexed.plus(ENTRIES_PER_UPDATE_MAX) < lease.through {
            self.indexed = lease.through;
            self.add_unknown();
        }
        while self.indexed < lease.through {
            self.indexed = self.indexed.next();
            match raft.cached_entry(self.indexed).map(|entry| &entry.payload) {
                Some(Payload::Noop | Payload::Membership(_)) => {}
                Some(Payload::Data(payload)) => self.add(payload),
                None => self.add_unknown(),
            }
        }
    }

    fn add(&mut self, payload: &Bytes) {
        let index = self.indexed;
        self.last_write = index;
        let stamp = visit_entry(payload, |changes| match changes {
            Changes::Keys(keys) if self.changes.len() + keys.len() <= KEYS_MAX => {
                for key in keys {
                    let key = payload.slice_ref(key);
                    self.keys.insert(key.clone(), index);
                    self.changes.push_back((index, key));
                }
                true
            }
            Changes::Keys(_) | Changes::Everything => {
                self.add_unknown();
                false
            }
        });
        match stamp {
            Ok(now_ms) => self.latest_ms = self.latest_ms.max(now_ms),
            Err(_) => self.add_unknown(),
        }
    }

    const fn add_unknown(&mut self) {
        (self.last_write, self.last_unknown) = (self.indexed, self.indexed);
    }
}
