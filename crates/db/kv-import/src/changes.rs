//! The keys that have changed since they were last compared or copied.

use std::collections::HashSet;
use std::mem::take;

use bytes::Bytes;
use kv_core::limits::KEY_BYTES_MAX;
use parking_lot::Mutex;

use crate::request::Request;

/// The memory for names, and the part of it charged for each besides its bytes.
const BYTES_MAX: usize = 256 << 20;
const NAME_OVERHEAD_BYTES: usize = 64;

/// Commands that can change keys which they do not name.
const UNBOUNDED: [&str; 6] = ["EVAL", "EVALSHA", "FCALL", "FLUSHALL", "FLUSHDB", "SWAPDB"];

/// Commands whose first two arguments include every key that they change.
const TWO: [&str; 10] = [
    "BITOP",
    "BLMOVE",
    "BRPOPLPUSH",
    "COPY",
    "LMOVE",
    "RENAME",
    "RENAMENX",
    "RPOPLPUSH",
    "SMOVE",
    "XGROUP",
];

/// Commands in which any argument may be such a key. Blocking pops are replicated as plain ones.
const ANY: [&str; 9] = [
    "DEL",
    "GEORADIUS",
    "GEORADIUSBYMEMBER",
    "LMPOP",
    "PFCOUNT",
    "SORT",
    "UNLINK",
    "XREADGROUP",
    "ZMPOP",
];

/// A bounded set of names. It may contain names that are not keys.
#[derive(Default)]
pub(crate) struct Changes(Mutex<State>);

#[derive(Default)]
struct State {
    names: HashSet<Bytes>,
    bytes: usize,
    epoch: u64,
    /// One bit for each database that has had a command.
    databases: u16,
}

impl Changes {
    pub(crate) fn note(&self, name: &[u8]) {
        let mut state = self.0.lock();
        if name.len() > KEY_BYTES_MAX || state.names.contains(name) {
            return;
        }
        // A copy, because the name may share a large buffer.
        state.names.insert(Bytes::copy_from_slice(name));
        state.bytes += name.len() + NAME_OVERHEAD_BYTES;
        if state.bytes > BYTES_MAX {
            drop(state);
            self.note_all();
        }
    }

    /// Notes that any key may have changed, by starting a new epoch.
    pub(crate) fn note_all(&self) {
        let mut state = self.0.lock();
        (state.names, state.bytes, state.epoch) = (HashSet::new(), 0, state.epoch + 1);
    }

    pub(crate) fn note_command(&self, database: u8, request: &Request) {
        self.0.lock().databases |= 1 << database;
        if request.has(0, &UNBOUNDED) {
            return self.note_all();
        }
        let (first, step, count) = match request {
            it if it.has(0, &["FUNCTION", "SCRIPT"]) => return,
            it if it.has(0, &["MSET", "MSETNX"]) => (1, 2, usize::MAX),
            it if it.has(0, &["MSETEX"]) => (2, 2, usize::MAX),
            it if it.has(0, &ANY) => (1, 1, usize::MAX),
            it if it.has(0, &TWO) => (1, 1, 2),
            _ => (1, 1, 1),
        };
        request.0.iter().skip(first).step_by(step).take(count).for_each(|it| self.note(it));
    }

    pub(crate) fn take(&self) -> Vec<Bytes> {
        let mut state = self.0.lock();
        state.bytes = 0;
        take(&mut state.names).into_iter().collect()
    }

    pub(crate) fn contains(&self, name: &[u8]) -> bool {
        self.0.lock().names.contains(name)
    }

    /// The names are complete for as long as this stays the same.
    pub(crate) fn epoch(&self) -> u64 {
        self.0.lock().epoch
    }

    /// Returns true if a command has run in this database.
    pub(crate) fn covers(&self, database: u8) -> bool {
        self.0.lock().databases & (1 << database) != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_notes_every_key_that_it_can_change() {
        for (sent, expected) in [
            ("set a v", "a"),
            ("MSET a v b v", "a b"),
            ("MSETEX 2 a v b v", "a b"),
            ("LMOVE a b LEFT LEFT", "a b"),
            ("XGROUP SETID a g 0", "SETID a"),
            ("SORT a STORE b", "STORE a b"),
            ("FUNCTION FLUSH", ""),
        ] {
            let changes = Changes::default();
            changes.note_command(3, &Request::of(sent));
            let mut names = changes.take();
            names.sort();
            assert_eq!(names.join(&b' '), expected.as_bytes(), "{sent}");
            assert_eq!((changes.epoch(), changes.covers(3), changes.covers(2)), (0, true, false));
        }
        let changes = Changes::default();
        changes.note_command(0, &Request::of("SWAPDB 0 1"));
        assert_eq!(changes.epoch(), 1);
    }
}
