//! Reads a file once, and frees its blocks on the way by punching holes.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Bytes that are freed at once. A file system mounted with `discard` blocks while it trims.
const HOLE_BYTES: u64 = 4 << 20;

/// An unlinked file that shrinks as it is read.
#[derive(Debug)]
pub(super) struct ConsumedFile {
    file: File,
    /// Another name, as in a hard-linked copy of the directory, must keep the contents.
    has_links: bool,
    read_bytes: u64,
    freed_bytes: u64,
}

impl ConsumedFile {
    /// Opens a file and durably unlinks it, so that no crash leaves it behind with holes.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(path)?;
        fs::remove_file(path)?;
        if let Some(dir) = path.parent() {
            File::open(dir)?.sync_all()?;
        }
        let has_links = file.metadata()?.nlink() > 0;
        Ok(Self { file, has_links, read_bytes: 0, freed_bytes: 0 })
    }
}

impl Read for ConsumedFile {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buf)?;
        self.read_bytes += count as u64;
        while !self.has_links && self.freed_bytes + HOLE_BYTES <= self.read_bytes {
            if let Err(error) = punch_hole(&self.file, self.freed_bytes) {
                tracing::debug!("part of a snapshot is freed only after its installation: {error}");
            }
            self.freed_bytes += HOLE_BYTES;
        }
        Ok(count)
    }
}

#[cfg(target_os = "linux")]
fn punch_hole(file: &File, offset: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(fallocate(file, flags, offset, HOLE_BYTES)?)
}

#[cfg(not(target_os = "linux"))]
fn punch_hole(_file: &File, _offset: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hard_link_keeps_its_contents() {
        let (dir, bytes) = (tempfile::tempdir().unwrap(), vec![1_u8; 5 << 20]);
        let (path, link) = (dir.path().join("file"), dir.path().join("link"));
        fs::write(&path, &bytes).unwrap();
        fs::hard_link(&path, &link).unwrap();
        let read = io::copy(&mut ConsumedFile::open(&path).unwrap(), &mut io::sink());
        assert!(read.unwrap() > HOLE_BYTES);
        assert!(fs::read(link).unwrap() == bytes);
    }
}
