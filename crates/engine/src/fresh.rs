//! The latest answers of sessions, before they become records like others.
//!
//! A busy session's answer lives for a few milliseconds, each time in another slot. To put it there, into the list of changes and
//! among the deadlines, and to take it out again, would cost more than the write that it answers. So it stays in this small table
//! until the table is full, something may expire, or all records are looked at.

use hashbrown::HashTable;
use kv_core::once::may_be_answer;
use kv_core::{Kind, Meta};

use crate::cursor::hash_key;
use crate::entry::Entry;
use crate::slots::Located;

/// More than sessions that write at once, and few enough for the processor's cache.
const COUNT_MAX: usize = 2_048;

/// Longer answers are no answers to plain writes.
const VALUE_BYTES_MAX: usize = 64;

/// Answers for whose keys the store has nothing else, in memory or on disk.
#[derive(Debug, Default)]
pub(crate) struct Fresh {
    entries: HashTable<Entry>,
    /// Of their keys and values.
    bytes: u64,
    /// None of them expires before.
    earliest_ms: Option<u64>,
}

impl Fresh {
    /// Whether a record is of the kind that is kept here.
    pub(crate) fn takes(key: &[u8], meta: Meta, value: &[u8]) -> bool {
        meta.kind == Kind::Answer
            && meta.expires_ms != 0
            && value.len() <= VALUE_BYTES_MAX
            && may_be_answer(key)
    }

    /// Adds an answer whose key is not here.
    pub(crate) fn insert(&mut self, key: Located<'_>, meta: Meta, value: &[u8]) {
        self.bytes += (key.bytes.len() + value.len()) as u64;
        self.earliest_ms = Some(self.earliest_ms.unwrap_or(u64::MAX).min(meta.expires_ms));
        let entry = Entry::record(0, key.bytes, meta, value);
        self.entries
            .insert_unique(key.hash, entry, |it| hash_key(it.key()));
    }

    #[inline]
    pub(crate) fn remove(&mut self, key: Located<'_>) -> Option<Meta> {
        if !may_be_answer(key.bytes) {
            return None;
        }
        let found = self
            .entries
            .find_entry(key.hash, |it| it.key() == key.bytes);
        let (entry, _) = found.ok()?.remove();
        let (meta, value) = entry.value()?;
        self.bytes -= (key.bytes.len() + value.len()) as u64;
        if self.entries.is_empty() {
            self.earliest_ms = None;
        }
        Some(meta)
    }

    #[inline]
    pub(crate) fn find(&self, key: Located<'_>) -> Option<(Meta, &[u8])> {
        if !may_be_answer(key.bytes) {
            return None;
        }
        self.entries
            .find(key.hash, |it| it.key() == key.bytes)?
            .value()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Meta, &[u8])> {
        self.entries
            .iter()
            .filter_map(|it| it.value().map(|(meta, value)| (it.key(), meta, value)))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= COUNT_MAX
    }

    pub(crate) fn count(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) const fn earliest_ms(&self) -> Option<u64> {
        self.earliest_ms
    }
}
