//! The list of the entries that changed in an epoch.

use super::Store;

/// Where to find an entry that changed: slot and hash, ten bytes without padding.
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

/// All that changed in an epoch, in pieces: one vector would at times copy millions of
/// elements while readers wait, and have room for twice as many as it holds.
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
