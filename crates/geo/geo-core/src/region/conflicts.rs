//! The log of recent conflicts: concurrent writes to one key.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::change::{Change, Entry, Space};
use crate::message::Note;
use crate::text::text_of;

/// The latest conflicts, oldest first.
#[derive(Debug)]
pub(super) struct Conflicts {
    notes: VecDeque<Note>,
    count_max: usize,
    bytes_max: usize,
}

impl Conflicts {
    pub(super) const fn new(count_max: usize, bytes_max: usize) -> Self {
        Self { notes: VecDeque::new(), count_max, bytes_max }
    }

    pub(super) fn record(&mut self, note: Note) {
        let same = |known: &Note| known.key == note.key && known.loser.stamp == note.loser.stamp;
        if self.notes.iter().any(same) {
            return;
        }
        self.notes.push_back(note);
        let mut bytes: usize = self.notes.iter().map(Note::bytes).sum();
        while (self.notes.len() > self.count_max || bytes > self.bytes_max)
            && let Some(oldest) = self.notes.pop_front()
        {
            bytes -= oldest.bytes();
        }
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Note> {
        self.notes.iter()
    }
}

/// The conflict between a winning and a losing write, if they were concurrent.
pub(super) fn judge(winner: &Change, loser: &Change) -> Option<Note> {
    // Clients see neither the deadline of a value nor the generation of a member.
    let shown: fn(Bytes) -> Bytes = match winner.key.space {
        Space::Value => text_of,
        Space::Member => |_| Bytes::new(),
        _ => return None,
    };
    let shown = |it: &Change| Entry { value: it.entry.value.clone().map(shown), ..it.entry };
    let note = Note { key: winner.key.clone(), winner: shown(winner), loser: shown(loser) };
    note.winner.conflicts(&note.loser).then_some(note)
}
