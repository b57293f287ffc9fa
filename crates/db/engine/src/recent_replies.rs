//! The latest saved replies of sessions, before they become ordinary records.
//!
//! A busy session's reply lives for a few milliseconds, each time in another slot. Adding it to
//! that slot, the list of changes and the deadlines, and removing it again, would cost more than
//! the write itself. So it stays in this small table until the table is full, a reply may expire,
//! or all records are read.
//!
//! Cache misses dominate the cost. So replies are stored inline and hashed by session alone: a
//! session's next reply replaces its last one in place.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use kv_core::once::name_in;
use kv_core::{Kind, Meta};

use crate::cursor::hash_key;

/// More than the number of concurrently writing sessions, and few enough for the CPU cache.
const COUNT_MAX: usize = 2_048;

/// Space for key and value within two cache lines. Replies to plain writes always fit.
const BYTES_MAX: usize = 118;

/// Saved replies whose keys have no other record in memory or on disk; at most one per session.
#[derive(Debug, Default)]
pub(crate) struct RecentReplies {
    answers: HashTable<Answer>,
    /// The size of their keys and values.
    bytes: u64,
    /// A lower bound on their deadlines.
    earliest_ms: Option<u64>,
}

/// The field order puts a typical reply entirely in the first cache line.
#[derive(Debug)]
#[repr(C, align(64))]
struct Answer {
    expires_ms: u64,
    key_end: u8,
    value_end: u8,
    bytes: [u8; BYTES_MAX],
}

impl Answer {
    fn key(&self) -> &[u8] {
        &self.bytes[..self.key_end.into()]
    }

    fn record(&self) -> (Meta, &[u8]) {
        let meta = Meta { kind: Kind::Answer, version: 0, expires_ms: self.expires_ms };
        (meta, &self.bytes[self.key_end.into()..self.value_end.into()])
    }
}

/// A key's hash in the table, if the key is eligible.
#[inline]
fn place_of(key: &[u8]) -> Option<u64> {
    name_in(key).map(hash_key)
}

impl RecentReplies {
    /// Whether a record is eligible for this table.
    pub(crate) fn takes(key: &[u8], meta: Meta, value: &[u8]) -> bool {
        meta.kind == Kind::Answer
            && meta.version == 0
            && meta.expires_ms != 0
            && key.len() + value.len() <= BYTES_MAX
            && name_in(key).is_some()
    }

    /// Adds a reply that it [takes](Self::takes). Returns false if its session already has one
    /// here: otherwise the replies of a client that never releases any would all collide.
    pub(crate) fn insert(&mut self, key: &[u8], meta: Meta, value: &[u8]) -> bool {
        let place = |key: &[u8]| place_of(key).expect("it has a name");
        let is_its = |it: &Answer| name_in(it.key()) == name_in(key);
        let Entry::Vacant(free) = self.answers.entry(place(key), is_its, |it| place(it.key()))
        else {
            return false;
        };
        let length = key.len() + value.len();
        let end = |at| u8::try_from(at).expect("it is short");
        let mut answer = Answer {
            expires_ms: meta.expires_ms,
            key_end: end(key.len()),
            value_end: end(length),
            bytes: [0; BYTES_MAX],
        };
        answer.bytes[..key.len()].copy_from_slice(key);
        answer.bytes[key.len()..length].copy_from_slice(value);
        self.bytes += length as u64;
        self.earliest_ms = Some(self.earliest_ms.unwrap_or(u64::MAX).min(meta.expires_ms));
        free.insert(answer);
        true
    }

    /// Removes a reply, and returns whether it was present.
    #[inline]
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let Some(Ok(found)) =
            place_of(key).map(|at| self.answers.find_entry(at, |it| it.key() == key))
        else {
            return false;
        };
        let (answer, _) = found.remove();
        self.bytes -= u64::from(answer.value_end);
        if self.answers.is_empty() {
            self.earliest_ms = None;
        }
        true
    }

    #[inline]
    pub(crate) fn find(&self, key: &[u8]) -> Option<(Meta, &[u8])> {
        let found = self.answers.find(place_of(key)?, |it| it.key() == key);
        found.map(Answer::record)
    }

    /// Prefetches the replies of some sessions, so that the cache misses overlap.
    pub(crate) fn warm<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        let found = names.filter_map(|name| self.answers.find(hash_key(name), |_| true));
        std::hint::black_box(found.fold(0, |sum, it| sum ^ it.key_end ^ it.bytes[BYTES_MAX - 1]));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Meta, &[u8])> {
        self.answers.iter().map(|it| {
            let (meta, value) = it.record();
            (it.key(), meta, value)
        })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.answers.len() >= COUNT_MAX
    }

    pub(crate) fn count(&self) -> u64 {
        self.answers.len() as u64
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) const fn earliest_ms(&self) -> Option<u64> {
        self.earliest_ms
    }
}
