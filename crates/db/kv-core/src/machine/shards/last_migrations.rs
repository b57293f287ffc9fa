//! For each slot, the last migration that moved it into or out of this group.
//!
//! Stored as runs: a flat array would cost each of a thousand groups 128 KiB.

use bytes::BytesMut;

use crate::slot::SLOT_COUNT;
use crate::slot_set::SlotSet;
use crate::wire::{DecodeError, put_number, take_number};

const SLOTS: usize = SLOT_COUNT as usize;

/// Migration numbers by slot; 0 stands for none.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct LastMigrations {
    /// The exclusive end of each run, and its number. Adjacent runs differ, and the last one ends
    /// at [`SLOTS`].
    runs: Vec<(usize, u64)>,
}

impl LastMigrations {
    pub(crate) fn of(&self, slot: u16) -> u64 {
        let run = self.runs.partition_point(|(end, _)| *end <= usize::from(slot));
        self.runs[run].1
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.runs.iter().any(|(_, it)| *it == id)
    }

    pub(super) fn set(&mut self, slots: &SlotSet, id: u64) {
        let mut next = Self { runs: Vec::new() };
        let mut runs = self.runs.as_slice();
        for slot in 0..SLOT_COUNT {
            if runs[0].0 == usize::from(slot) {
                runs = &runs[1..];
            }
            next.push(1, if slots.contains(slot) { id } else { runs[0].1 });
        }
        *self = next;
    }

    /// Appends the number of runs, and the length and number of each.
    pub(super) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.runs.len() as u64);
        let mut start = 0;
        for &(end, id) in &self.runs {
            put_number(buf, (end - start) as u64);
            put_number(buf, id);
            start = end;
        }
    }

    pub(super) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut last = Self { runs: Vec::new() };
        for _ in 0..take_number(input, "runs of slots")? {
            let length = take_number(input, "a run of slots")?;
            let id = take_number(input, "a migration")?;
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            if length > SLOTS - last.end() {
                let (what, value) = ("run of slots", length as u64);
                return Err(DecodeError::Unknown { what, value });
            }
            last.push(length, id);
        }
        if last.end() != SLOTS {
            let (what, value) = ("number of slots", last.end() as u64);
            return Err(DecodeError::Unknown { what, value });
        }
        Ok(last)
    }

    fn end(&self) -> usize {
        self.runs.last().map_or(0, |(end, _)| *end)
    }

    fn push(&mut self, length: usize, id: u64) {
        let end = self.end() + length;
        if let Some(run) = self.runs.last_mut().filter(|run| run.1 == id) {
            run.0 = end;
        } else if length > 0 {
            self.runs.push((end, id));
        }
    }
}

impl Default for LastMigrations {
    fn default() -> Self {
        Self { runs: vec![(SLOTS, 0)] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_split_merge_and_round_trip() {
        let mut last = LastMigrations::default();
        last.set(&(10_u16..20).collect(), 1);
        last.set(&(15_u16..SLOT_COUNT).collect(), 2);
        let ids = [9, 10, 14, 15, SLOT_COUNT - 1].map(|slot| last.of(slot));
        assert_eq!(ids, [0, 1, 1, 2, 2]);
        let mut bytes = BytesMut::new();
        last.encode(&mut bytes);
        assert_eq!(LastMigrations::decode(&mut &bytes[..]).unwrap(), last);
        last.set(&(10_u16..15).collect(), 2);
        assert_eq!(last.runs, [(10, 0), (SLOTS, 2)]);
        assert!(last.contains(2) && !last.contains(1));
    }
}
