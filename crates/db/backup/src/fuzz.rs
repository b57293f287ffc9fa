//! Fuzz entry point: reads arbitrary bytes as a backup, and as the files of an archive.

use std::io::{Read as _, Write as _};

use engine::{Engine as _, MemoryEngine};
use stdx::{GroupId, LogIndex};

use crate::archive::{Catalog, FileReader, FileWriter, Position, Timestamp};
use crate::{About, Contents, Reader, Writer};

/// Reads bytes as a backup, and as the snapshot in one: an error or records, and no panic.
///
/// # Panics
///
/// If an invariant is violated.
pub fn backup(bytes: &[u8]) {
    read(bytes);
    // Also with valid checksums, which random input would never have.
    read(&wrap(bytes));
    let names = Vec::from_iter(String::from_utf8_lossy(bytes).lines().map(str::to_owned));
    let catalog = Catalog::new(&names);
    for range in catalog.ranges() {
        let plan = catalog.plan(*range.end()).expect("a listed time can be restored");
        assert!(plan.files.iter().all(|file| names.contains(file)));
    }
    for time in names.iter().filter_map(|it| Timestamp::parse(it)) {
        assert!(Timestamp::parse(&time.to_string()).is_none_or(|again| again == time));
    }
}

fn read(bytes: &[u8]) {
    drop(FileReader::open(&mut &*bytes).and_then(FileReader::verify));
    let Ok(mut contents) = Contents::open(bytes) else {
        return;
    };
    let mut count = 0;
    while let Ok(Some(mut records)) = contents.next() {
        while kv_core::layout::take_record(&mut records).is_some() {
            count += 1;
        }
        assert!(records.is_empty(), "what is lent is whole records");
    }
    assert!(count <= contents.count());
}

fn wrap(snapshot: &[u8]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), &About::default()).expect("memory takes all");
    writer.write_all(snapshot).expect("memory takes all");
    writer.finish().expect("memory takes all").0
}

/// Seed inputs.
///
/// # Panics
///
/// Never: in-memory I/O cannot fail.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let engine = MemoryEngine::new();
    let mut snapshot = Vec::new();
    let mut source = engine.snapshot().expect("it is in memory");
    source.read_to_end(&mut snapshot).expect("it is in memory");
    let [first, second] = [1, 2].map(|it| format!("{it:013}-{it:016x}"));
    let names = format!("{first}.full\n{second}_{first}_{first}.step\n2027-01-02T10:46:28.5+01:00");
    vec![wrap(&snapshot), snapshot, names.into(), archive_content().expect("it is in memory")]
}

fn archive_content() -> std::io::Result<Vec<u8>> {
    let (group, index) = (GroupId::new(1), LogIndex::new(1));
    let (mut bytes, mut content) = (Vec::new(), Vec::new());
    let positions = [(group, Position { index, now_ms: 1 })].into();
    let mut file = FileWriter::new(&mut bytes, &About::default(), &positions)?;
    file.entry(group, index, b"entry")?;
    file.finish()?;
    Reader::open(&bytes[..]).map_err(std::io::Error::other)?.read_to_end(&mut content)?;
    Ok(content)
}
