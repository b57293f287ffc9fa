//! Background compaction on shared threads, in place of the worker thread that fjall would start for
//! every LSM. Like that worker, it runs the compaction strategy once per checkpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use fjall::{AbstractTree as _, Database, Keyspace};
use parking_lot::Mutex;

use crate::paced_sync::PacedSync;
use crate::pool::Pool;

/// Two, so that one long compaction does not hold up all other groups.
static POOL: Pool = Pool::new("engine-compact", 2);

/// Compacts one LSM. Dropping it waits for the running compaction, and cancels the others.
pub(crate) struct Compactor(Arc<Shared>);

/// Runs the strategy once, and returns whether that succeeded. Behind a trait object, because
/// proving that fjall's types are `Send` takes deeply nested futures to the recursion limit.
type Compact = Box<dyn Fn() -> bool + Send>;

struct Shared {
    /// Locked during a compaction. `None` once compaction has stopped for good.
    compact: Mutex<Option<Compact>>,
    /// Unfinished compactions. The pool has a task while there are any.
    requests: AtomicUsize,
    is_cancelled: AtomicBool,
    has_failed: AtomicBool,
}

impl Compactor {
    pub(crate) fn new(database: &Database, keyspace: &Keyspace) -> Self {
        let lsm = (database.clone(), keyspace.clone());
        let compactor = Self(Arc::new(Shared {
            compact: Mutex::new(Some(Box::new(move || compact(&lsm.0, &lsm.1)))),
            requests: AtomicUsize::new(0),
            is_cancelled: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }));
        if keyspace.tree.l0_run_count() > 0 {
            compactor.request();
        }
        compactor
    }

    pub(crate) fn request(&self) {
        if self.0.requests.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        let shared = Arc::clone(&self.0);
        POOL.submit(move || shared.compact() && shared.requests.fetch_sub(1, Ordering::AcqRel) > 1);
    }

    /// Runs the strategy on this thread, after the running compaction. Returns whether it succeeded.
    pub(crate) fn compact_now(&self) -> bool {
        self.0.compact()
    }

    /// Whether a compaction has failed, after which no other runs.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.has_failed.load(Ordering::Acquire)
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        // The lock is not fair: the pool could take it again and again.
        self.0.is_cancelled.store(true, Ordering::Release);
        drop(self.0.compact.lock().take());
    }
}

impl Shared {
    /// Returns whether more compactions may follow.
    fn compact(&self) -> bool {
        if self.is_cancelled.load(Ordering::Acquire) {
            return false;
        }
        let compact = self.compact.lock();
        let has_failed = self.has_failed.load(Ordering::Acquire);
        let Some(compact) = compact.as_ref().filter(|_| !has_failed) else {
            return false;
        };
        let has_succeeded = compact();
        self.has_failed.store(!has_succeeded, Ordering::Release);
        has_succeeded
    }
}

fn compact(database: &Database, keyspace: &Keyspace) -> bool {
    let strategy = Arc::clone(&keyspace.config.compaction_strategy);
    let watermark = database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
    let done =
        PacedSync::new(keyspace.path()).during(|| keyspace.tree.compact(strategy, watermark));
    if let Err(error) = &done {
        tracing::warn!(path = %keyspace.path().display(), %error, "a compaction failed");
    }
    done.is_ok()
}
