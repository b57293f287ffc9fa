//! Writes a backup from a node's snapshot stream.

use std::io::{self, Read, Write};

use bytes::Bytes;
use engine::{EngineError, SnapshotReader, Yielder};
use thiserror::Error;

use crate::about::About;
use crate::writer::Writer;

/// A summary of a backup that was written.
#[derive(Clone, Copy, Debug)]
pub struct Copied {
    /// The snapshot's revision.
    pub revision: u64,
    /// The number of records, including saved replies and other hidden records.
    pub records: u64,
    /// Bytes of the snapshot.
    pub plain_bytes: u64,
    /// Bytes of the backup.
    pub file_bytes: u64,
}

/// An error from writing a backup.
#[derive(Debug, Error)]
pub enum CopyError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The data received is not a snapshot.
    #[error(transparent)]
    Snapshot(EngineError),
    /// There is trailing data after the snapshot.
    #[error("more data was sent after the end of the snapshot")]
    Longer,
}

impl From<EngineError> for CopyError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::SnapshotRead(error) => Self::Io(error),
            error => Self::Snapshot(error),
        }
    }
}

/// Writes a backup of a streamed snapshot, and verifies it as a restore would read it.
///
/// Nothing here is generic, so that all of it is compiled with this crate's optimisation.
///
/// # Errors
///
/// If the snapshot is incomplete or corrupt, or writing to `out` fails.
pub fn copy<'a>(
    about: &About,
    pieces: &'a mut (dyn Iterator<Item = io::Result<Bytes>> + 'a),
    out: &'a mut (dyn Write + 'a),
) -> Result<Copied, CopyError> {
    let tee = Tee {
        pieces,
        piece: Bytes::new(),
        plain_bytes: 0,
        yielder: Yielder::default(),
        writer: Writer::new(out, about)?,
    };
    let mut snapshot = SnapshotReader::open(tee)?;
    while snapshot.advance()? {}
    let (revision, records) = (snapshot.index().get(), snapshot.count());
    let mut tee = snapshot.into_source();
    if tee.read(&mut [0])? > 0 {
        return Err(CopyError::Longer);
    }
    let (_, file_bytes) = tee.writer.finish()?;
    Ok(Copied { revision, records, plain_bytes: tee.plain_bytes, file_bytes })
}

/// Passes the input through while writing it to the backup.
struct Tee<'a> {
    pieces: &'a mut (dyn Iterator<Item = io::Result<Bytes>> + 'a),
    piece: Bytes,
    plain_bytes: u64,
    /// Yields the CPU to a node on the same machine.
    yielder: Yielder,
    writer: Writer<&'a mut (dyn Write + 'a)>,
}

impl Read for Tee<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.pieces.next() else {
                return Ok(0);
            };
            self.piece = piece?;
            self.plain_bytes += self.piece.len() as u64;
            self.writer.write_all(&self.piece)?;
        }
        self.yielder.yield_if_due();
        let count = self.piece.len().min(into.len());
        into[..count].copy_from_slice(&self.piece.split_to(count));
        Ok(count)
    }
}
