//! The bounded queue of records that readers have copied from disk for the cache.

use crate::entry::Entry;

/// Copies are inserted once they reach either limit. No more are made until then.
const RECORDS_MAX: usize = 256;
const BYTES_MAX: u64 = 1 << 20;

/// Copies of records on disk that wait to be inserted.
#[derive(Debug, Default)]
pub(crate) struct Admissions {
    entries: Vec<Entry>,
    bytes: u64,
}

impl Admissions {
    pub(crate) const fn is_full(&self) -> bool {
        self.entries.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        self.bytes += entry.memory_bytes();
        self.entries.push(entry);
    }

    pub(crate) fn take(&mut self) -> Vec<Entry> {
        core::mem::take(self).entries
    }
}
