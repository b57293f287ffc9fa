//! Replays an archive's files on temporary engines, as a replica applies its log.
//!
//! Nothing here depends on the kinds of commands or records, and the data may exceed memory.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::BytesMut;
use engine::{Engine as _, EngineError, FjallEngine, Options, SnapshotSource, Union};
use kv_core::batch::{PayloadHeader, Rules, take_payload_header};
use kv_core::{Command, Reply, Stamp, offline};
use stdx::{ByteSize, GroupId, LogIndex};

use crate::archive::file::{FileReader, Positions, Snapshot};

/// The memory for records, over all groups.
const MEMORY: ByteSize = ByteSize::mib(1 << 10);

/// Why an archive cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A file is damaged or unreadable.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// A snapshot or an entry cannot be applied.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The files do not lead to the restore point.
    #[error("the files of group {} do not lead to the restore point", .0.get())]
    Mismatch(GroupId),
    /// The cluster's data was incomplete and hidden.
    #[error("a backup was being restored at that time: choose an earlier or a later one")]
    Restoring,
}

/// The groups of one restore point, while they are rebuilt.
#[derive(Debug)]
pub struct Replay {
    /// Each group's engine, and the index that it must reach.
    groups: BTreeMap<GroupId, (FjallEngine, LogIndex)>,
}

impl Replay {
    /// Creates the engines in an empty directory.
    ///
    /// # Errors
    ///
    /// When an engine cannot be created.
    pub fn new(dir: &Path, target: &Positions) -> Result<Self, ReplayError> {
        let share = MEMORY.get() / target.len().max(1) as u64;
        let options = Options {
            memory_bytes_max: ByteSize::bytes(share),
            dirty_bytes_max: ByteSize::bytes(share / 2),
            history_bytes_max: ByteSize::kib(64),
            ..Options::default()
        };
        let mut groups = BTreeMap::new();
        for (group, position) in target {
            let engine = FjallEngine::open(&dir.join(group.get().to_string()), options)?;
            groups.insert(*group, (engine, position.index));
        }
        Ok(Self { groups })
    }

    /// Applies the next file. An engine skips the entries that its snapshot contains.
    ///
    /// # Errors
    ///
    /// When the file is damaged, or does not continue the earlier ones.
    pub fn apply(&self, mut file: FileReader<'_>) -> Result<(), ReplayError> {
        while let Some((group, index)) = file.advance()? {
            // The records of a group that has left are in the logs of their new owners.
            let Some((engine, _)) = self.groups.get(&group) else { continue };
            if index != LogIndex::ZERO {
                engine.apply(index, engine.applied_term(), &file.item, None)?;
            } else if !file.item.is_empty() {
                engine.install(&mut Snapshot { file: &mut file, taken: 0 })?;
            }
        }
        Ok(())
    }

    /// Continues beyond the restore point of a single group, with the entries up to a date.
    ///
    /// # Errors
    ///
    /// As [`Self::apply`].
    pub fn roll_forward(
        &mut self,
        mut file: FileReader<'_>,
        date_ms: u64,
    ) -> Result<(), ReplayError> {
        while let Some((group, index)) = file.advance()? {
            let found = self.groups.get_mut(&group);
            let (engine, target) = found.ok_or(ReplayError::Mismatch(group))?;
            if !file.item.is_empty() {
                let header = take_payload_header(&mut &file.item[..]);
                let stamp = header.map_err(EngineError::Entry)?.stamp;
                let known_ms = engine.view().time().calendar_ahead_ms();
                let ahead_ms = stamp.calendar_ahead_ms.unwrap_or(known_ms);
                let entry_ms = stamp.now_ms.saturating_add_signed(ahead_ms);
                // An entry of the same millisecond may have been sent after that time.
                if entry_ms >= date_ms {
                    break;
                }
            }
            engine.apply(index, engine.applied_term(), &file.item, None)?;
            *target = index;
        }
        Ok(())
    }

    /// The size of the keys and values.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.groups.values().map(|(engine, _)| engine.stats().data_bytes).sum()
    }

    /// The merged snapshot of all groups, with the TTLs that were left at a date. It has all
    /// of each transaction whose commit was recorded, and nothing of any other.
    ///
    /// # Errors
    ///
    /// When a group has not reached the restore point, or its engine fails.
    pub fn snapshot(&self, date_ms: u64) -> Result<Box<dyn SnapshotSource>, ReplayError> {
        let (mut engines, mut machines) = (Vec::new(), Vec::new());
        for (group, (engine, target)) in &self.groups {
            if engine.applied() != *target {
                return Err(ReplayError::Mismatch(*group));
            }
            if engine.view().is_restoring() {
                return Err(ReplayError::Restoring);
            }
            engines.push(engine);
            machines.push(engine.view().machine().clone());
        }
        offline::resolve(&machines, |nth, command| run_at(engines[nth], date_ms, command))?;
        let mut snapshots = Vec::new();
        for engine in engines {
            // The time of an idle group is that of its last entry.
            run_at(engine, date_ms, &Command::Tick)?;
            while engine.view().machine().remap().is_some() {
                run_at(engine, date_ms, &Command::Tick)?;
            }
            snapshots.push(engine.snapshot()?);
        }
        Ok(Box::new(Union::open(snapshots)?))
    }
}

/// Applies a command as the next entry.
fn run_at(engine: &FjallEngine, date_ms: u64, command: &Command<'_>) -> Result<Reply, EngineError> {
    let count_ms = engine.view().time().count_at(date_ms.cast_signed());
    let stamp = Stamp { now_ms: count_ms.try_into().unwrap_or(0), calendar_ahead_ms: None };
    let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
    command.encode(&mut entry);
    engine.apply(engine.applied().next(), engine.applied_term(), &entry, Some(&mut replies))?;
    Ok(replies.pop().unwrap_or(Reply::Nil))
}
