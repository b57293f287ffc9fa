//! The body of the fuzz target for backup files, and its samples.

use geo_core::{Record, State};

use super::{Encoder, MAGIC, verify};
use crate::actors::Snapshot;

/// Verifies arbitrary bytes as a backup, and as the only record of one, with a valid checksum. An
/// accepted backup must load, and a backup of the result must be accepted with the same contents.
///
/// # Panics
///
/// If that is not so.
pub fn backup(bytes: &[u8]) {
    for file in [bytes, &file_of(bytes)] {
        if let Some(state) = load(file) {
            let again = load(&encode(&state)).expect("a new backup is valid");
            let [before, after] =
                [&state, &again].map(|it| it.table.all().map(|it| it.to_change()));
            assert!(before.eq(after));
            assert_eq!(state.known, again.known);
        }
    }
}

/// Whole backups, and the bodies of their records.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let bodies = geo_core::fuzz::samples();
    let files = bodies.iter().map(|body| file_of(body));
    files.chain(bodies.clone()).collect()
}

/// An empty backup with one more record.
fn file_of(body: &[u8]) -> Vec<u8> {
    let (empty, record) = (encode(&State::new(0)), geo_core::fuzz::frame(body));
    let (head, end) = empty.split_at(empty.len() - 4);
    let length = u32::try_from(record.len()).unwrap_or(u32::MAX);
    [head, &length.to_le_bytes(), &record, end].concat()
}

fn encode(state: &State) -> Vec<u8> {
    let vectors = Record { known: state.known.clone(), ..Record::default() };
    let table = state.table.clone();
    let pieces = Encoder::new("eu", Snapshot { table, vectors });
    pieces.collect::<Vec<_>>().concat()
}

fn load(file: &[u8]) -> Option<State> {
    let mut checkpoint = Vec::new();
    let summary = verify(file, &mut checkpoint).ok()?;
    assert!(file.starts_with(&MAGIC[..7]) && summary.bytes == file.len() as u64);
    let (mut state, mut rest) = (State::new(0), &checkpoint[..]);
    while rest != [0; 4] {
        let (length, tail) = rest.split_first_chunk().expect("a length");
        let (record, tail) = tail.split_at(u32::from_le_bytes(*length) as usize);
        state.load(Record::decode(record).expect("it was verified"));
        rest = tail;
    }
    Some(state)
}
