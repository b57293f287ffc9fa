//! Reads the contents of a backup.

use std::io::Read;

use engine::SnapshotReader;
use kv_core::StateMachine;

use crate::about::About;
use crate::error::BackupError;
use crate::reader::Reader;

/// A backup's records, read in batches.
#[derive(Debug)]
pub struct Contents<R> {
    about: About,
    snapshot: SnapshotReader<Reader<R>>,
}

impl<R: Read> Contents<R> {
    /// Reads a backup's header.
    ///
    /// # Errors
    ///
    /// If it is not a backup, has a newer format, or the header is corrupt.
    pub fn open(source: R) -> Result<Self, BackupError> {
        let reader = Reader::open(source)?;
        let about = reader.about().clone();
        let at = reader.file_bytes();
        let snapshot = SnapshotReader::open(reader);
        let snapshot = snapshot.map_err(|error| BackupError::of_snapshot(error, at))?;
        Ok(Self { about, snapshot })
    }

    /// The backup's provenance.
    pub const fn about(&self) -> &About {
        &self.about
    }

    /// The snapshot's revision.
    pub const fn revision(&self) -> u64 {
        self.snapshot.index().get()
    }

    /// The state machine's metadata.
    pub const fn machine(&self) -> &StateMachine {
        self.snapshot.machine()
    }

    /// The number of records read so far, including saved replies and other hidden records.
    pub const fn count(&self) -> u64 {
        self.snapshot.count()
    }

    /// Bytes of the file that were read.
    pub fn file_bytes(&mut self) -> u64 {
        self.snapshot.source_mut().file_bytes()
    }

    /// The next batch of records, for [`kv_core::layout::take_record`]. `None` at the end, once the
    /// whole file is verified.
    ///
    /// # Errors
    ///
    /// If the file is corrupt; the error gives the offset.
    #[expect(clippy::should_implement_trait, reason = "what it lends is gone with the next call")]
    pub fn next(&mut self) -> Result<Option<&[u8]>, BackupError> {
        match self.snapshot.advance() {
            Ok(true) => Ok(Some(self.snapshot.records())),
            Ok(false) => {
                let source = self.snapshot.source_mut();
                match source.read(&mut [0]) {
                    Ok(0) => Ok(None),
                    Ok(_) => Err(BackupError::damaged(
                        source.block_at(),
                        "trailing data after the snapshot",
                    )),
                    Err(error) => Err(BackupError::of_io(error, source.block_at())),
                }
            }
            Err(error) => {
                let at = self.snapshot.source_mut().block_at();
                Err(BackupError::of_snapshot(error, at))
            }
        }
    }
}
