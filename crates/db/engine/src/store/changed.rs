//! The list of the entries that changed in an epoch.

use super::Store;

/// The location of a changed entry: slot and hash, ten bytes without padding.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Changed {
    slot: [u8; 2],
    hash: [u8; 8],
}

impl Changed {
    #[inline]
    pub(crate) fn new(slot: u16, hash: u64) -> Self {
        Self {
            slot: slot.to_le_bytes(),
            hash: hash.to_le_bytes(),
        }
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
