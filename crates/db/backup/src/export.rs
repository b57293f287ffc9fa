//! Converts a snapshot into a Redis dump.
//!
//! A snapshot is ordered by slot and key, so a large collection's pages are in its slot, but not in
//! the order of its elements. They are spooled, and such keys are written at the end of their slot.

use std::collections::HashMap;
use std::io::{self, Read, Seek as _, SeekFrom, Write};
use std::path::Path;

use engine::SnapshotReader;
use kv_core::collections::{Failure, for_each_element, is_whole};
use kv_core::database::{SERVICES, split};
use kv_core::layout::{split_value, take_record};
use kv_core::opcode::{Found, Records};
use kv_core::system::LIBRARY;
use kv_core::{ClusterTime, Kind, Meta, hash_slot};
pub use rdb::ListpackLayout;
use rdb::{Element, FileWriter, Shape};
use tempfile::{SpooledTempFile, spooled_tempfile_in};

/// A slot's pages beyond this size go to a temporary file.
const SPOOL_MEMORY_BYTES_MAX: usize = 16 << 20;

/// What is known of the server that will load a dump.
#[derive(Clone, Copy, Debug, Default)]
pub struct Destination {
    /// It is Valkey 9 or later.
    pub is_valkey: bool,
    /// Its layout of listpacks. If that is unknown, a stream that depends on it fails the export.
    pub layout: Option<ListpackLayout>,
    /// It gets only the keys of this database, and no libraries.
    pub database: Option<u8>,
    /// It gets none of the strings whose stored key passes this test.
    pub omits: Option<fn(&[u8]) -> bool>,
}

/// What a dump has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Exported {
    /// Its keys.
    pub keys: u64,
    /// Those of them that are hashes with field expiry.
    pub expiring_hashes: u64,
}

/// Writes the keys and function libraries of a snapshot. `scratch` is a directory.
///
/// # Errors
///
/// When the snapshot is damaged or incomplete, a file fails, or a stream could crash the
/// destination.
pub fn export(
    snapshot: &mut dyn Read,
    target: &mut dyn Write,
    scratch: &Path,
    destination: Destination,
) -> io::Result<Exported> {
    let mut snapshot = SnapshotReader::open(snapshot).map_err(io::Error::other)?;
    if snapshot.machine().is_restoring() {
        return Err(io::Error::other("a backup is being restored"));
    }
    let time = snapshot.machine().time();
    let Destination { is_valkey, layout, database, omits } = destination;
    let writer = FileWriter::new(target, is_valkey, layout.unwrap_or_default());
    let mut dump = Dump { writer, knows_layout: layout.is_some(), exported: Exported::default() };
    if database.is_none() {
        snapshot
            .machine()
            .system()
            .list(LIBRARY)
            .for_each(|(_, it)| dump.writer.library(&it.value));
    }
    let (mut spool, mut slot) = (Spool::new(time, scratch), 0);
    while snapshot.advance().map_err(io::Error::other)? {
        let mut records = snapshot.records();
        while let Some((key, stored)) = take_record(&mut records) {
            let unknown = || io::Error::other("a record has the format of a newer release");
            let (meta, value) = split_value(stored).ok_or_else(unknown)?;
            if core::mem::replace(&mut slot, hash_slot(key)) != slot {
                dump.write_spooled(core::mem::replace(&mut spool, Spool::new(time, scratch)))?;
            }
            match meta.kind {
                Kind::Page => spool.add(key, meta, value)?,
                kind if kind.is_hidden() || snapshot.machine().hides(key, meta) => {}
                _ if split(key).0 == SERVICES || database.is_some_and(|it| it != split(key).0) => {}
                Kind::String if omits.is_some_and(|omits| omits(key)) => {}
                kind if is_whole(kind, value) => {
                    dump.write(&mut Single(time, meta, value), key, meta)?;
                }
                _ => {
                    spool.add(key, meta, value)?;
                    spool.keys.push((key.to_vec(), meta));
                }
            }
        }
    }
    dump.write_spooled(spool)?;
    dump.writer.finish()?;
    Ok(dump.exported)
}

struct Dump<'w> {
    writer: FileWriter<'w>,
    knows_layout: bool,
    exported: Exported,
}

impl Dump<'_> {
    fn write_spooled(&mut self, mut spool: Spool) -> io::Result<()> {
        let keys = core::mem::take(&mut spool.keys);
        keys.into_iter().try_for_each(|(key, meta)| self.write(&mut spool, &key, meta))
    }

    fn write(
        &mut self,
        records: &mut dyn Records<Error = Failure>,
        key: &[u8],
        meta: Meta,
    ) -> io::Result<()> {
        let ((database, name), mut shape) = (split(key), Shape::default());
        visit(records, key, &mut |element| {
            shape.push(element);
            Ok(())
        })?;
        if let Some(length) = shape.disputed_length().filter(|_| !self.knows_layout) {
            return Err(io::Error::other(format!(
                "the stream {} has a name or value of {length} bytes, for which servers have two \
                 layouts and crash on the other one; run `kontiki export --listpack new` for Redis \
                 8.8, Valkey 9.1 and later, or `kontiki export --listpack old` for earlier versions",
                name.escape_ascii()
            )));
        }
        let expires_ms = (meta.expires_ms != 0).then(|| records.time().expiry_date_ms(meta));
        self.exported.expiring_hashes += u64::from(shape.has_expiring_fields());
        self.exported.keys += u64::from(self.writer.key(database, name, expires_ms, shape));
        visit(records, key, &mut |element| self.writer.push(element))
    }
}

fn visit(
    records: &mut dyn Records<Error = Failure>,
    key: &[u8],
    push: &mut dyn FnMut(Element<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut pushed = Ok(());
    let visited = for_each_element(records, key, &mut |element| {
        pushed = push(element);
        if pushed.is_ok() { Ok(()) } else { Err(Failure::Storage) }
    });
    pushed?;
    let name = split(key).1.escape_ascii();
    visited.map_err(|failure| io::Error::other(format!("cannot read the key {name}: {failure:?}")))
}

/// A key that has no pages.
struct Single<'a>(ClusterTime, Meta, &'a [u8]);

impl Records for Single<'_> {
    type Error = Failure;

    fn time(&self) -> ClusterTime {
        self.0
    }

    fn get(&mut self, _key: &[u8]) -> Result<Option<Found<'_>>, Failure> {
        Ok(Some((self.1, self.2.into())))
    }
}

/// One slot's pages, and the keys that have some. All are added before any is read.
struct Spool {
    time: ClusterTime,
    values: SpooledTempFile,
    bytes: u64,
    /// The offset and length of each value.
    index: HashMap<Box<[u8]>, (Meta, u64, usize)>,
    keys: Vec<(Vec<u8>, Meta)>,
}

impl Spool {
    fn new(time: ClusterTime, scratch: &Path) -> Self {
        let values = spooled_tempfile_in(SPOOL_MEMORY_BYTES_MAX, scratch);
        Self { time, values, bytes: 0, index: HashMap::new(), keys: Vec::new() }
    }

    fn add(&mut self, key: &[u8], meta: Meta, value: &[u8]) -> io::Result<()> {
        self.index.insert(key.into(), (meta, self.bytes, value.len()));
        self.bytes += value.len() as u64;
        self.values.write_all(value)
    }
}

impl Records for Spool {
    type Error = Failure;

    fn time(&self) -> ClusterTime {
        self.time
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Failure> {
        let Some(&(meta, offset, length)) = self.index.get(key) else {
            return Ok(None);
        };
        let mut value = vec![0; length];
        let read = self
            .values
            .seek(SeekFrom::Start(offset))
            .and_then(|_| self.values.read_exact(&mut value));
        read.map_err(|error| Failure::new(error.to_string()))?;
        Ok(Some((meta, value.into())))
    }
}
