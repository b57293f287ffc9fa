//! Passes a long reply on in pieces.
//!
//! A group's count precedes its elements, but is known only after them. So the command runs twice
//! on the same records. The first run discards its pieces, and notes the counts of the groups that
//! were open at the end of one. The second fills these in.

use std::sync::Arc;

/// The size at which a buffer is passed on.
pub(crate) const PIECE_BYTES: usize = 128 << 10;

/// Marks the offset of a count that has left the buffer. The other bits index [`Spill::counts`].
const SPILLED: usize = 1 << (usize::BITS - 1);

/// Takes a piece, which is empty in the first run. Returns false to stop the command.
pub(crate) type Pass = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

pub(super) struct Spill {
    pass: Pass,
    counts: Vec<u32>,
    /// In the second run, the number of counts that were filled in.
    filled: Option<usize>,
    pub(super) has_spilled: bool,
}

impl Spill {
    pub(super) fn new(pass: Pass) -> Self {
        Self { pass, counts: Vec::new(), filled: None, has_spilled: false }
    }

    pub(super) const fn begin_second_run(&mut self) {
        self.filled = Some(0);
    }

    /// Empties a buffer, given the offsets of its open groups' counts.
    pub(super) fn drain(&mut self, buf: &mut Vec<u8>, open: &mut [(usize, u32)]) -> bool {
        for (at, _) in open.iter_mut().filter(|(at, _)| at & SPILLED == 0) {
            let index = self.filled.unwrap_or(self.counts.len());
            match (&mut self.filled, self.counts.get(index)) {
                (None, _) => self.counts.push(0),
                (Some(filled), Some(count)) => {
                    buf[*at..*at + 4].copy_from_slice(&count.to_le_bytes());
                    *filled += 1;
                }
                (Some(_), None) => return false,
            }
            *at = SPILLED | index;
        }
        let goes_on = (self.pass)(if self.filled.is_some() { &buf[..] } else { &[] });
        self.has_spilled = true;
        buf.clear();
        // The next piece ends when the buffer is full.
        buf.shrink_to(2 * PIECE_BYTES);
        goes_on
    }

    /// Notes the count of a group that has ended. Returns false if it is still in the buffer.
    pub(super) fn note(&mut self, at: usize, count: u32) -> bool {
        if at & SPILLED != 0 {
            self.counts[at & !SPILLED] = count;
        }
        at & SPILLED != 0
    }
}

impl core::fmt::Debug for Spill {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Spill").finish_non_exhaustive()
    }
}
