//! Snapshots for followers: written to a file once, and read in chunks by any number of them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use engine::{Engine, EngineError, compress_snapshot};
use raft::{ChunkRead, SnapshotId};
use stdx::{LogIndex, NodeId};
use thiserror::Error;

use crate::clock;
use crate::disk::free_bytes;
use crate::replica::snapshot::ChunkRequest;

/// Files kept at once; a follower whose file is gone starts over with a newer one.
const SPOOLS_MAX: usize = 2;

/// Why a chunk can't be read.
#[derive(Debug, Error)]
pub(super) enum SendError {
    #[error("the engine could not make a snapshot: {0}")]
    Engine(#[from] EngineError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the snapshot is no longer available")]
    Gone,
    #[error("it needs {} MiB of disk space, and {} MiB are free", needed >> 20, free >> 20)]
    NoSpace { needed: u64, free: u64 },
}

/// A snapshot in a file.
#[derive(Debug)]
struct Spool {
    id: SnapshotId,
    index: LogIndex,
    path: PathBuf,
    file: File,
    length: u64,
    users: BTreeSet<NodeId>,
}

/// All snapshots that are being sent.
#[derive(Debug)]
pub(super) struct Spools {
    dir: PathBuf,
    spools: Vec<Spool>,
}

impl Spools {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, spools: Vec::new() }
    }

    /// Reads a chunk of the snapshot that a follower is receiving, or the first chunk of one that
    /// is recent enough.
    pub(super) fn read(
        &mut self,
        engine: &dyn Engine,
        request: ChunkRequest,
        compresses: bool,
    ) -> Result<ChunkRead, SendError> {
        let ChunkRequest { to, snapshot, offset, bytes_max, floor } = request;
        let known = self.spools.iter().position(|spool| match snapshot {
            Some(id) => spool.id == id,
            None => spool.index >= floor && spool.index > LogIndex::ZERO,
        });
        let position = match (known, snapshot) {
            (Some(position), _) => position,
            (None, Some(_)) => return Err(SendError::Gone),
            (None, None) => self.spool(engine, compresses)?,
        };
        let spool = &mut self.spools[position];
        spool.users.insert(to);
        let wanted = spool.length.saturating_sub(offset).min(bytes_max as u64);
        let mut data = BytesMut::zeroed(usize::try_from(wanted).unwrap_or(bytes_max));
        if let Err(error) = spool.file.read_exact_at(&mut data, offset) {
            // Otherwise the next attempt would choose the same file.
            remove(&self.spools.remove(position));
            return Err(error.into());
        }
        Ok(ChunkRead {
            to,
            snapshot: spool.id,
            index: spool.index,
            offset,
            done: offset + wanted >= spool.length,
            data: data.freeze(),
        })
    }

    /// Writes a snapshot of the current state to a file.
    fn spool(&mut self, engine: &dyn Engine, compresses: bool) -> Result<usize, SendError> {
        while self.spools.len() >= SPOOLS_MAX {
            remove(&self.spools.remove(0));
        }
        // A failed attempt would fill the disk, and the log's writes would fail meanwhile.
        let stats = engine.stats();
        let stored = stats.disk_bytes + stats.resident_bytes;
        let needed = if compresses { stats.data_bytes.min(stored) } else { stats.data_bytes };
        if let Some(free) = free_bytes(&self.dir).ok().filter(|free| *free < needed) {
            return Err(SendError::NoSpace { needed, free });
        }
        let mut source = engine.snapshot()?;
        // A unique id: the wall clock, plus sub-millisecond bits of the boot clock.
        let id = (clock::wall_ms() << 10) | ((clock::now().as_nanos() >> 10) & 0x3ff);
        let path = self.dir.join(format!("sending-{id:016x}"));
        let (file, length) = match write_file(&path, &mut source, compresses) {
            Ok(written) => written,
            Err(error) => {
                // A partial snapshot must not keep a full disk full. The file may not exist.
                drop(fs::remove_file(&path));
                return Err(error.into());
            }
        };
        let index = source.index();
        tracing::info!("wrote a snapshot at {index} of {} KiB for followers", length >> 10);
        let id = SnapshotId(id);
        self.spools.push(Spool { id, index, path, file, length, users: BTreeSet::new() });
        Ok(self.spools.len() - 1)
    }

    /// Releases a follower's use of a snapshot. The last release removes the file.
    pub(super) fn release(&mut self, to: NodeId, snapshot: SnapshotId) {
        for spool in &mut self.spools {
            if spool.id == snapshot {
                spool.users.remove(&to);
            }
        }
        for unused in self.spools.extract_if(.., |spool| spool.users.is_empty()) {
            remove(&unused);
        }
    }
}

fn write_file(path: &Path, source: &mut dyn io::Read, compresses: bool) -> io::Result<(File, u64)> {
    let file = File::options().read(true).write(true).create_new(true).open(path)?;
    let mut writer = BufWriter::with_capacity(1 << 20, file);
    if compresses {
        compress_snapshot(source, &mut writer)?;
    } else {
        io::copy(source, &mut writer)?;
    }
    let file = writer.into_inner().map_err(io::IntoInnerError::into_error)?;
    let length = file.metadata()?.len();
    Ok((file, length))
}

fn remove(spool: &Spool) {
    // A leftover file is removed at the next start.
    if let Err(error) = fs::remove_file(&spool.path) {
        tracing::warn!("could not remove {}: {error}", spool.path.display());
    }
}

impl Drop for Spools {
    fn drop(&mut self) {
        self.spools.iter().for_each(remove);
    }
}

#[cfg(test)]
mod tests {
    use engine::MemoryEngine;
    use stdx::Term;
    use testkit::SmallDisk;

    use super::*;

    #[test]
    fn a_snapshot_that_does_not_fit_is_not_begun() {
        let Some(disk) = SmallDisk::mount("size=1m") else {
            return;
        };
        let (engine, mut payload) = (MemoryEngine::new(), BytesMut::new());
        kv_core::begin_payload(&mut payload, 1);
        kv_core::encode_put(&mut payload, b"key", &vec![0; 2 << 20]);
        (engine.apply(LogIndex::new(1), Term::new(1), &payload, None)).unwrap();
        let error = Spools::new(disk.path().to_owned()).spool(&engine, false);
        assert_eq!(
            error.unwrap_err().to_string(),
            "it needs 2 MiB of disk space, and 1 MiB are free"
        );
    }
}
