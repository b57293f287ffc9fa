//! This node's replica of group 0's copy of the users and the code: see [`shard_core::metadata`].

use core::sync::atomic::{AtomicBool, Ordering};

use kv_core::SystemRecords;
use parking_lot::Mutex;
use shard_core::metadata::{Decoded, Header};

/// The decoded copy.
#[derive(Debug, Default)]
pub(crate) struct MetadataCopy {
    /// The latest copy, and the records of the last complete one.
    decoded: Mutex<(Decoded, SystemRecords)>,
    is_complete: AtomicBool,
}

impl MetadataCopy {
    /// Updates the copy from group 0's records, and returns it if it is complete.
    pub(crate) fn applied(&self, controller: &SystemRecords) -> Option<SystemRecords> {
        let version = Header::of(controller)?.version;
        let mut decoded = self.decoded.lock();
        if decoded.0.header().is_none_or(|it| version > it.version) {
            decoded.0.update(controller);
            let records = decoded.0.records().cloned();
            self.is_complete.store(records.is_some(), Ordering::Release);
            decoded.1 = records.unwrap_or_else(|| decoded.1.clone());
        }
        self.is_complete().then(|| decoded.1.clone())
    }

    /// The latest copy, complete or not.
    pub(crate) fn latest(&self) -> Decoded {
        self.decoded.lock().0.clone()
    }

    #[inline]
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// The copy if it is complete, and otherwise the home group's records. Those may still be older
    /// than a copy that has just been withdrawn.
    pub(crate) fn or(&self, home: impl FnOnce() -> SystemRecords) -> SystemRecords {
        let (is_complete, copy) = {
            let decoded = self.decoded.lock();
            (self.is_complete(), decoded.1.clone())
        };
        let home = (!is_complete).then(home);
        home.filter(|it| it.revision() >= copy.revision()).unwrap_or(copy)
    }
}
