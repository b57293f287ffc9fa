//! Finds an overlay's entries by key, and keeps the absent keys of a large one compactly.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Entry, FRAMING_BYTES, Overlay};
use crate::time::ClusterTime;

/// Up to this many entries, an absent key keeps its own.
pub(super) const ENTRIES_KEPT: usize = 1 << 16;

/// A bound on the encoding of the comparison of an absent key, besides that key.
const ABSENT_BYTES: usize = 8;

impl Overlay {
    pub(super) fn position(&self, key: &[u8]) -> Option<usize> {
        let hash = xxh3_64_with_seed(key, self.seed);
        self.positions.find(hash, |at| self.entries[*at].key == key).copied()
    }

    /// The clock of a slot: the one that its first key came with.
    pub(super) fn clock_of(&mut self, slot: u16, clock: ClusterTime) -> ClusterTime {
        let hash = |it: &(u16, ClusterTime)| u64::from(it.0).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let entry = self.clocks.entry(hash(&(slot, clock)), |it| it.0 == slot, hash);
        entry.or_insert((slot, clock)).get().1
    }

    pub(super) fn push_entry(&mut self, entry: Entry) -> usize {
        let (at, seed) = (self.entries.len(), self.seed);
        self.entries.push(entry);
        let hash = |at: &usize| xxh3_64_with_seed(&self.entries[*at].key, seed);
        self.positions.insert_unique(hash(&at), at, hash);
        at
    }

    /// Makes the next use of an entry's key fetch it again.
    pub(super) fn unlink(&mut self, at: usize) {
        let hash = xxh3_64_with_seed(&self.entries[at].key, self.seed);
        if let Ok(found) = self.positions.find_entry(hash, |it| *it == at) {
            found.remove();
        }
    }

    /// Reduces the last entries, from `first` on, to their keys if those are absent and unchanged.
    /// One that is used again is fetched again, and the commit compares it twice.
    pub(super) fn compact_absent(&mut self, first: usize) {
        while self.entries.len() > first.max(ENTRIES_KEPT)
            && let Some(entry) = self.entries.last()
            && let Entry { read_version: 0, is_dirty: false, unit: Some(unit), .. } = *entry
        {
            self.absent.push(unit, &entry.key);
            self.size.bytes -= entry.key.len() + FRAMING_BYTES - ABSENT_BYTES;
            self.held_bytes -= entry.key.len() + size_of::<Entry>();
            self.unlink(self.entries.len() - 1);
            self.entries.pop();
        }
    }
}
