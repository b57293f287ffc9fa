//! The layout of the LSM's tables, and their verification.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::config::{PartitioningPolicy, PinningPolicy};
use fjall::{AbstractTree as _, KeyspaceCreateOptions};
use xxhash_rust::xxh3::Xxh3Default;

use super::{Disk, file_error};
use crate::error::EngineError;

/// Each checkpoint is a run in level 0. Compacting those rewrites much of the next level, so the
/// threshold is above fjall's four runs; only reads of non-resident records search them.
const LEVEL_0_TABLES_MAX: u8 = 8;

/// The options of a new generation. fjall stores them, so an existing one keeps its own.
pub(super) fn keyspace_options() -> KeyspaceCreateOptions {
    let strategy = Leveled::default().with_l0_threshold(LEVEL_0_TABLES_MAX);
    KeyspaceCreateOptions::default()
        .compaction_strategy(Arc::new(strategy))
        .filter_block_pinning_policy(PinningPolicy::all(true))
        .index_block_pinning_policy(PinningPolicy::all(true))
        .filter_block_partitioning_policy(partitioning())
        .index_block_partitioning_policy(partitioning())
}

/// The levels whose filters and block indexes are split into blocks of 4 KiB, not pinned in memory.
///
/// A table's whole filter takes megabytes. The block cache refuses what exceeds one of its shards,
/// of which it has four per CPU, so every look-up would read an unpinned one again. fjall never
/// pins those of a table that it has just ingested, which it writes with the policy of level 1.
fn partitioning() -> PartitioningPolicy {
    PartitioningPolicy::new([true, true, false, true])
}

impl Disk {
    /// Whether an earlier release created this generation, without [`partitioning`].
    pub(crate) fn has_old_layout(&self) -> bool {
        self.keyspace().is_ok_and(|it| it.config.filter_block_partitioning_policy != partitioning())
    }

    /// Checks every table against its checksum. A scan of all records would miss the filters.
    pub(crate) fn verify_tables(&self) -> Result<(), EngineError> {
        let version = self.keyspace()?.tree.current_version();
        for table in version.iter_tables() {
            let found = checksum_of(&table.path).map_err(file_error("read", &table.path))?;
            if found != table.checksum().into_u128() {
                return Err(self.corrupt("a table does not match its checksum"));
            }
        }
        Ok(())
    }
}

fn checksum_of(path: &Path) -> io::Result<u128> {
    let mut file = BufReader::with_capacity(1 << 20, File::open(path)?);
    let mut hasher = Xxh3Default::new();
    while let length @ 1.. = file.fill_buf()?.len() {
        hasher.update(file.buffer());
        file.consume(length);
    }
    Ok(hasher.digest128())
}
