//! Evicted records that were read ahead of a listing, so that it does no disk I/O under the lock.
//!
//! An evicted record can change only by being loaded, and is then evicted again only after a
//! checkpoint has ended. So a copy is current while its key is not in memory and no checkpoint has
//! ended since the copy was requested.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use kv_core::Meta;
use parking_lot::Mutex;

/// Records by key; without a value if only keys are listed.
pub(crate) type Records = HashMap<Vec<u8>, (Meta, Option<Bytes>)>;

/// One listing's records, which are set once they are read.
pub(crate) type Prefetched = OnceLock<Records>;

/// The prefetched records of all listings in progress, each of which owns its part.
#[derive(Debug, Default)]
pub(crate) struct Prefetches(Mutex<Vec<Weak<Prefetched>>>);

impl Prefetches {
    pub(crate) fn begin(&self) -> Arc<Prefetched> {
        let (prefetched, mut all) = (Arc::default(), self.0.lock());
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&prefetched));
        prefetched
    }

    pub(crate) fn current(&self) -> Vec<Arc<Prefetched>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Must be called when a checkpoint ends.
    pub(crate) fn invalidate(&mut self) {
        self.0.get_mut().clear();
    }
}
