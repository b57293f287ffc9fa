//! A region's durable state, as recovered at startup.

use std::collections::BTreeSet;

use crate::change::Change;
use crate::codec::Record;
use crate::old_data::Shift;
use crate::stamp::{Origin, Time};
use crate::table::{TOGETHER, Table};
use crate::vector::Vector;

/// The table is packed as far as necessary after this many bytes of changes.
const PACK_INTERVAL_BYTES: usize = 1 << 20;

/// A region's durable state, recovered by applying its records in order.
#[derive(Clone, Debug)]
pub struct State {
    /// The keys.
    pub table: Table,
    /// The version vector.
    pub known: Vector,
    /// The time up to which each origin's tombstones were collected.
    pub collected: Vector,
    /// Timestamp corrections. They also apply to later records of the same process.
    pub(crate) shifts: Vec<Shift>,
    /// Bytes of changes since the table was last packed.
    unpacked_bytes: usize,
}

impl State {
    /// An empty state. `seed` is a secret seed for hash tables.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            table: Table::new(seed),
            known: Vector::default(),
            collected: Vector::default(),
            shifts: Vec::new(),
            unpacked_bytes: 0,
        }
    }

    /// Loads a record of a checkpoint. Its changes apply even if the version vector covers them.
    pub fn load(&mut self, record: Record) {
        self.make_room(&record);
        for change in &record.changes {
            self.merge(change);
        }
        self.known.join(&record.known);
        self.collected.join(&record.collected);
        self.shifts.extend(record.shifts);
    }

    /// Applies the next record.
    pub fn apply(&mut self, record: Record) {
        self.make_room(&record);
        for shift in record.shifts {
            self.table.shift(&shift);
            self.shifts.push(shift);
        }
        let mut changes = record.changes.into_iter();
        while !changes.as_slice().is_empty() {
            self.table.fetch_changes(changes.as_slice());
            for mut change in changes.by_ref().take(TOGETHER) {
                for shift in &self.shifts {
                    change.correct(|entry| shift.apply_late(entry));
                }
                if !is_forgotten(&self.table, &self.known, &change) {
                    self.merge(&change);
                }
            }
        }
        for change in &record.repairs {
            self.merge(change);
        }
        self.known.join(&record.known);
        self.collected.join(&record.collected);
    }

    fn merge(&mut self, change: &Change) {
        let _has_lost = self.table.merge(&change.row(), 0, |_| ()).is_err();
    }

    /// Packs during recovery, so that it needs no more memory than the running region.
    fn make_room(&mut self, record: &Record) {
        if self.unpacked_bytes >= PACK_INTERVAL_BYTES {
            self.table.pack_excess();
            self.unpacked_bytes = 0;
        }
        self.unpacked_bytes += record.changes.iter().map(Change::bytes).sum::<usize>();
    }

    /// The vector entries of corrected writes that a process did not record before it stopped.
    #[must_use]
    pub(crate) fn moved(&self) -> Vector {
        let writers = self.shifts.iter().flat_map(|shift| shift.writers.values());
        let writers: BTreeSet<Origin> = writers.copied().collect();
        if writers.is_empty() {
            return Vector::default();
        }
        let stamps = self.table.all().map(|row| row.stamp);
        let unknown =
            stamps.filter(|stamp| writers.contains(&stamp.origin) && !self.known.covers(*stamp));
        unknown.map(|stamp| (stamp.origin, stamp.time)).collect()
    }

    /// The latest time in the table, up to a limit.
    #[must_use]
    pub(crate) fn latest(&self, limit: Time) -> Time {
        let times = self.table.all().map(|row| row.stamp.time);
        times.filter(|time| *time <= limit).max().unwrap_or_default()
    }
}

/// Whether a change is known although its key is absent: the key was deleted since, and every
/// region had the tombstone, so it was collected. Such an update is obsolete.
pub(crate) fn is_forgotten(table: &Table, known: &Vector, change: &Change) -> bool {
    known.covers(change.entry.stamp) && table.row(change.key.space, &change.key.name).is_none()
}
