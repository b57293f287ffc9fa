//! The list of the entries that changed in an epoch.

use super::{Checkpoint, Store};
use crate::cursor::{Position, hash_key};
use crate::entry::{Entry, ON_DISK};
use crate::slots::Located;

/// The location of a changed entry: slot and hash, ten bytes without padding.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Changed {
    slot: [u8; 2],
    hash: [u8; 8],
}

impl Changed {
    #[inline]
    pub(crate) fn new(slot: u16, hash: u64) -> Self {
        Self { slot: slot.to_le_bytes(), hash: hash.to_le_bytes() }
    }

    pub(crate) fn slot(self) -> u16 {
        u16::from_le_bytes(self.slot)
    }

    pub(crate) fn hash(self) -> u64 {
        u64::from_le_bytes(self.hash)
    }
}

/// The changes of an epoch, in chunks. A single vector would copy millions of elements on growth
/// while readers wait, and could be half empty.
pub(crate) type ChangedList = Vec<Vec<Changed>>;

/// The length of a chunk.
const CHANGED_CHUNK: usize = 8_192;

impl Store {
    /// Takes an entry that has stayed pending, and has no old image.
    pub(crate) fn take_deferred(&mut self, key: Located<'_>) -> &Entry {
        let pending = self.pending();
        let entry = self.slots.find_mut(key).filter(|it| it.flags() & pending != 0);
        let entry = entry.expect("a change of a pending entry leaves an image");
        entry.set_flags(entry.flags() & !pending | ON_DISK);
        entry
    }

    /// Marks all entries of a table as changed, so that the next checkpoint writes them. Returns
    /// the next table.
    pub(crate) fn touch(&mut self, at: Position) -> Option<Position> {
        assert_eq!(self.checkpoint, Checkpoint::Idle);
        let slot = self.slots.slot(at.slot);
        slot.warm();
        let ((table, end), mut touched) = (slot.range(at.order), Vec::new());
        if !table.is_empty() {
            let table = self.slots.slot_mut(at.slot).range_mut(at.order);
            for entry in table.iter_mut().filter(|entry| !entry.is_dirty()) {
                entry.set_flags(entry.flags() | self.epoch);
                self.dirty_bytes += entry.memory_bytes();
                touched.push(Changed::new(at.slot, hash_key(entry.key())));
            }
        }
        for changed in touched {
            self.note_changed(changed);
        }
        at.next_table(end)
    }

    #[inline]
    pub(super) fn note_changed(&mut self, changed: Changed) {
        match self.changed.last_mut() {
            Some(chunk) if chunk.len() < CHANGED_CHUNK => chunk.push(changed),
            // The first chunk grows, so that a group with few changes takes little memory.
            None => self.changed.push(vec![changed]),
            Some(_) => {
                let mut chunk = Vec::with_capacity(CHANGED_CHUNK);
                chunk.push(changed);
                self.changed.push(chunk);
            }
        }
    }
}
