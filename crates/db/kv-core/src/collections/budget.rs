//! The bound on commands that compute a whole result in memory, such as `SUNION` and `SORT`.

use super::{Done, Failure};
use crate::limits::{WORKING_BYTES_MAX, WORKING_ELEMENTS_MAX};

/// The work that one command has done. It is the same on every replica.
#[derive(Default)]
pub(super) struct Budget {
    elements: u64,
    bytes: usize,
}

impl Budget {
    /// Counts elements that are read or looked up, and bytes that are copied.
    pub(super) fn spend(&mut self, elements: u64, bytes: usize) -> Done {
        self.elements = self.elements.saturating_add(elements);
        self.bytes = self.bytes.saturating_add(bytes);
        self.check()
    }

    pub(super) const fn check(&self) -> Done {
        if self.elements > WORKING_ELEMENTS_MAX || self.bytes > WORKING_BYTES_MAX {
            return Err(Failure::fixed(
                "ERR the command would process more than 4,194,304 elements or 256 MiB; split it",
            ));
        }
        Ok(())
    }
}
