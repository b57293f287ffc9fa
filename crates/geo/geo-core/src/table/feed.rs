//! The change feed: a table's rows in the order of their last change.
//!
//! Each row is marked with its position. A key that changes again moves to the end, so a reader
//! never gets a superseded value, and the feed takes 8 bytes per key however many writes there are.

use std::sync::Arc;

use crate::change::{Change, Key, Space};
use crate::table::partition::Partition;
use crate::table::row::{Row, Source};
use crate::table::{TOGETHER, Table};

/// Rows selected in one pass over the marks: more than one message usually takes.
const CHUNK_ROWS: usize = if cfg!(test) { 16 } else { 1 << 17 };

impl Table {
    /// The latest position in the feed.
    pub(crate) const fn position(&self) -> u64 {
        self.position
    }

    /// A key's position in the feed.
    pub(crate) fn position_of(&self, key: &Key) -> Option<u64> {
        let partition = self.spaces[key.space.number()].partition(&key.name);
        partition.mark(self.hash(key.space, &key.name), &key.name)
    }

    /// At least the number of keys that changed after a position.
    pub(crate) fn count_after(&self, position: u64) -> usize {
        self.partitions().map(|it| it.count_after(position)).sum()
    }

    /// As [`count_after`](Self::count_after), for one space.
    pub(crate) fn count_in(&self, space: Space, position: u64) -> usize {
        let partitions = self.spaces[space.number()].partitions.iter();
        partitions.map(|it| it.count_after(position)).sum()
    }

    /// Moves a key to the end of the feed. `change` is the key's current change.
    pub(crate) fn republish(&mut self, change: &Change) {
        self.position += 1;
        self.put(change, self.position);
    }

    /// Packs all rows, and starts the feed with them in key order.
    pub(crate) fn publish_all(&mut self) {
        self.pack_all();
        self.position = 0;
        for partition in self.spaces.iter_mut().flat_map(|it| &mut it.partitions) {
            let first = self.position + 1;
            self.position += u64::from(partition.segment.len());
            let marks: Vec<u64> = (first..=self.position).collect();
            *partition = Partition::new(Arc::clone(&partition.segment), &marks).into();
        }
    }

    /// The rows after a position, with their positions.
    pub(crate) fn feed(&self, position: u64) -> impl Iterator<Item = (u64, Row<'_>)> {
        let mut start = position + 1;
        let mut chunk = Vec::new().into_iter();
        core::iter::from_fn(move || {
            if chunk.len() == 0 && start <= self.position {
                let (rows, end) = self.chunk(start);
                (chunk, start) = (rows.into_iter(), end);
            }
            if chunk.len().is_multiple_of(TOGETHER) {
                let next = chunk.as_slice().iter().take(TOGETHER);
                next.for_each(|(_, source)| source.prefetch());
            }
            chunk.next().map(|(mark, source)| (mark, source.row()))
        })
    }

    /// The first rows from a position on, and the position at which the remaining ones start.
    fn chunk(&self, start: u64) -> (Vec<(u64, Source<'_>)>, u64) {
        let (mut found, mut range) = (Vec::new(), start..u64::MAX);
        for partition in self.partitions() {
            partition.marked(&range, &mut found);
            if found.len() >= 2 * CHUNK_ROWS {
                range.end = found.select_nth_unstable_by_key(CHUNK_ROWS, |it| it.0).1.0;
                found.truncate(CHUNK_ROWS);
            }
        }
        // The stable sort merges the runs of the partitions' deltas.
        found.sort_by_key(|(mark, _)| *mark);
        (found, range.end)
    }
}
