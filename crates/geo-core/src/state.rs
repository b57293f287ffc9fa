//! A region's durable state, as recovered at startup.

use std::collections::BTreeSet;

use crate::change::Change;
use crate::codec::Record;
use crate::shift::Shift;
use crate::stamp::{Origin, Time};
use crate::table::Table;
use crate::vector::Vector;

/// Everything that a region had durably. Made by applying its records in their order.
#[derive(Clone, Debug)]
pub struct State {
    /// The keys.
    pub table: Table,
    /// How far everybody's writes are known.
    pub known: Vector,
    /// How far deletions are forgotten.
    pub collected: Vector,
    /// Stamps that were put right: some of them may come yet.
    pub(crate) shifts: Vec<Shift>,
}

impl State {
    /// A state in which nothing ever happened. `seed` is a secret number for hash tables.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            table: Table::new(seed),
            known: Vector::default(),
            collected: Vector::default(),
            shifts: Vec::new(),
        }
    }

    /// Takes a piece of a state that was written down as a whole: its keys are there, whatever it knows.
    pub fn load(&mut self, record: Record) {
        for change in record.changes {
            self.table.apply(change, 0);
        }
        self.known.join(&record.known);
        self.collected.join(&record.collected);
        self.shifts.extend(record.shifts);
    }

    /// Applies the next record.
    pub fn apply(&mut self, record: Record) {
        for shift in record.shifts {
            self.table.shift(&shift);
            self.shifts.push(shift);
        }
        for mut change in record.changes {
            for shift in &self.shifts {
                change.mend(|entry| shift.apply_late(entry));
            }
            if !is_forgotten(&self.table, &self.known, &change) {
                self.table.apply(change, 0);
            }
        }
        for change in record.repairs {
            self.table.apply(change, 0);
        }
        self.known.join(&record.known);
        self.collected.join(&record.collected);
    }

    /// How far writers have written to whom stamps were moved, where that isn't known: a life has ended before it was.
    #[must_use]
    pub(crate) fn moved(&self) -> Vector {
        let writers = self.shifts.iter().flat_map(|shift| shift.writers.values());
        let writers: BTreeSet<Origin> = writers.copied().collect();
        if writers.is_empty() {
            return Vector::default();
        }
        let stamps = self.table.iter().map(|(_, _, entry)| entry.stamp);
        let unknown =
            stamps.filter(|stamp| writers.contains(&stamp.origin) && !self.known.covers(*stamp));
        unknown.map(|stamp| (stamp.origin, stamp.time)).collect()
    }

    /// The latest stamp in it that isn't from the far future.
    #[must_use]
    pub(crate) fn latest(&self, limit: Time) -> Time {
        let times = self.table.iter().map(|(_, _, entry)| entry.stamp.time);
        times
            .filter(|time| *time <= limit)
            .max()
            .unwrap_or_default()
    }
}

/// Whether a change is known, and yet its key is not there: then it was deleted since, and everybody had the
/// deletion, so that it could be forgotten. Such news is too old to be taken.
pub(crate) fn is_forgotten(table: &Table, known: &Vector, change: &Change) -> bool {
    known.covers(change.entry.stamp) && table.get(change.key.space, &change.key.name).is_none()
}
