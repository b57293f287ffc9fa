//! Copies selected records of a snapshot into a new one, for the backup of a single service.

use std::fmt;
use std::io::{self, Read};

use kv_core::layout::{split_value, take_record};
use kv_core::{Kind, Meta, StateMachine};

use crate::error::EngineError;
use crate::snapshot::{Header, SnapshotReader, Writer, damaged};

/// Writes a snapshot stream with some of another one's keys, and further keys after them.
///
/// The source's users, locks and saved replies are left out. Records keep their versions and TTLs.
/// Added and renamed records are not in slot order, which a restore accepts but a replica does not.
pub struct Excerpt {
    source: SnapshotReader<Box<dyn Read + Send>>,
    writer: Writer,
}

impl Excerpt {
    /// Reads the source's header.
    ///
    /// # Errors
    ///
    /// When the source is damaged or cannot be read.
    pub fn open(source: Box<dyn Read + Send>) -> Result<Self, EngineError> {
        let source = SnapshotReader::open(source)?;
        let writer = Writer::new(&Header {
            index: source.index(),
            term: source.term(),
            machine: StateMachine::new(source.machine().now_ms()),
        });
        Ok(Self { source, writer })
    }

    /// Copies those of the next records for whose key and value `keep` returns a new key. Returns
    /// the bytes of the new stream that are ready, possibly none, or `None` at the end of the source.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn copy(
        &mut self,
        keep: &mut impl FnMut(&[u8], &[u8]) -> Option<Vec<u8>>,
    ) -> Result<Option<Vec<u8>>, EngineError> {
        if !self.source.advance()? {
            return Ok(None);
        }
        let mut records = self.source.records();
        while let Some((key, stored)) = take_record(&mut records) {
            let (meta, value) = split_value(stored).ok_or_else(|| damaged("a value's header"))?;
            if meta.kind == Kind::String
                && let Some(key) = keep(key, value)
            {
                self.writer.stored(&key, &[stored]);
            }
        }
        Ok(Some(self.ready()))
    }

    /// Adds a key that was not copied. Returns the bytes that are ready.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Vec<u8> {
        let meta = Meta { kind: Kind::String, version: 1, expires_ms: 0 };
        self.writer.record(key, meta, value);
        self.ready()
    }

    /// Ends the stream and returns its last bytes.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.writer.finish()
    }

    fn ready(&mut self) -> Vec<u8> {
        let mut ready = io::Cursor::default();
        self.writer.pass(&mut ready);
        ready.into_inner()
    }
}

impl fmt::Debug for Excerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Excerpt").finish_non_exhaustive()
    }
}
