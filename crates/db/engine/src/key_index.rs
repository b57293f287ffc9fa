//! An ordered index of all keys, so that a page of a listing costs its size plus a logarithm.
//!
//! Records are stored by slot and hash, and most databases never list. So the index is built on
//! first use ([`Build`]), and writers never search it: an insertion into a B-tree of ten million
//! keys would cost more than the rest of a `SET`. They only append the keys that they create or
//! delete to a log, the *backlog*. A thread of the lowest priority merges the backlog into an
//! immutable [`Tree`]; a listing that finds it behind does that itself, without the engine's lock.
//!
//! The tree and the backlog together are the exact set of keys. Both are shared, so a
//! [`KeySnapshot`] takes microseconds and can be read while entries are applied. Each key has its
//! deadline, so that a snapshot can leave out the expired ones without reading their records.

mod build;
mod leaf;
mod log;
mod tree;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use kv_core::{Kind, ListQuery, Meta, StateMachine};
use parking_lot::Mutex;

pub(crate) use self::build::Build;
use self::log::{Change, KeyLog};
use self::tree::Tree;
use crate::error::EngineError;
use crate::pool::Pool;
use crate::spill::Spill;

/// Bytes of the log that writers pass to the merger at once.
const SEGMENT_BYTES: usize = 32 << 10;

/// The backlog that a page may search under the engine's lock: less than a millisecond.
const BACKLOG_BYTES_AIM: usize = 128 << 10;

/// The index is dropped when its backlog exceeds a quarter of the memory budget, and this.
const BACKLOG_LIMIT_BYTES_MIN: u64 = 64 << 20;

/// The pause between two background merges. A merge visits every leaf, so larger ones cost less.
const MERGE_PAUSE: Duration = Duration::from_millis(20);

/// While keys are created faster than a segment per pause, the merger waits for this much backlog.
const MERGE_BATCH_BYTES: usize = 8 << 20;

static POOL: Pool = Pool::new("key-index", 1);

/// The index of a store. Readers activate it under the engine's read lock.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex(OnceLock<Active>);

/// Where an index keeps its data.
#[derive(Clone, Debug)]
pub(crate) struct IndexOptions {
    /// The directory for the leaves that exceed an eighth of the budget.
    pub(crate) dir: PathBuf,
    /// The engine's memory budget.
    pub(crate) memory_bytes_max: u64,
}

#[derive(Debug)]
struct Active {
    /// The newest part of the backlog.
    tail: KeyLog,
    backlog_bytes_max: u64,
    shared: Arc<SharedIndex>,
}

/// The part of an index that is used without the engine's lock.
#[derive(Debug)]
pub(crate) struct SharedIndex {
    /// Held by a listing while it builds or merges. Taken before the engine's lock.
    pub(crate) build: Mutex<Build>,
    published: Mutex<Published>,
    spill: Arc<Spill>,
    /// Segments that the merger has not handled. The pool has a task while there are any.
    sealed: AtomicUsize,
    /// [`Tree::memory_bytes`], which writers read without a lock.
    tree_bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct Published {
    /// `None` until the build ends.
    tree: Option<Arc<Tree>>,
    /// Changes that the tree lacks, oldest first, and their size.
    backlog: VecDeque<Arc<KeyLog>>,
    backlog_bytes: usize,
}

/// All keys at one instant.
#[derive(Debug)]
pub(crate) struct KeySnapshot {
    tree: Arc<Tree>,
    backlog: Vec<Arc<KeyLog>>,
}

impl KeyIndex {
    /// Records a key's new deadline, which is 0 for never, or else that it was deleted.
    #[inline]
    pub(crate) fn record(&mut self, key: &[u8], expires_ms: Option<u64>) {
        if let Some(active) = self.0.get_mut() {
            active.tail.push(key, expires_ms);
            if active.tail.bytes() >= SEGMENT_BYTES && !active.seal() {
                tracing::warn!("the key index fell behind; the next listing rebuilds it");
                self.0.take();
            }
        }
    }

    /// The memory of the tree. The backlog has its own limit.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.0.get().map_or(0, |Active { shared, .. }| {
            shared.spill.resident_bytes() + shared.tree_bytes.load(Ordering::Relaxed) as u64
        })
    }

    /// Starts recording changes, unless already active.
    pub(crate) fn activate(&self, options: &IndexOptions) -> Arc<SharedIndex> {
        Arc::clone(&self.0.get_or_init(|| Active::start(options)).shared)
    }

    /// Whether [`Self::snapshot`] succeeds.
    pub(crate) fn is_built(&self) -> bool {
        self.0.get().is_some_and(|it| it.shared.is_built())
    }

    /// Whether the index is built and its backlog is short.
    pub(crate) fn is_current(&self) -> bool {
        self.0.get().is_some_and(|it| it.shared.is_current())
    }

    /// The current keys; `None` until the index is built.
    pub(crate) fn snapshot(&self) -> Option<KeySnapshot> {
        let active = self.0.get()?;
        let mut snapshot = active.shared.snapshot()?;
        snapshot.backlog.push(Arc::new(active.tail.clone()));
        Some(snapshot)
    }
}

impl Active {
    fn start(options: &IndexOptions) -> Self {
        let shared = Arc::new(SharedIndex {
            build: Mutex::default(),
            published: Mutex::default(),
            spill: Spill::new(options.dir.clone(), options.memory_bytes_max / 8),
            sealed: AtomicUsize::new(0),
            tree_bytes: AtomicUsize::new(0),
        });
        Self {
            tail: KeyLog::default(),
            backlog_bytes_max: (options.memory_bytes_max / 4).max(BACKLOG_LIMIT_BYTES_MIN),
            shared,
        }
    }

    /// Passes the tail to the merger. Returns false if the backlog exceeds its limit.
    #[cold]
    fn seal(&mut self) -> bool {
        // The merger may have been preempted with this lock. The next write tries again.
        let Some(mut published) = self.shared.published.try_lock() else {
            return true;
        };
        let next = KeyLog::with_capacity(SEGMENT_BYTES + SEGMENT_BYTES / 16);
        let segment = core::mem::replace(&mut self.tail, next);
        published.backlog_bytes += segment.bytes();
        published.backlog.push_back(Arc::new(segment));
        let is_within_limit = published.backlog_bytes as u64 <= self.backlog_bytes_max;
        drop(published);
        if self.shared.sealed.fetch_add(1, Ordering::AcqRel) == 0 {
            merge_in_background(&self.shared);
        }
        is_within_limit
    }
}

impl SharedIndex {
    pub(crate) fn is_built(&self) -> bool {
        self.published.lock().tree.is_some()
    }

    pub(crate) fn is_current(&self) -> bool {
        let published = self.published.lock();
        published.tree.is_some() && published.backlog_bytes <= BACKLOG_BYTES_AIM
    }

    /// Follows a step of `build`, and publishes the tree after the last one.
    pub(crate) fn advance(&self, build: &mut Build) -> Result<(), EngineError> {
        if let Some(tree) = build.advance(&self.spill)? {
            self.tree_bytes.store(tree.memory_bytes(), Ordering::Relaxed);
            self.published.lock().tree = Some(Arc::new(tree));
        }
        Ok(())
    }

    /// Merges the backlog into the tree.
    ///
    /// Merges run concurrently and the first to finish wins, so that a listing never waits for
    /// the background thread, which gets no CPU time on a busy machine.
    pub(crate) fn merge(&self) -> Result<(), EngineError> {
        let Some(base) = self.snapshot().filter(|it| !it.backlog.is_empty()) else {
            return Ok(());
        };
        let merged = Arc::new(base.tree.with(base.changes(), &self.spill)?);
        self.tree_bytes.store(merged.memory_bytes(), Ordering::Relaxed);
        let mut published = self.published.lock();
        if let Some(tree) = &mut published.tree
            && Arc::ptr_eq(tree, &base.tree)
        {
            // `base` frees the old tree and segments after the lock is released.
            *tree = merged;
            published.backlog.drain(..base.backlog.len());
            published.backlog_bytes -= base.backlog.iter().map(|it| it.bytes()).sum::<usize>();
        }
        Ok(())
    }

    fn snapshot(&self) -> Option<KeySnapshot> {
        let published = self.published.lock();
        Some(KeySnapshot {
            tree: Arc::clone(published.tree.as_ref()?),
            backlog: published.backlog.iter().cloned().collect(),
        })
    }
}

impl KeySnapshot {
    /// Visits the keys that `query` wants, in order and ignoring its limit, until `visit` returns
    /// false. Skips those that `machine` hides as expired.
    pub(crate) fn for_each(
        &self,
        query: &ListQuery<'_>,
        machine: Option<&StateMachine>,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), EngineError> {
        let newer = self.changes().filter(|(key, _)| query.wants(key));
        self.tree.for_each(query, newer.collect(), &mut |key, expires_ms| {
            let meta = Meta { kind: Kind::String, version: 0, expires_ms };
            machine.is_some_and(|it| it.hides(key, meta)) || visit(key)
        })
    }

    /// The first `query.limit + 1` keys of a listing.
    pub(crate) fn first_keys(
        &self,
        query: &ListQuery<'_>,
        machine: Option<&StateMachine>,
    ) -> Result<Vec<Vec<u8>>, EngineError> {
        let mut keys = Vec::new();
        self.for_each(query, machine, &mut |key| {
            keys.push(key.to_vec());
            keys.len() <= query.limit
        })?;
        Ok(keys)
    }

    fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        self.backlog.iter().flat_map(|segment| segment.iter())
    }
}

/// Merges once no segment has been sealed for a pause, or a batch is full.
fn merge_in_background(index: &Arc<SharedIndex>) {
    let (index, mut seen) = (Arc::downgrade(index), 1);
    let mut due = Instant::now() + MERGE_PAUSE;
    POOL.submit(move || {
        // On other systems the priority applies to the whole process.
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::process::setpriority_process(None, 19) {
            tracing::debug!("cannot lower the priority of key index updates: {error}");
        }
        thread::sleep(due.saturating_duration_since(Instant::now()));
        due = Instant::now() + MERGE_PAUSE;
        let Some(index) = index.upgrade() else {
            return false;
        };
        let sealed = index.sealed.load(Ordering::Acquire);
        let is_burst = core::mem::replace(&mut seen, sealed) < sealed;
        if is_burst && index.published.lock().backlog_bytes < MERGE_BATCH_BYTES {
            return true;
        }
        if !index.build.is_locked()
            && let Err(error) = index.merge()
        {
            tracing::warn!("could not update the key index: {error}");
        }
        (seen, due) = (1, Instant::now() + MERGE_PAUSE);
        index.sealed.fetch_sub(sealed, Ordering::AcqRel) > sealed
    });
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use stdx::Prng;

    use super::*;

    fn empty_index(dir: &tempfile::TempDir, memory_bytes_max: u64) -> (KeyIndex, Arc<SharedIndex>) {
        let index = KeyIndex::default();
        let shared = index.activate(&IndexOptions { dir: dir.path().to_owned(), memory_bytes_max });
        assert!(index.snapshot().is_none());
        shared.published.lock().tree = Some(Arc::default());
        (index, shared)
    }

    /// Mostly short keys; some with a long common prefix, some that do not compress, one empty.
    fn key(number: u64) -> Vec<u8> {
        let scrambled = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        match number % 500 {
            _ if number == 0 => Vec::new(),
            1 => [&[b'p'; 40_000][..], &scrambled.to_le_bytes()].concat(),
            2 => scrambled.to_le_bytes().repeat(8_000),
            _ => format!("{}:{scrambled:x}", number % 3).into_bytes(),
        }
    }

    fn assert_pages(snapshot: &KeySnapshot, model: &BTreeSet<Vec<u8>>, after: &[u8]) {
        for (prefix, after, limit) in [
            (&b""[..], None, usize::MAX),
            (b"", Some(after), 50),
            (b"1:", Some(after), 3_000),
            (b"2:a", None, 5),
            (b"ppp", None, 0),
            (b"nothing", None, 5),
        ] {
            let query = ListQuery::new(prefix, after, limit);
            let wanted = model.iter().filter(|key| query.wants(key));
            let expected: Vec<_> = wanted.take(limit.saturating_add(1)).cloned().collect();
            assert!(snapshot.first_keys(&query, None).unwrap() == expected, "{prefix:?}");
        }
    }

    #[test]
    fn snapshots_equal_a_sorted_set_in_memory_and_spilled() {
        for memory_bytes_max in [1 << 30, 0] {
            let (dir, mut prng) = (tempfile::tempdir().unwrap(), Prng::from_seed(7));
            let (mut index, shared) = empty_index(&dir, memory_bytes_max);
            let mut model = BTreeSet::new();
            for round in 0..24 {
                let (before, model_before) = (index.snapshot().unwrap(), model.clone());
                for _ in 0..prng.below(5_000) {
                    // The index grows, then shrinks.
                    let exists = (prng.below(8) == 0) == (round >= 12);
                    let key = key(prng.below(15_000));
                    index.record(&key, exists.then_some(prng.next_u64()));
                    match exists {
                        true => model.insert(key),
                        false => model.remove(&key),
                    };
                }
                if prng.below(3) > 0 {
                    shared.merge().unwrap();
                }
                let after = key(prng.below(15_000));
                assert_pages(&index.snapshot().unwrap(), &model, &after);
                assert_pages(&before, &model_before, &after);
            }
            assert_eq!(shared.spill.is_used(), memory_bytes_max == 0);
        }
    }

    #[test]
    fn deleted_ranges_leave_no_leaves_to_skip() {
        let dir = tempfile::tempdir().unwrap();
        let (_index, shared) = empty_index(&dir, 1 << 30);
        let mut keys: Vec<_> = (0..30_000).map(|it| key(it * 500 + 3)).collect();
        keys.sort();
        let changes = |count, state| keys.iter().take(count).map(move |it| (&**it, state));
        let full = Tree::default().with(changes(30_000, Some(0)), &shared.spill);
        let full = full.unwrap();
        assert!(full.leaf_count() > 10);
        let rest = full.with(changes(29_999, None), &shared.spill).unwrap();
        assert_eq!(rest.leaf_count(), 1);
    }

    #[test]
    fn a_backlog_beyond_its_limit_drops_the_index() {
        let dir = tempfile::tempdir().unwrap();
        let mut index = KeyIndex::default();
        index.activate(&IndexOptions { dir: dir.path().to_owned(), memory_bytes_max: 0 });
        let key = vec![0; 60_000];
        for _ in 0..BACKLOG_LIMIT_BYTES_MIN / 60_000 - 1 {
            index.record(&key, Some(0));
        }
        assert!(index.0.get().is_some());
        // Sealing is skipped while the merger reads the backlog.
        while index.0.get().is_some() {
            index.record(&key, Some(0));
            thread::yield_now();
        }
    }
}
