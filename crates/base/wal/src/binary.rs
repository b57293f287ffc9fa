//! The binary format: one log for all groups, in segments.

mod dump;
mod fuzz;
mod index;
mod pool;
mod reader;
mod reclaim;
mod record;
mod recover;
mod replay;
mod segment;
mod write;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use stdx::{ByteSize, GroupId};

use crate::disk::Disk;
use crate::error::{PoisonCause, WalError};
use crate::log::{Append, Base, Log, LogReader, Spares, Usage};
use crate::options::Identity;

use index::Shared;
use pool::Pool;
use reader::BinaryReader;
use replay::Group;
use segment::{Ending, Segment};
use write::Staged;

pub(crate) use dump::dump_segments;
pub(crate) use fuzz::{fuzz_record, fuzz_segment, record_bodies};
pub(crate) use recover::{create, recover};

/// The writer of a binary log.
#[derive(Debug)]
pub(crate) struct BinaryLog {
    disk: Arc<dyn Disk>,
    identity: Identity,
    /// Each group's state, including staged records.
    groups: BTreeMap<GroupId, Group>,
    shared: Arc<Shared>,
    active: Active,
    /// The end offset of each closed segment's records.
    closed: BTreeMap<u64, u32>,
    pool: Pool,
    staged: Staged,
    /// A segment may have become reclaimable.
    reclaim_due: bool,
    poison: Option<Arc<PoisonCause>>,
    /// Locks out other processes while it is open.
    _lock: Option<File>,
}

/// The segment that is being written.
#[derive(Debug)]
struct Active {
    segment: Arc<Segment>,
    /// The offset after the last record, and its link.
    ending: Ending,
    /// Everything before this is durable.
    synced: u32,
    /// The file's blocks before this offset have been written, not only allocated.
    initialized: u32,
}

/// Whether the reserved segment may be used.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Reserve {
    Keep,
    Use,
}

impl Log for BinaryLog {
    fn append(&mut self, batch: &[Append<'_>]) -> Result<(), WalError> {
        self.check_poison()?;
        self.staged.clear();
        let written = self.stage_all(batch).and_then(|()| self.write_staged(Reserve::Keep));
        if written.is_err() {
            self.unstage();
        }
        written
    }

    fn sync(&mut self) -> Result<(), WalError> {
        self.sync_data()?;
        while self.give_back(Spares::Keep)? {}
        Ok(())
    }

    fn sync_data(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        self.sync_active()
    }

    fn give_back(&mut self, spares: Spares) -> Result<bool, WalError> {
        self.check_poison()?;
        if self.reclaim_due && self.active.synced == self.active.ending.end {
            self.reclaim_due = false;
            if self.reclaim()? {
                self.reclaim_due = true;
                return Ok(true);
            }
        }
        let shrunk = self.pool.shrink(&*self.disk, spares);
        shrunk.map_err(|failure| self.poisoned(failure))
    }

    fn compact(&mut self, group: GroupId, base: Base) -> Result<(), WalError> {
        self.check_poison()?;
        self.staged.clear();
        let written =
            self.stage_compaction(group, &base).and_then(|()| self.write_staged(Reserve::Use));
        if written.is_err() {
            self.unstage();
        }
        written
    }

    fn forget(&mut self, group: GroupId) -> Result<(), WalError> {
        self.check_poison()?;
        self.staged.clear();
        let written = self.stage_forgetting(group).and_then(|()| self.write_staged(Reserve::Use));
        if written.is_err() {
            self.unstage();
        }
        written
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(BinaryReader::new(Arc::clone(&self.shared)))
    }

    fn usage(&self) -> Usage {
        let index = self.shared.read();
        let segments = index.segments.values().map(|segment| u64::from(segment.bytes));
        Usage {
            bytes: self.closed.values().copied().map(u64::from).sum::<u64>()
                + u64::from(self.active.ending.end),
            allocated_bytes: segments.sum::<u64>() + self.pool.bytes(),
            segments: index.segments.len() as u64,
            spare_segments: self.pool.count() as u64,
        }
    }
}

/// A failed file system operation.
#[derive(Debug)]
struct Failure {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

impl Failure {
    /// Converts an I/O error.
    fn on(action: &'static str, path: PathBuf) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { action, path, source }
    }

    fn is_disk_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
        )
    }
}

impl BinaryLog {
    fn check_poison(&self) -> Result<(), WalError> {
        self.poison.as_ref().map_or(Ok(()), |cause| Err(WalError::Poisoned(Arc::clone(cause))))
    }

    /// Poisons the log permanently.
    fn poisoned(&mut self, failure: Failure) -> WalError {
        let Failure { action, path, source } = failure;
        let cause = Arc::new(PoisonCause { action, path, source });
        self.poison = Some(Arc::clone(&cause));
        WalError::Poisoned(cause)
    }

    fn disk_full(&self, wanted: u64, failure: Failure) -> WalError {
        WalError::DiskFull {
            dir: self.disk.root().to_path_buf(),
            wanted: ByteSize::bytes(wanted),
            source: Arc::new(failure.source),
        }
    }
}
