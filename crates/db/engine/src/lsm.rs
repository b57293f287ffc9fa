//! An open fjall database: its options, the steps of its compaction, and the removal of the tables
//! that they replace.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use fjall::compaction::Leveled;
use fjall::config::{CompressionPolicy, PartitioningPolicy, PinningPolicy};
use fjall::{AbstractTree as _, Database, Keyspace, KeyspaceCreateOptions};
use lsm_tree::{Cache, CompressionType, SeqNo};
use parking_lot::Mutex;

use crate::backlog::Backlog;
use crate::options::Options;
use crate::paced_sync::PacedSync;
use crate::table_set::TableSet;

/// Each checkpoint is a run in level 0. Compacting those rewrites much of the next level, so the
/// threshold is above fjall's four runs; only reads of non-resident records search them.
const LEVEL_0_TABLES_MAX: u8 = 8;

/// The size at which an ingestion or a compaction begins a new table.
const TABLE_BYTES: u64 = 64 << 20;

/// Scaled tables have at least this fraction of the full size, and of the largest table: lsm-tree
/// skips compactions that would read more than 50 times their size.
const SCALED_TABLE_PART: u64 = 8;

/// Tables are not scaled down to more than this many. Each takes a file descriptor.
const SCALED_TABLES_MAX: u64 = 128;

/// fjall updates its watermark after an ingestion, or else after this many snapshots have closed.
const SNAPSHOTS_PER_UPDATE: usize = 10_000;

/// The most replaced tables that are freed gradually at once. Each takes a file descriptor.
const TRUNCATED_TABLES_MAX: usize = 256;

/// A database with one keyspace.
pub(crate) struct Lsm {
    pub(crate) tables: TableSet,
    pub(crate) database: Database,
    pub(crate) keyspace: Keyspace,
    pub(crate) backlog: Backlog,
    /// Pruned tables wait for a new manifest. The next open deletes those that it does not name.
    pub(crate) has_pruned: AtomicBool,
    /// [`TABLE_BYTES`], except in tests.
    table_bytes: u64,
    /// The tables that compaction has replaced, until their files are gone. Held during a refresh.
    replaced: Mutex<Vec<Arc<PathBuf>>>,
    /// Held by [`Self::oldest_snapshot`], so that one call does not see the snapshots of another.
    probing: Mutex<()>,
}

impl Lsm {
    pub(crate) fn open(path: &Path, options: &Options) -> fjall::Result<Self> {
        Self::open_with(path, options, TABLE_BYTES)
    }

    fn open_with(path: &Path, options: &Options, table_bytes: u64) -> fjall::Result<Self> {
        // Nothing is ever in the memtable, and `Compactor` compacts.
        let builder = Database::builder(path).worker_threads_unchecked(0);
        let mut config = builder.manual_journal_persist(true).into_config();
        config.cache = shared_cache(options.cache_bytes.get());
        let database = Database::open(config)?;
        let strategy = Leveled::default().with_table_target_size(table_bytes);
        let keyspace = database.keyspace("records", || keyspace_options(strategy, options))?;
        // fjall does this only if it finds a journal. Otherwise new records would count as the oldest.
        let next_seqno = keyspace.tree.get_highest_seqno().map_or(0, |it| it + 1);
        database.supervisor.seqno.fetch_max(next_seqno);
        database.supervisor.snapshot_tracker.set(next_seqno);
        let tables = TableSet::new(options.memory_bytes_max.get());
        let lsm = Self {
            tables,
            database,
            keyspace,
            backlog: Backlog::new(),
            has_pruned: AtomicBool::new(false),
            table_bytes,
            replaced: Mutex::default(),
            probing: Mutex::new(()),
        };
        lsm.refresh();
        Ok(lsm)
    }

    /// Whether an earlier release created it, so that checkpoints are not partitioned. fjall writes
    /// them with the policy of level 1.
    pub(crate) fn has_old_layout(&self) -> bool {
        self.keyspace.config.filter_block_partitioning_policy.starts_with(&[false])
    }

    /// Must follow every change of the LSM.
    pub(crate) fn refresh(&self) {
        let mut replaced = self.replaced.lock();
        replaced.extend(self.tables.refresh(&self.keyspace.tree));
        let version = self.keyspace.tree.current_version();
        let (runs, bytes) = (version.l0().run_count() as u64, version.l0().size());
        self.backlog.set_runs(runs.max(bytes / self.table_bytes));
    }

    /// Runs the compaction strategy once. Returns whether it should run again at once.
    ///
    /// A step below level 0 moves about one table, and comes first while its level is fuller. With
    /// one step per checkpoint, level 0 would grow with the data.
    pub(crate) fn compact_step(&self) -> fjall::Result<bool> {
        let (tree, snapshots) = (&self.keyspace.tree, &self.database.supervisor.snapshot_tracker);
        self.remove_replaced_tables()?;
        let mut strategy = Arc::clone(&self.keyspace.config.compaction_strategy);
        if let Some(runs) = self.backlog.runs() {
            strategy = Arc::new(self.scaled_strategy(runs.max(1)));
        }
        let (before, watermark) = (snapshots.get(), snapshots.get_seqno_safe_to_gc());
        PacedSync::new(&self.keyspace).during(|| tree.compact(strategy, watermark))?;
        self.remove_replaced_tables()?;
        let runs = self.backlog.runs().unwrap_or_else(|| tree.l0_run_count() as u64);
        // An old snapshot keeps the input of every step, which could fill the disk.
        Ok(runs >= u64::from(LEVEL_0_TABLES_MAX)
            && snapshots.get() > before
            && self.oldest_snapshot() >= before)
    }

    /// A strategy whose level 1 is about twice as large as a full level 0, which now has `runs`.
    ///
    /// Keys are ordered by hash slot, so each compaction of level 0 rewrites all of level 1. At its
    /// fixed size, write amplification would be inversely proportional to the size of checkpoints.
    fn scaled_strategy(&self, runs: u64) -> Leveled {
        let version = self.keyspace.tree.current_version();
        let when_full = |now: u64| now * u64::from(LEVEL_0_TABLES_MAX) / runs;
        // lsm-tree counts tables, of which a checkpoint just above their size has two.
        let tables = u8::try_from(when_full(version.l0().table_count() as u64));
        let tables = tables.unwrap_or(u8::MAX).max(LEVEL_0_TABLES_MAX);
        let sizes = version.iter_tables().map(|it| it.metadata.file_size);
        let table_bytes = (2 * when_full(version.l0().size()) / u64::from(tables))
            .max(sizes.fold(self.table_bytes, u64::max) / SCALED_TABLE_PART)
            .max(self.tables.disk_bytes() / SCALED_TABLES_MAX);
        Leveled::default()
            .with_l0_threshold(tables)
            .with_table_target_size(table_bytes.min(self.table_bytes))
    }

    /// Frees the replaced tables that no snapshot needs. lsm-tree would keep them until the first
    /// compaction after the next checkpoint.
    pub(crate) fn remove_replaced_tables(&self) -> fjall::Result<()> {
        self.refresh();
        let paths = self.replaced.lock().clone();
        if paths.is_empty() {
            return Ok(());
        }
        // A file that cannot be opened is gone already, or is freed at once.
        let files = paths.iter().filter_map(|path| File::options().write(true).open(&**path).ok());
        let files: Vec<_> = files.take(TRUNCATED_TABLES_MAX).collect();
        let oldest = self.oldest_snapshot();
        self.keyspace.tree.get_version_history_lock().maintenance(self.keyspace.path(), oldest)?;
        self.replaced.lock().retain(|path| path.exists());
        if let Err(error) = files.iter().try_for_each(files::let_go) {
            tracing::debug!("replaced tables are freed at once: {error}");
        }
        Ok(())
    }

    /// A lower bound on the sequence numbers of all open and future snapshots.
    pub(crate) fn oldest_snapshot(&self) -> SeqNo {
        let _alone = self.probing.lock();
        let snapshots = &self.database.supervisor.snapshot_tracker;
        (0..SNAPSHOTS_PER_UPDATE).for_each(|_| drop(snapshots.open()));
        snapshots.get_seqno_safe_to_gc() + 1
    }
}

/// The options of a new generation. fjall stores them, so an existing one keeps its own.
///
/// Filters and block indexes are split into blocks of 4 KiB. Whole ones would have to be pinned,
/// beyond the memory budget: the block cache refuses what exceeds one of its shards.
fn keyspace_options(strategy: Leveled, options: &Options) -> KeyspaceCreateOptions {
    let mut base = KeyspaceCreateOptions::default();
    if options.compresses_all_levels {
        base = base.data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4));
    }
    base.compaction_strategy(Arc::new(strategy.with_l0_threshold(LEVEL_0_TABLES_MAX)))
        .filter_block_pinning_policy(PinningPolicy::all(true))
        .index_block_pinning_policy(PinningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
}

/// The process's block cache of this size. One for each group would multiply its memory.
fn shared_cache(bytes: u64) -> Arc<Cache> {
    static CACHES: Mutex<Vec<Weak<Cache>>> = Mutex::new(Vec::new());
    let mut caches = CACHES.lock();
    caches.retain(|it| it.strong_count() > 0);
    let found = caches.iter().filter_map(Weak::upgrade).find(|it| it.capacity() == bytes);
    found.unwrap_or_else(|| {
        let cache = Arc::new(Cache::with_capacity_bytes(bytes));
        caches.push(Arc::downgrade(&cache));
        cache
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fjall::Readable as _;
    use stdx::Prng;
    use tempfile::TempDir;

    use super::*;
    use crate::table_set::Purpose;

    type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

    fn open(table_bytes: u64) -> (TempDir, Lsm) {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let lsm = Lsm::open_with(dir.path(), &Options::default(), table_bytes).unwrap();
        (dir, lsm)
    }

    /// Half of them differ only after their heads.
    fn key(number: u64) -> Vec<u8> {
        format!(
            "{}{number}",
            if number.is_multiple_of(2) { "a long and common prefix" } else { "" }
        )
        .into()
    }

    /// Writes or deletes random keys below `keys`.
    fn ingest(lsm: &Lsm, prng: &mut Prng, (count, keys): (usize, u64), bytes: usize) -> Model {
        let change = |_| {
            let mut value = vec![0; bytes];
            prng.fill(&mut value);
            (key(prng.below(keys)), prng.chance(4, 5).then_some(value))
        };
        let changes: Model = (0..count).map(change).collect();
        let mut ingestion = lsm.keyspace.start_ingestion().unwrap();
        for (key, value) in &changes {
            match value {
                Some(value) => ingestion.write(&key[..], &value[..]).unwrap(),
                None => ingestion.write_tombstone(&key[..]).unwrap(),
            }
        }
        ingestion.finish().unwrap();
        lsm.refresh();
        changes
    }

    fn check(lsm: &Lsm, model: &Model, keys: u64) {
        // As at the end of a checkpoint.
        let _locked = lsm.keyspace.tree.get_version_history_lock();
        for key in (0..keys).map(key) {
            let expected = model.get(&key).and_then(Option::as_deref);
            // The first one meets what a check of an earlier list has fetched.
            for purpose in [Purpose::Command, Purpose::Fetch, Purpose::Command] {
                assert_eq!(lsm.tables.get(&key, purpose).unwrap().as_deref(), expected);
            }
        }
    }

    fn unused_tables(lsm: &Lsm) -> usize {
        let files = std::fs::read_dir(lsm.keyspace.path().join("tables")).unwrap();
        files.count() - lsm.keyspace.tree.table_count()
    }

    #[test]
    fn look_ups_equal_a_model_with_all_some_or_no_filters_in_memory() {
        let ((_dir, lsm), mut prng, mut model) = (open(1 << 20), Prng::from_seed(1), Model::new());
        // It makes compaction keep several versions of a key in one table.
        let _snapshot = lsm.database.snapshot();
        for _ in 0..11 {
            model.extend(ingest(&lsm, &mut prng, (5_000, 12_000), 4));
            check(&lsm, &model, 500);
            lsm.compact_step().unwrap();
        }
        let mut before = u64::MAX;
        for budget in [1 << 20, 32 << 10, 0] {
            assert!(lsm.tables.set_budget(budget));
            lsm.refresh();
            check(&lsm, &model, 12_100);
            let bytes = lsm.tables.filter_bytes();
            assert!(bytes <= budget / 4 && bytes < before, "{bytes} of {budget}");
            before = bytes;
        }
    }

    #[test]
    fn level_0_and_unused_tables_do_not_grow_with_the_data() {
        let ((_dir, lsm), mut prng, mut model) = (open(8 << 10), Prng::from_seed(2), Model::new());
        let mut further_steps = 0;
        for _ in 0..50 {
            model.extend(ingest(&lsm, &mut prng, (25, 3_000), 1_000));
            while lsm.compact_step().unwrap() {
                further_steps += 1;
            }
            assert!(lsm.keyspace.tree.l0_run_count() < usize::from(LEVEL_0_TABLES_MAX));
            assert_eq!(unused_tables(&lsm), 0);
        }
        assert!(further_steps > 0);
        check(&lsm, &model, 3_000);
    }

    #[test]
    fn large_checkpoints_count_as_several_runs_until_they_are_compacted() {
        let ((_dir, lsm), mut prng) = (open(8 << 10), Prng::from_seed(5));
        lsm.backlog.set_beyond_memory(true);
        for _ in 0..LEVEL_0_TABLES_MAX {
            ingest(&lsm, &mut prng, (50, 3_000), 1_000);
        }
        assert!(lsm.backlog.runs() > Some(24));
        assert!(!lsm.compact_step().unwrap());
        assert_eq!(lsm.backlog.runs(), Some(0));
    }

    #[test]
    fn small_checkpoints_are_rewritten_less_often_beyond_memory() {
        let [fixed, scaled] = [false, true].map(|is_beyond_memory| {
            let ((_dir, lsm), mut prng) = (open(256 << 10), Prng::from_seed(6));
            let (mut model, mut written) = (Model::new(), BTreeMap::new());
            lsm.backlog.set_beyond_memory(is_beyond_memory);
            for _ in 0..256 {
                model.extend(ingest(&lsm, &mut prng, (10, 20_000), 1_000));
                let mut is_due = true;
                while is_due {
                    is_due = lsm.compact_step().unwrap();
                    let version = lsm.keyspace.tree.current_version();
                    written
                        .extend(version.iter_tables().map(|it| (it.id(), it.metadata.file_size)));
                }
                assert!(lsm.keyspace.tree.l0_run_count() < 2 * usize::from(LEVEL_0_TABLES_MAX));
            }
            check(&lsm, &model, 20_000);
            written.values().sum::<u64>()
        });
        assert!(scaled < fixed / 4 * 3, "{scaled} and {fixed} bytes");
    }

    #[test]
    fn a_snapshot_keeps_its_tables_until_it_is_closed() {
        let ((_dir, lsm), mut prng) = (open(8 << 10), Prng::from_seed(3));
        let model = ingest(&lsm, &mut prng, (50, 50), 100);
        let snapshot = lsm.database.snapshot();
        for _ in 0..10 {
            ingest(&lsm, &mut prng, (50, 50), 100);
            assert!(!lsm.compact_step().unwrap());
        }
        assert!(unused_tables(&lsm) > 0);
        for (key, value) in &model {
            assert_eq!(snapshot.get(&lsm.keyspace, key).unwrap().as_deref(), value.as_deref());
        }
        drop(snapshot);
        lsm.compact_step().unwrap();
        assert_eq!(unused_tables(&lsm), 0);
    }

    #[test]
    fn databases_share_a_cache_but_no_blocks() {
        let (both, mut prng) = ([open(1 << 20), open(1 << 20)], Prng::from_seed(4));
        for (_, lsm) in &both {
            check(lsm, &ingest(lsm, &mut prng, (50, 50), 8), 50);
        }
        let [first, second] = both.each_ref().map(|it| &it.1.keyspace.tree.tree_config().cache);
        assert!(Arc::ptr_eq(first, second));
    }
}
