//! Rewrites single tables without the records that newer tables hide.
//!
//! A compaction merges whole levels, and needs room for a copy of them. A pruned table holds a
//! subset of the old one and takes its place in the manifest, so pruning needs room for one table.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use fjall::AbstractTree as _;
use lsm_tree::table::Writer;
use lsm_tree::{InternalValue, SeqNo, Table};

use super::manifest::{Manifest, TableEntry};
use super::{Disk, file_error};
use crate::error::EngineError;
use crate::paced_sync::PacedSync;
use crate::table_filter::Probe;

/// A step reads at most this many bytes and tables. The LSM cannot be reopened meanwhile.
const STEP_BYTES_MAX: u64 = 2 << 30;
const STEP_TABLES_MAX: usize = 64;

/// The bytes of a record in a table besides its key and value.
const RECORD_BYTES: u64 = 8;

/// One visit of every table, in steps.
#[derive(Debug)]
pub(crate) struct Pass {
    /// A table is rewritten if that frees one part in this many.
    freed_part: u64,
    /// The oldest first, so that later steps find tombstones that hide nothing any more.
    unvisited: VecDeque<u64>,
    /// The tables of the last step, each with its replacement unless it has no live record.
    pruned: Vec<(u64, Option<TableEntry>)>,
}

/// The disk space for a step.
#[derive(Clone, Copy)]
pub(crate) struct Room {
    /// It ends before its tables take more than this.
    pub(crate) bytes_aim: u64,
    /// Its first table may take this much.
    pub(crate) bytes_max: u64,
}

/// A table, and the runs that a look-up reaches before and after its own.
struct Placed {
    table: Table,
    newer: Vec<Vec<Table>>,
    older: Vec<Vec<Table>>,
}

/// The records of a table that are still needed.
#[derive(Default)]
struct Survey {
    /// One for each record, in order.
    is_live: Vec<bool>,
    live_bytes: u64,
    bytes: u64,
}

impl Pass {
    pub(crate) fn has_ended(&self) -> bool {
        self.unvisited.is_empty()
    }

    /// Whether the last step awaits [`Disk::commit_pruned`].
    pub(crate) const fn has_pruned(&self) -> bool {
        !self.pruned.is_empty()
    }

    /// Gives up the last step if a reopened or replaced LSM has deleted its tables.
    pub(crate) fn drop_lost_step(&mut self, disk: &Disk) {
        if !disk.has_pruned() {
            self.unvisited.extend(self.pruned.drain(..).map(|(id, _)| id));
        }
    }
}

impl Disk {
    /// A pass that rewrites each table of which it can free one part in `freed_part`.
    pub(crate) fn begin_pass(&self, freed_part: u64) -> Result<Pass, EngineError> {
        let version = self.keyspace()?.tree.current_version();
        let newest_first: Vec<_> = version.iter_tables().map(Table::id).collect();
        let unvisited = newest_first.into_iter().rev().collect();
        Ok(Pass { freed_part, unvisited, pruned: Vec::new() })
    }

    /// Whether pruned tables are on disk, and not yet in use.
    pub(crate) fn has_pruned(&self) -> bool {
        self.lsm().is_ok_and(|it| it.has_pruned.load(Ordering::Acquire))
    }

    /// Takes the next step of a pass. After [`EngineError::DiskFull`] the table comes up again.
    pub(crate) fn prune(
        &self,
        pass: &mut Pass,
        room: Room,
        is_cancelled: &AtomicBool,
    ) -> Result<(), EngineError> {
        let failed = |error: lsm_tree::Error| self.failed("prune a table")(error.into());
        let (mut read, mut written) = (0, 0);
        while read < STEP_BYTES_MAX
            && pass.pruned.len() < STEP_TABLES_MAX
            && !is_cancelled.load(Ordering::Acquire)
            && let Some(id) = pass.unvisited.pop_front()
        {
            // A compaction may have replaced it.
            let Some(placed) = self.place(id)? else { continue };
            let (survey, size) =
                (placed.survey().map_err(failed)?, placed.table.metadata.file_size);
            read += size;
            if (survey.bytes - survey.live_bytes).saturating_mul(pass.freed_part) < survey.bytes {
                continue;
            }
            let needed = survey.share_of(size);
            if pass.has_pruned() && written + needed > room.bytes_aim {
                pass.unvisited.push_front(id);
                break;
            }
            match self.rewrite(&placed.table, &survey, needed <= room.bytes_max) {
                Ok(entry) => pass.pruned.push((id, entry)),
                Err(error) => {
                    pass.unvisited.extend(error.is_disk_full().then_some(id));
                    return Err(error);
                }
            }
            written += needed;
            self.lsm()?.has_pruned.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Makes the last step durable. No compaction may be running, and [`Self::reopen`] must follow,
    /// also after [`EngineError::DiskFull`]. Returns the old tables, for [`files::let_go`].
    pub(crate) fn commit_pruned(&self, pass: &mut Pass) -> Result<Vec<File>, EngineError> {
        let failed = || file_error("replace the manifest in", &self.path);
        let mut manifest = Manifest::read(self.keyspace()?.path()).map_err(failed())?;
        let mut old = Vec::new();
        for (id, entry) in &pass.pruned {
            if manifest.replace_table(*id, *entry) {
                // A file that cannot be opened is freed at once.
                old.extend(File::options().write(true).open(manifest.table_path(*id)).ok());
            }
        }
        manifest.commit().map_err(failed())?;
        pass.pruned.clear();
        Ok(old)
    }

    fn place(&self, id: u64) -> Result<Option<Placed>, EngineError> {
        let (version, mut runs) = (self.keyspace()?.tree.current_version(), Vec::new());
        for level in version.iter_levels() {
            runs.extend(level.iter().map(|run| run.to_vec()));
        }
        let find = |(at, run): (usize, &Vec<Table>)| {
            Some((at, run.iter().find(|it| it.id() == id)?.clone()))
        };
        let found = runs.iter().enumerate().find_map(find);
        Ok(found.map(|(at, table)| {
            let older = runs.split_off(at + 1);
            runs.truncate(at);
            Placed { table, newer: runs, older }
        }))
    }

    fn rewrite(
        &self,
        table: &Table,
        survey: &Survey,
        has_room: bool,
    ) -> Result<Option<TableEntry>, EngineError> {
        if survey.live_bytes == 0 {
            return Ok(None);
        }
        if !has_room {
            return Err(EngineError::DiskFull { action: "prune a table", path: self.path.clone() });
        }
        let keyspace = self.keyspace()?;
        let id = keyspace.tree.get_next_table_id();
        let path = table.path.with_file_name(id.to_string());
        let written = PacedSync::new(keyspace).during(|| write_live(table, survey, &path, id));
        if written.is_err()
            && let Err(error) = fs::remove_file(&path)
        {
            tracing::debug!("a partial table stays until the LSM is reopened: {error}");
        }
        written.map_err(|error| self.failed("prune a table")(error.into()))
    }
}

impl Placed {
    /// A record that is hidden stays so, whatever checkpoints and compactions do meanwhile.
    fn survey(&self) -> lsm_tree::Result<Survey> {
        let (mut survey, mut last_key) = (Survey::default(), None);
        for record in self.table.scan()? {
            let record = record?;
            let is_live =
                last_key.as_ref() != Some(&record.key.user_key) && self.is_needed(&record)?;
            let bytes = (record.key.user_key.len() + record.value.len()) as u64 + RECORD_BYTES;
            survey.is_live.push(is_live);
            survey.live_bytes += if is_live { bytes } else { 0 };
            survey.bytes += bytes;
            last_key = Some(record.key.user_key);
        }
        Ok(survey)
    }

    fn is_needed(&self, record: &InternalValue) -> lsm_tree::Result<bool> {
        let probe = Probe::new(&record.key.user_key);
        Ok(!has_key(&self.newer, &probe)?
            && (!record.is_tombstone() || has_key(&self.older, &probe)?))
    }
}

impl Survey {
    /// The part of a file that its live records take.
    fn share_of(&self, file_bytes: u64) -> u64 {
        let live = u128::from(file_bytes) * u128::from(self.live_bytes);
        u64::try_from(live / u128::from(self.bytes.max(1))).expect("it is at most the whole")
    }
}

/// Whether any of some runs has a record or a tombstone for a key.
fn has_key(runs: &[Vec<Table>], probe: &Probe<'_>) -> lsm_tree::Result<bool> {
    for run in runs {
        let at = run.partition_point(|it| **it.metadata.key_range.max() < *probe.key);
        if let Some(table) = run.get(at)
            && **table.metadata.key_range.min() <= *probe.key
            && table.get(probe.key, SeqNo::MAX, probe.hash)?.is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn write_live(
    table: &Table,
    survey: &Survey,
    path: &Path,
    id: u64,
) -> lsm_tree::Result<Option<TableEntry>> {
    let writer = Writer::new(path.to_owned(), id, 0)?;
    let writer = writer.use_data_block_compression(table.metadata.data_block_compression);
    let mut writer = writer.use_partitioned_index().use_partitioned_filter();
    for (record, is_live) in table.scan()?.zip(&survey.is_live) {
        let record = record?;
        if *is_live {
            writer.write(record)?;
        }
    }
    let written = writer.finish()?;
    Ok(written.map(|(id, checksum)| TableEntry { id, checksum: checksum.into_u128(), seqno: 0 }))
}
