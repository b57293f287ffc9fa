//! Copies of entries, to be sorted and written without the engine's lock.

use core::ops::Range;

use crate::entry::Entry;

/// Copies of entries of one slot, or of several one after the other.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    bytes: Vec<u8>,
    /// For each entry, the offsets in `bytes` of its start, its stored value and its end, and
    /// whether it has a stored value.
    parts: Vec<(usize, usize, usize, bool)>,
}

impl Copies {
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.parts.clear();
    }

    pub(crate) fn push(&mut self, entry: &Entry) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(entry.key());
        let middle = self.bytes.len();
        self.bytes.extend_from_slice(entry.stored_value());
        self.parts.push((start, middle, self.bytes.len(), !entry.is_tombstone()));
    }

    /// Reserves capacity for more entries.
    pub(crate) fn reserve(&mut self, entries: usize, bytes: usize) {
        self.parts.reserve(entries);
        self.bytes.reserve(bytes);
    }

    /// Adds other copies.
    pub(crate) fn append(&mut self, other: &Self) {
        let before = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        let parts = other.parts.iter();
        self.parts.extend(parts.map(|&(start, middle, end, exists)| {
            (before + start, before + middle, before + end, exists)
        }));
    }

    pub(crate) fn len(&self) -> usize {
        self.parts.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn sort(&mut self) {
        self.sort_part(0..self.parts.len());
    }

    /// Sorts the range of entries that belongs to one slot.
    pub(crate) fn sort_part(&mut self, part: Range<usize>) {
        let bytes = &self.bytes;
        self.parts[part].sort_unstable_by_key(|&(start, middle, ..)| &bytes[start..middle]);
    }

    /// Keys and their stored values; `None` for a tombstone.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.parts.iter().map(|&(start, middle, end, exists)| {
            (&self.bytes[start..middle], exists.then(|| &self.bytes[middle..end]))
        })
    }
}
