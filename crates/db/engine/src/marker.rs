//! Markers: log commands that change nothing, and only give a name to their entry.
//!
//! [`crate::Engine::snapshot_of_halt`] waits for one as for a write barrier, but writes continue.

use kv_core::batch::take_payload_header;
use kv_core::{Command, SystemChange};

/// A marker is a compare-and-set that expects this version, which no record reaches. So it needs
/// no opcode, and is accepted during a write barrier and on a full disk.
const NEVER: u64 = u64::MAX;

/// The marker with this name. Its reply is an error without meaning.
#[must_use]
pub fn marker(name: &[u8]) -> Command<'_> {
    Command::System(Box::new(SystemChange { expected: vec![(name, NEVER)], writes: Vec::new() }))
}

/// The names of the markers in an entry that has been applied.
pub(crate) fn markers(mut payload: &[u8]) -> Vec<&[u8]> {
    let mut names = Vec::new();
    if take_payload_header(&mut payload).is_ok() {
        while let Ok(command) = Command::decode(&mut payload) {
            if let Command::System(change) = command
                && let [(name, NEVER)] = change.expected[..]
            {
                names.push(name);
            }
        }
    }
    names
}
