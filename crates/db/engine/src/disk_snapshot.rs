//! Snapshots that are read from the last checkpoint, or written into a new generation.

use std::io::{self, Read};
use std::sync::Arc;

use fjall::Readable;
use kv_core::SLOT_COUNT;
use kv_core::layout::{split_key, split_value};
use stdx::{LogIndex, Term};

use crate::disk::{Disk, STORABLE_KEY_BYTES_MAX, Saved};
use crate::error::EngineError;
use crate::snapshot::{self, Header, SnapshotSource, Writer};

/// The buffer is full once its records have this many bytes.
const BUFFER_BYTES: usize = 256 << 10;

/// An installation stops pausing after this much. Each further GB would sleep for over 8 s, while the
/// group lacks a replica and its leader retains the log.
const PAUSED_BYTES_MAX: u64 = 256 << 20;

/// A snapshot being streamed from the LSM's own snapshot.
pub(crate) struct DiskSnapshot {
    header: Header,
    /// `None` when the stream has ended.
    writer: Option<Writer>,
    records: fjall::Iter,
    ready: io::Cursor<Vec<u8>>,
    disk: Arc<Disk>,
}

impl DiskSnapshot {
    /// No checkpoint may be running.
    pub(crate) fn open(disk: Arc<Disk>) -> Result<Self, EngineError> {
        let view = disk.database()?.snapshot();
        let saved = disk.saved()?;
        let (from, to) = (disk.slot_prefix(0), disk.slot_prefix(SLOT_COUNT));
        let records = view.range(disk.keyspace()?, from..to);
        let header = Header { index: saved.applied, term: saved.term, machine: saved.machine };
        Ok(Self {
            writer: Some(Writer::new(&header)),
            header,
            records,
            ready: io::Cursor::default(),
            disk,
        })
    }

    /// Refills the buffer. Returns false at the end.
    fn refill(&mut self) -> Result<bool, EngineError> {
        let Some(mut writer) = self.writer.take() else {
            return Ok(false);
        };
        let mut bytes = 0;
        while bytes < BUFFER_BYTES {
            let Some(pair) = self.records.next() else {
                self.ready = io::Cursor::new(writer.finish());
                return Ok(true);
            };
            let pair = pair.into_inner();
            let (stored_key, stored) = pair.map_err(self.disk.failed("read a snapshot"))?;
            let (.., key) = split_key(&stored_key).ok_or_else(|| self.disk.corrupt("a key"))?;
            split_value(&stored).ok_or_else(|| self.disk.corrupt("a record's header"))?;
            writer.stored(key, &[&stored]);
            bytes += key.len() + stored.len();
        }
        writer.pass(&mut self.ready);
        self.writer = Some(writer);
        Ok(true)
    }
}

impl Read for DiskSnapshot {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.ready.read(buf)?;
            if count > 0 || buf.is_empty() {
                return Ok(count);
            }
            if !self.refill().map_err(io::Error::other)? {
                return Ok(0);
            }
        }
    }
}

impl SnapshotSource for DiskSnapshot {
    fn index(&self) -> LogIndex {
        self.header.index
    }

    fn term(&self) -> Term {
        self.header.term
    }
}

/// Writes a snapshot into a new generation.
pub(crate) fn receive(source: &mut dyn Read, target: &Disk) -> Result<Header, EngineError> {
    let mut header = None;
    target.change(|sink| {
        let (mut saved, mut last) = (Saved::default(), None::<(u16, Vec<u8>)>);
        let mut stored = Vec::new();
        let read = snapshot::read(source, |key, meta, value| {
            if key.len() > STORABLE_KEY_BYTES_MAX {
                return Err(EngineError::Snapshot { what: "a key is too long" });
            }
            let slot = kv_core::hash_slot(key);
            if last.as_ref().is_some_and(|(last_slot, last_key)| {
                (slot, key) <= (*last_slot, last_key.as_slice())
            }) {
                return Err(EngineError::Snapshot { what: "its records are out of order" });
            }
            last = Some((slot, key.to_vec()));
            stored.clear();
            kv_core::layout::put_header(&mut stored, meta);
            stored.extend_from_slice(value);
            saved.keys += 1;
            saved.data_bytes += (key.len() + value.len()) as u64;
            sink.hurries = saved.data_bytes > PAUSED_BYTES_MAX;
            sink.put(slot, key, Some(&stored))
        })?;
        saved.applied = read.index;
        saved.term = read.term;
        saved.machine = read.machine.clone();
        header = Some(read);
        Ok(Some(saved))
    })?;
    Ok(header.expect("the change was made, so the header was read"))
}
