//! Writes the deadline index again from the records: an installed snapshot has none, and releases
//! without an index do not update it.
//!
//! The LSM sorts it: each batch is one run. After a crash the summary is still missing or stale, so
//! the next open starts over.

use std::sync::Arc;

use super::{Changes, Deadlines};
use crate::disk::{Deadline, Disk, RUNS_MAX};
use crate::error::EngineError;

/// A rebuild in progress.
pub(crate) struct Rebuild<'d> {
    disk: &'d Disk,
    batch: Changes,
    batch_bytes_max: u64,
    count: u64,
}

impl<'d> Rebuild<'d> {
    /// Deletes the old index.
    pub(crate) fn begin(disk: &'d Disk, batch_bytes_max: u64) -> Result<Self, EngineError> {
        let mut rebuild = Self { disk, batch: Changes::default(), batch_bytes_max, count: 0 };
        for old in disk.deadlines(&Deadline::default(), None)? {
            rebuild.batch.set(old?, false);
            rebuild.write_beyond(rebuild.batch_bytes_max)?;
        }
        Ok(rebuild)
    }

    pub(crate) fn add(&mut self, deadline_ms: u64, key: &[u8]) -> Result<(), EngineError> {
        self.count += 1;
        self.batch.set((deadline_ms, key.into()), true);
        self.write_beyond(self.batch_bytes_max)
    }

    pub(crate) fn finish(mut self) -> Result<Deadlines, EngineError> {
        self.write_beyond(0)?;
        Ok(Deadlines { unwritten: Some(Arc::new(self.batch)), ..Deadlines::unread(self.count, 0) })
    }

    fn write_beyond(&mut self, bytes_max: u64) -> Result<(), EngineError> {
        if self.batch.bytes <= bytes_max {
            return Ok(());
        }
        if self.disk.runs() >= RUNS_MAX {
            self.disk.compact_now();
        }
        let written = self.disk.change(|sink| {
            sink.hurries = true;
            sink.put_deadlines(self.batch.iter())?;
            self.disk.saved().map(Some)
        });
        match written {
            Ok(_) => self.batch = Changes::default(),
            // The engine must open on a full disk. The rest waits in memory for a checkpoint.
            Err(error) if error.is_disk_full() => self.batch_bytes_max = u64::MAX,
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
