//! Local writes that the store has not reported yet.
//!
//! After each local write the store reports the key's resulting value. Until then remote changes to
//! that key are ignored: the local write either supersedes them or is reported to have lost.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct UnconfirmedWrites {
    /// Their number per key.
    counts: BTreeMap<String, u32>,
    /// The latest ignored value of such keys. It holds if the last of those writes is refused.
    ignored: BTreeMap<String, Value>,
}

/// `None` for a deleted key.
type Value = Option<Vec<u8>>;

impl UnconfirmedWrites {
    pub(super) fn add(&mut self, key: &str) {
        *self.counts.entry(key.to_owned()).or_default() += 1;
    }

    /// Counts a local write of a key as reported.
    pub(super) fn confirm(&mut self, key: &str) {
        if let Some(count) = self.counts.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(key);
            }
        }
    }

    /// Counts a local write as refused, and returns the value that was ignored for its sake.
    pub(super) fn refuse(&mut self, key: &str) -> Option<Value> {
        self.confirm(key);
        self.ignored.remove(key)
    }

    /// Returns true if a reported value applies now, and otherwise keeps it.
    pub(super) fn admit(&mut self, key: &str, value: Option<&[u8]>) -> bool {
        if self.counts.contains_key(key) {
            self.ignored.insert(key.to_owned(), value.map(<[u8]>::to_vec));
            return false;
        }
        self.ignored.remove(key);
        true
    }
}
