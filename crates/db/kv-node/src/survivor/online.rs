//! Reads a running node's replica of a lost group, and copies it for the group's successor.
//!
//! The replica's own files stay as they are until the recovery is complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{Engine, FjallEngine, ReadView};
use kv_core::batch::take_payload_header;
use kv_core::shards::{Phase, ShiftStep};
use kv_core::{ClusterTime, Command, SlotSet, Stamp};
use shard_core::LogEnd;
use stdx::{GroupId, LogIndex};
use wal::{LogReader, ReadError};

use super::{CHUNK_BYTES, SurvivorError, apply, copy};
use crate::config::Config;
use crate::disk::group_dir;
use crate::log_entry::KIND_DATA;
use crate::replica::hosting;
use crate::replica::recovery::open_engine_aside;
use crate::replica::snapshot::pending_installation;

/// The last entry that a replica has in its log or its engine.
pub(crate) fn end_of(
    engine: &dyn Engine,
    log: &dyn LogReader,
    group: GroupId,
) -> Result<LogEnd, SurvivorError> {
    let applied = LogEnd { term: engine.applied_term(), index: engine.applied() };
    let last = last_index(log, group);
    match log.entries(group, last, last, 0) {
        Ok(entries) => {
            let ends = entries.iter().map(|it| LogEnd { term: it.term, index: it.index });
            Ok(ends.fold(applied, LogEnd::max))
        }
        Err(ReadError::Compacted { .. }) => Ok(applied),
        Err(source) => Err(SurvivorError::Entries { from: last, source }),
    }
}

fn last_index(log: &dyn LogReader, group: GroupId) -> LogIndex {
    let beyond = LogIndex::new(u64::MAX);
    match log.entries(group, beyond, beyond, 0) {
        Err(ReadError::OutOfRange { last, .. }) => last,
        other => unreachable!("no log has the greatest index: {other:?}"),
    }
}

/// What a replica would hold if it applied its whole log. After a restart without a leader, it has
/// applied only its last checkpoint.
pub(crate) struct Outlook {
    /// The slots of which it would have all records.
    pub(crate) slots: SlotSet,
    pub(crate) time: ClusterTime,
    /// The slots of each migration that is in flight.
    migrations: BTreeMap<u64, SlotSet>,
    applied: LogIndex,
}

impl Outlook {
    pub(crate) fn of(view: &ReadView<'_>) -> Self {
        let mut slots = view.slots().cloned().unwrap_or_default();
        let mut migrations = BTreeMap::new();
        for migration in view.shifts() {
            if matches!(migration.phase, Phase::Frozen | Phase::Sealed) {
                slots.add(&migration.slots);
            }
            migrations.insert(migration.id, migration.slots);
        }
        Self { slots, time: view.time(), migrations, applied: view.applied() }
    }

    /// Follows the timestamps and the migration steps of the log, and executes nothing.
    pub(crate) fn read(
        &mut self,
        log: &dyn LogReader,
        group: GroupId,
    ) -> Result<(), SurvivorError> {
        let last = last_index(log, group);
        while self.applied < last {
            let from = self.applied.next();
            let entries = match log.entries(group, from, last, CHUNK_BYTES) {
                // The group has a leader, and so needs no recovery.
                Err(ReadError::Compacted { .. }) => break,
                entries => entries.map_err(|source| SurvivorError::Entries { from, source })?,
            };
            for entry in entries {
                self.applied = entry.index;
                if entry.kind == KIND_DATA {
                    self.follow(&entry.payload)
                        .ok_or(SurvivorError::Unknown { index: entry.index })?;
                }
            }
        }
        Ok(())
    }

    fn follow(&mut self, mut payload: &[u8]) -> Option<()> {
        let Stamp { now_ms, calendar_ahead_ms } = take_payload_header(&mut payload).ok()?.stamp;
        let ahead_ms = calendar_ahead_ms.unwrap_or_else(|| self.time.calendar_ahead_ms());
        self.time = ClusterTime::new(now_ms, ahead_ms);
        while !payload.is_empty() {
            let Command::Shift(shift) = Command::decode(&mut payload).ok()? else { continue };
            let mut end = || self.migrations.remove(&shift.id).unwrap_or_default();
            match shift.step {
                ShiftStep::Take | ShiftStep::Thaw => self.slots.add(&end()),
                ShiftStep::Drop { .. } => self.slots.remove(&end()),
                ShiftStep::Open { slots } | ShiftStep::Freeze { slots } => {
                    self.migrations.insert(shift.id, slots);
                }
                _ => {}
            }
        }
        Some(())
    }
}

/// Opens the last checkpoint of a stopped replica. It is empty if the node had no replica.
pub(crate) fn open_stopped(
    config: &Config,
    group: GroupId,
) -> Result<Arc<FjallEngine>, SurvivorError> {
    let dir = group_dir(&config.data_dir, group);
    let engine = open_engine_aside(config, &dir.join("engine"), group)?;
    // A crash may have left the engine behind the log's base.
    pending_installation(&dir.join("snapshots"), &*engine)?;
    Ok(engine)
}

/// Opens the successor's engine. The first call fills it with all that the replica of `group` has.
pub(crate) fn open_copy(
    config: &Config,
    log: &dyn LogReader,
    (group, successor): (GroupId, GroupId),
) -> Result<Arc<FjallEngine>, SurvivorError> {
    let dir = group_dir(&config.data_dir, successor);
    let engine_dir = dir.join("engine");
    if hosting::is_inherited(&dir) {
        return Ok(open_engine_aside(config, &engine_dir, successor)?);
    }
    assert!(!hosting::is_hosted(&dir), "a successor starts only after its recovery");
    copy::remove(&dir)?;
    copy::make_dir(&dir)?;
    let copied = open_engine_aside(config, &engine_dir, successor)?;
    let stopped = open_stopped(config, group)?;
    let end = end_of(&*stopped, log, group)?;
    let failed = |source| SurvivorError::Engine { dir: engine_dir.clone(), source };
    if stopped.applied() > LogIndex::ZERO {
        stopped.snapshot().and_then(|mut it| copied.install(&mut it)).map_err(failed)?;
    }
    drop(stopped);
    if let Some(damage) = apply(&copied, log, (group, end.index))? {
        return Err(SurvivorError::Entries {
            from: copied.applied().next(),
            source: damage.into(),
        });
    }
    copied.persist().map_err(failed)?;
    hosting::mark_inherited(&dir, config.node_id)?;
    Ok(copied)
}
