//! The intermediate states of keys, which watches must see.
//!
//! A commit stores the final state of each key, so a watch gets one change for all the scripts of a
//! round. A plain command must report its own change, also when it runs on an overlay. The commit
//! therefore first stores the state that such a command has left, and the one that it has replaced.

use bytes::Bytes;

use super::{Entry, FRAMING_BYTES, Overlay, patches, value_bytes};

/// A request, or several in a row that do not report their changes.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Turn {
    number: u32,
    is_reported: bool,
}

/// A state of a user's key that a later request has replaced.
#[derive(Debug)]
pub(super) struct Superseded {
    /// The position of the key's entry.
    pub(super) at: usize,
    pub(super) state: Entry,
}

impl Overlay {
    /// Chooses whether watches see the changes of the next request by themselves.
    pub const fn report_changes(&mut self, is_reported: bool) {
        if is_reported || self.turn.is_reported {
            self.turn = Turn { number: self.turn.number.wrapping_add(1), is_reported };
        }
    }

    /// Notes that the running request is about to write an entry.
    pub(super) fn supersede(&mut self, at: usize) {
        let (turn, entry) = (self.turn, &self.entries[at]);
        if entry.written_in == turn {
            return;
        }
        if entry.is_dirty
            && entry.anchor.is_none()
            && (turn.is_reported || entry.written_in.is_reported)
        {
            // A patch or a delta would no longer meet the value that it was computed from.
            patches::end(self, at);
            self.change(at).base = Bytes::new();
            let state = self.entries[at].clone();
            self.size.bytes += state.key.len() + value_bytes(state.record.as_ref()) + FRAMING_BYTES;
            self.size.steps += 1;
            self.superseded.push(Superseded { at, state });
        }
        self.change(at).written_in = turn;
    }
}
