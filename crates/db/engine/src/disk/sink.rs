//! Atomic changes of a generation.

use std::sync::atomic::Ordering;

use kv_core::layout::{KIND_DEADLINE, KIND_STATE, KIND_SUMMARY, PREFIX_BYTES};
use kv_core::limits::KEY_BYTES_MAX;

use super::{Deadline, Disk, Saved};
use crate::error::EngineError;
use crate::paced_sync::PacedSync;
use crate::yielder::Yielder;

/// Deadlines that are written between two reads of the clock.
const YIELD_PERIOD: usize = 64;

/// lsm-tree panics on a stored key of 64 KiB. Those of the deadline index are the longest.
pub(crate) const STORABLE_KEY_BYTES_MAX: usize =
    u16::MAX as usize - PREFIX_BYTES - size_of::<u64>();

const _: () = assert!(KEY_BYTES_MAX <= STORABLE_KEY_BYTES_MAX, "every key can be stored");

/// Puts a stored value under a stored key, or a tombstone.
type PutStored<'a> = dyn FnMut(&[u8], Option<&[u8]>) -> fjall::Result<()> + 'a;

/// Receives the records of a change, in ascending key order.
pub(crate) struct Sink<'a> {
    disk: &'a Disk,
    key: Vec<u8>,
    write: &'a mut PutStored<'a>,
    paced_sync: PacedSync,
    /// Skip the pauses that leave disk bandwidth to other writers.
    pub(crate) hurries: bool,
}

impl Sink<'_> {
    /// Writes a record, or removes it if there is no value.
    pub(crate) fn put(
        &mut self,
        slot: u16,
        key: &[u8],
        stored: Option<&[u8]>,
    ) -> Result<(), EngineError> {
        self.put_stored(&[&self.disk.slot_prefix(slot), key], stored)
    }

    /// Adds entries to the deadline index (`true`) or deletes them, in order and after all records.
    pub(crate) fn put_deadlines<'d>(
        &mut self,
        changes: impl Iterator<Item = (&'d Deadline, bool)>,
    ) -> Result<(), EngineError> {
        let (prefix, mut yielder) = (self.disk.own_key(KIND_DEADLINE), Yielder::default());
        for (nth, ((deadline_ms, key), exists)) in changes.enumerate() {
            self.put_stored(&[&prefix, &deadline_ms.to_be_bytes(), key], exists.then_some(&[]))?;
            if nth % YIELD_PERIOD == 0 && !self.hurries {
                yielder.yield_if_due();
            }
        }
        Ok(())
    }

    /// Writes the summary, which must come last.
    pub(crate) fn put_summary(&mut self, summary: &[u8]) -> Result<(), EngineError> {
        self.put_stored(&[&self.disk.own_key(KIND_SUMMARY)], Some(summary))
    }

    #[inline]
    fn put_stored(&mut self, key: &[&[u8]], stored: Option<&[u8]>) -> Result<(), EngineError> {
        self.key.clear();
        key.iter().for_each(|part| self.key.extend_from_slice(part));
        let bytes = self.key.len() + stored.map_or(0, <[u8]>::len);
        self.disk.spend(bytes)?;
        (self.write)(&self.key, stored).map_err(self.disk.failed("write a checkpoint"))?;
        self.paced_sync.wrote(bytes, self.hurries);
        Ok(())
    }
}

impl Disk {
    /// Charges bytes to the test budget.
    fn spend(&self, bytes: usize) -> Result<(), EngineError> {
        let left = self.budget.load(Ordering::Relaxed);
        if left == u64::MAX {
            return Ok(());
        }
        match left.checked_sub(bytes as u64) {
            Some(left) => {
                self.budget.store(left, Ordering::Relaxed);
                Ok(())
            }
            None => {
                Err(EngineError::DiskFull { action: "write a checkpoint", path: self.path.clone() })
            }
        }
    }

    /// Changes records atomically and durably. `fill` writes them and returns the resulting state,
    /// or `None` to abort.
    pub(crate) fn change(
        &self,
        fill: impl FnOnce(&mut Sink<'_>) -> Result<Option<Saved>, EngineError>,
    ) -> Result<Option<Saved>, EngineError> {
        self.check_runs()?;
        let paced_sync = PacedSync::new(self.keyspace()?);
        let ingestion = self.keyspace()?.start_ingestion();
        let mut ingestion = ingestion.map_err(self.failed("begin a checkpoint"))?;
        let mut write = |key: &[u8], stored: Option<&[u8]>| match stored {
            Some(stored) => ingestion.write(key, stored),
            None => ingestion.write_tombstone(key),
        };
        let mut sink =
            Sink { disk: self, key: Vec::new(), write: &mut write, paced_sync, hurries: false };
        let Some(saved) = fill(&mut sink)? else {
            return Ok(None);
        };
        let state = ingestion.write(self.own_key(KIND_STATE).as_slice(), saved.encode().as_ref());
        state.map_err(self.failed("write a checkpoint"))?;
        ingestion.finish().map_err(self.failed("finish a checkpoint"))?;
        self.lsm()?.refresh();
        self.request_compaction(saved.machine.is_staging());
        Ok(Some(saved))
    }
}
