//! Merges runs within level 0, where every checkpoint adds one.
//!
//! fjall's own compaction rewrites all of level 0 together with the next level, which needs room for
//! a copy of both. The smallest few runs can be merged on a nearly full disk. lsm-tree does not
//! export the types that a compaction strategy needs, so this writes the tables and the manifest.

use std::fs::{self, File, TryLockError};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use fjall::AbstractTree as _;
use lsm_tree::merge::Merger;
use lsm_tree::table::Writer;
use lsm_tree::{Cache, Checksum, CompressionType, Table};

use super::manifest::{Manifest, READABLE_RUNS_MAX, Run, TableEntry};
use super::{Disk, file_error, lsm_error};
use crate::error::EngineError;
use crate::paced_sync::PacedSync;

/// No checkpoint is written beyond this many runs. Full compactions add a few more.
pub(crate) const RUNS_MAX: usize = 128;

/// The runs that one merge replaces.
const MERGED_RUNS: usize = 16;

/// The bytes of records after which a merge begins a new table, as an ingestion does.
const TABLE_BYTES_AIM: usize = 64 << 20;

/// Merged tables that are on disk, and not yet in use.
pub(crate) struct Merge {
    before: Manifest,
    after: Manifest,
}

impl Disk {
    /// The number of runs in level 0.
    pub(crate) fn runs(&self) -> usize {
        self.keyspace().map_or(0, |it| it.tree.l0_run_count())
    }

    /// Fails if one more run would make the manifest unreadable. fjall halts ordinary writes at 30
    /// runs, but never an ingestion.
    pub(super) fn check_runs(&self) -> Result<(), EngineError> {
        if self.runs() < READABLE_RUNS_MAX {
            return Ok(());
        }
        Err(self.too_many_runs())
    }

    pub(crate) fn too_many_runs(&self) -> EngineError {
        EngineError::DiskFull { action: "merge earlier checkpoints", path: self.path.clone() }
    }

    /// Merges the smallest consecutive runs, if `check_room` accepts their size. The LSM must have
    /// at least [`MERGED_RUNS`].
    pub(crate) fn merge_runs(
        &self,
        check_room: impl FnOnce(u64) -> Result<(), EngineError>,
    ) -> Result<Merge, EngineError> {
        let keyspace = self.keyspace()?;
        let failed = || file_error("read the manifest in", &self.path);
        let before = Manifest::read(keyspace.path()).map_err(failed())?;
        let (runs, bytes) = smallest_runs(&before).map_err(failed())?;
        check_room(bytes)?;
        let (mut after, next_id) = (before.clone(), &mut || keyspace.tree.get_next_table_id());
        let merged = PacedSync::new(keyspace).during(|| merge(&mut after, runs, next_id));
        merged.map_err(|error| self.failed("merge checkpoints")(error.into()))?;
        Ok(Merge { before, after })
    }

    /// Makes a merge durable, unless the LSM has changed since it began. [`Self::reopen`] must
    /// follow, also after [`EngineError::DiskFull`]: it removes whichever tables are not in use.
    pub(crate) fn commit_merge(&self, mut merge: Merge) -> Result<(), EngineError> {
        let failed = || file_error("replace the manifest in", &self.path);
        if Manifest::read(self.keyspace()?.path()).map_err(failed())? == merge.before {
            merge.after.commit().map_err(failed())?;
        }
        Ok(())
    }
}

/// Repairs a closed fjall database to which an earlier release has added more runs than lsm-tree
/// can read. Each step is atomic, and needs room for [`MERGED_RUNS`] of the smallest runs only.
pub(super) fn repair(database: &Path) -> Result<(), EngineError> {
    // fjall creates or reports whatever is missing.
    let keyspaces = fs::read_dir(database.join("keyspaces")).into_iter().flatten().flatten();
    for path in keyspaces.map(|it| it.path()) {
        let manifest = Manifest::read(&path);
        // lsm-tree does not verify the checksum, and deletes the tables that it finds no entry for.
        if manifest.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::InvalidData) {
            return Err(EngineError::Corrupt { path, what: "its list of tables is damaged" });
        }
        if manifest.is_ok_and(|it| it.runs.len() > READABLE_RUNS_MAX) {
            let _lock = lock(database)?;
            let repaired = repair_keyspace(&path);
            repaired.map_err(|error| lsm_error("merge checkpoints", path, error.into()))?;
        }
    }
    Ok(())
}

/// Takes fjall's own lock.
fn lock(database: &Path) -> Result<File, EngineError> {
    let path = database.join("lock");
    let file = File::open(&path).map_err(file_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(EngineError::InUse { path: database.to_owned() }),
        Err(TryLockError::Error(error)) => Err(file_error("lock", &path)(error)),
    }
}

fn repair_keyspace(path: &Path) -> lsm_tree::Result<()> {
    let mut manifest = Manifest::read(path)?;
    tracing::warn!(
        path = %path.display(),
        "merging {} checkpoints that an earlier release wrote without compaction",
        manifest.runs.len()
    );
    let mut last_id = manifest.tables().map(|it| it.id).max().unwrap_or(0);
    let mut next_id = || {
        last_id += 1;
        last_id
    };
    while manifest.runs.len() > READABLE_RUNS_MAX {
        manifest.remove_unused_files()?;
        let (runs, _) = smallest_runs(&manifest)?;
        merge(&mut manifest, runs, &mut next_id)?;
        manifest.commit()?;
    }
    Ok(())
}

/// The positions and the bytes of the [`MERGED_RUNS`] consecutive runs that are smallest. Others
/// cannot be merged: a look-up takes the record of the first run that has its key.
fn smallest_runs(manifest: &Manifest) -> io::Result<(Range<usize>, u64)> {
    let bytes_of = |table: &TableEntry| Ok(fs::metadata(manifest.table_path(table.id))?.len());
    let sizes = manifest.runs.iter().map(|run| run.iter().map(bytes_of).sum::<io::Result<u64>>());
    let sizes = sizes.collect::<io::Result<Vec<u64>>>()?;
    let sums = sizes.windows(MERGED_RUNS).map(|it| it.iter().sum::<u64>());
    let smallest = sums.enumerate().min_by_key(|(_, bytes)| *bytes);
    let (first, bytes) = smallest.ok_or_else(|| io::Error::other("too few runs to merge"))?;
    Ok((first..first + MERGED_RUNS, bytes))
}

/// Writes the newest version of each key in some runs, and puts the result in their place.
/// Tombstones stay, because they hide records of older runs.
fn merge(
    manifest: &mut Manifest,
    runs: Range<usize>,
    next_id: &mut dyn FnMut() -> u64,
) -> lsm_tree::Result<()> {
    // A scan bypasses the cache.
    let cache = Arc::new(Cache::with_capacity_bytes(0));
    let scans = manifest.runs[runs.clone()].iter().flatten().map(|table| {
        let (path, checksum) = (manifest.table_path(table.id), Checksum::from_raw(table.checksum));
        Table::recover(path, checksum, table.seqno, 0, Arc::clone(&cache), None, false, false)?
            .scan()
    });
    let mut records = Merger::new(scans.collect::<lsm_tree::Result<Vec<_>>>()?).peekable();
    let (mut merged, mut last_key) = (Run::new(), None);
    while records.peek().is_some() {
        let (id, mut bytes) = (next_id(), 0);
        let writer = Writer::new(manifest.table_path(id), id, 0)?;
        // The room that was checked is the size of the inputs, which may be compressed.
        let writer = writer.use_data_block_compression(CompressionType::Lz4);
        let mut writer = writer.use_partitioned_index().use_partitioned_filter();
        while bytes < TABLE_BYTES_AIM
            && let Some(record) = records.next().transpose()?
        {
            if last_key.as_ref() != Some(&record.key.user_key) {
                last_key = Some(record.key.user_key.clone());
                bytes += record.key.user_key.len() + record.value.len();
                writer.write(record)?;
            }
        }
        if let Some((id, checksum)) = writer.finish()? {
            merged.push(TableEntry { id, checksum: checksum.into_u128(), seqno: 0 });
        }
    }
    manifest.runs.splice(runs, [merged]);
    Ok(())
}
