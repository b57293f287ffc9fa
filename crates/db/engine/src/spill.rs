//! Storage for blocks that are rarely read: memory up to a limit, then an unnamed temporary file.
//!
//! The file is sparse, not durable, and gone with its last block. If it cannot be written, blocks
//! stay in memory, so that listings and watches work on a full disk.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::error::EngineError;

/// The distance between blocks in the file, and so the largest block.
pub(crate) const EXTENT_BYTES: usize = 128 << 10;

/// Smaller blocks stay in memory: they would leave most of a disk page unused.
const SPILLED_BYTES_MIN: usize = 512;

/// The allocator of blocks.
#[derive(Debug)]
pub(crate) struct Spill {
    dir: PathBuf,
    resident_bytes: AtomicU64,
    resident_bytes_max: u64,
    file: OnceLock<File>,
    /// The offset of the first extent that was never used.
    end: AtomicU64,
    /// Offsets of free extents.
    free: Mutex<Vec<u64>>,
    has_warned: AtomicBool,
}

/// Immutable bytes, whose space is reused when they are dropped.
#[derive(Debug)]
pub(crate) struct Block {
    spill: Arc<Spill>,
    location: Location,
}

#[derive(Debug)]
enum Location {
    Memory(Box<[u8]>),
    File { offset: u64, len: usize, crc: u32 },
}

impl Spill {
    pub(crate) fn new(dir: PathBuf, resident_bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            dir,
            resident_bytes: AtomicU64::new(0),
            resident_bytes_max,
            file: OnceLock::new(),
            end: AtomicU64::new(0),
            free: Mutex::default(),
            has_warned: AtomicBool::new(false),
        })
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.resident_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn store(self: &Arc<Self>, bytes: &[u8]) -> Block {
        assert!(bytes.len() <= EXTENT_BYTES);
        let spill = Arc::clone(self);
        let is_full = self.resident_bytes.load(Ordering::Relaxed) >= self.resident_bytes_max;
        if is_full && bytes.len() >= SPILLED_BYTES_MIN {
            match self.write(bytes) {
                Ok(location) => return Block { spill, location },
                Err(_) if self.has_warned.swap(true, Ordering::Relaxed) => {}
                Err(error) => tracing::warn!(
                    "more memory is used because a temporary file in {} cannot be written: {error}",
                    self.dir.display()
                ),
            }
        }
        let len = bytes.len() as u64;
        self.resident_bytes.fetch_add(len, Ordering::Relaxed);
        let location = Location::Memory(bytes.into());
        Block { spill, location }
    }

    fn write(&self, bytes: &[u8]) -> io::Result<Location> {
        let file = if let Some(file) = self.file.get() {
            file
        } else {
            let created = tempfile::tempfile_in(&self.dir)?;
            self.file.get_or_init(|| created)
        };
        let reused = self.free.lock().pop();
        let offset =
            reused.unwrap_or_else(|| self.end.fetch_add(EXTENT_BYTES as u64, Ordering::Relaxed));
        let written = file.write_all_at(bytes, offset);
        written.inspect_err(|_| self.free.lock().push(offset))?;
        let (len, crc) = (bytes.len(), crc32c::crc32c(bytes));
        Ok(Location::File { offset, len, crc })
    }

    /// Writes the file's dirty pages, so that they do not pile up and then delay the log's syncs.
    pub(crate) fn flush(&self) {
        if let Some(Err(error)) = self.file.get().map(File::sync_data) {
            // A block that is lost fails its checksum.
            tracing::debug!("could not sync a temporary file: {error}");
        }
    }

    fn read(&self, offset: u64, len: usize, crc: u32) -> io::Result<Vec<u8>> {
        let file = self.file.get().expect("a block was written to it");
        let mut bytes = vec![0; len];
        file.read_exact_at(&mut bytes, offset)?;
        if crc32c::crc32c(&bytes) != crc {
            return Err(io::Error::other("checksum mismatch"));
        }
        Ok(bytes)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn is_used(&self) -> bool {
        self.file.get().is_some()
    }
}

impl Block {
    pub(crate) fn bytes(&self) -> Result<Cow<'_, [u8]>, EngineError> {
        match self.location {
            Location::Memory(ref bytes) => Ok(Cow::Borrowed(bytes)),
            Location::File { offset, len, crc } => {
                let read = self.spill.read(offset, len, crc);
                read.map(Cow::Owned).map_err(|source| EngineError::File {
                    action: "read a temporary file in",
                    path: self.spill.dir.clone(),
                    source,
                })
            }
        }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        match &self.location {
            Location::Memory(bytes) => {
                let len = bytes.len() as u64;
                self.spill.resident_bytes.fetch_sub(len, Ordering::Relaxed);
            }
            Location::File { offset, .. } => self.spill.free.lock().push(*offset),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extents_are_reused_and_damage_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let spill = Spill::new(dir.path().to_owned(), 0);
        drop(spill.store(&[1; 1_000]));
        let block = spill.store(&[2; 1_000]);
        assert_eq!(spill.end.load(Ordering::Relaxed), EXTENT_BYTES as u64);
        assert_eq!(*block.bytes().unwrap(), [2; 1_000]);
        spill.file.get().unwrap().write_all_at(&[3], 5).unwrap();
        assert!(matches!(block.bytes(), Err(EngineError::File { .. })));
    }

    #[test]
    fn blocks_stay_in_memory_if_the_file_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let spill = Spill::new(dir.path().join("missing"), 0);
        assert_eq!(*spill.store(&[1; 1_000]).bytes().unwrap(), [1; 1_000]);
    }
}
