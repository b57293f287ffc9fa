//! Background compaction on shared threads, in place of the worker thread that fjall would start for
//! every LSM. After a checkpoint, it runs the compaction strategy until level 0 is small again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::lsm::Lsm;
use crate::pool::Pool;

/// Two, so that one long compaction does not hold up all other groups.
static POOL: Pool = Pool::new("engine-compact", 2);

/// Compacts one LSM. Dropping it waits for the running compaction, and cancels the others.
pub(crate) struct Compactor(Arc<Shared>);

/// [`Lsm::compact_step`], which gives `None` if it fails. Behind a trait object, because
/// proving that fjall's types are `Send` takes deeply nested futures to the recursion limit.
type Compact = Box<dyn Fn() -> Option<bool> + Send>;

struct Shared {
    /// Locked during a compaction. `None` once compaction has stopped for good.
    compact: Mutex<Option<Compact>>,
    /// Unfinished requests. The pool has a task while there are any.
    requests: AtomicUsize,
    is_cancelled: AtomicBool,
    has_failed: AtomicBool,
}

impl Compactor {
    pub(crate) fn new(lsm: &Arc<Lsm>) -> Self {
        let owned = Arc::clone(lsm);
        Self(Arc::new(Shared {
            compact: Mutex::new(Some(Box::new(move || compact(&owned)))),
            requests: AtomicUsize::new(0),
            is_cancelled: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }))
    }

    pub(crate) fn request(&self) {
        if self.0.requests.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        let shared = Arc::clone(&self.0);
        POOL.submit(move || {
            let seen = shared.requests.load(Ordering::Acquire);
            shared.compact().is_some_and(|is_behind| {
                is_behind || shared.requests.fetch_sub(seen, Ordering::AcqRel) > seen
            })
        });
    }

    /// Runs the strategy on this thread, after the running compaction. Returns whether it succeeded.
    pub(crate) fn compact_now(&self) -> bool {
        self.0.compact().is_some()
    }

    /// Whether a compaction is running, or waiting for a thread.
    pub(crate) fn is_busy(&self) -> bool {
        self.0.requests.load(Ordering::Acquire) > 0 && !self.has_failed()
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
    /// Returns whether another step is due; `None` once compaction has stopped.
    fn compact(&self) -> Option<bool> {
        if self.is_cancelled.load(Ordering::Acquire) {
            return None;
        }
        let compact = self.compact.lock();
        let compact = compact.as_ref().filter(|_| !self.has_failed.load(Ordering::Acquire))?;
        let is_behind = compact();
        self.has_failed.store(is_behind.is_none(), Ordering::Release);
        is_behind
    }
}

fn compact(lsm: &Lsm) -> Option<bool> {
    let is_behind = lsm.compact_step().inspect_err(|error| {
        tracing::warn!(path = %lsm.keyspace.path().display(), %error, "a compaction failed");
    });
    is_behind.ok()
}
