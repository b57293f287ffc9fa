//! This node's replica of group 0's copy of the users and the code: see [`shard_core::metadata`].

use core::sync::atomic::{AtomicBool, Ordering};

use kv_core::SystemRecords;
use parking_lot::Mutex;
use shard_core::metadata::{self, Header};

/// The decoded copy.
#[derive(Debug, Default)]
pub(crate) struct MetadataCopy {
    /// The version of its header, and the records of the last complete copy.
    decoded: Mutex<(u64, SystemRecords)>,
    is_complete: AtomicBool,
}

impl MetadataCopy {
    /// Updates the copy from group 0's records, and returns it if it is complete.
    pub(crate) fn applied(&self, controller: &SystemRecords) -> Option<SystemRecords> {
        let version = Header::of(controller)?.version;
        let mut decoded = self.decoded.lock();
        if version > decoded.0 {
            let records = metadata::read(controller);
            self.is_complete.store(records.is_some(), Ordering::Release);
            *decoded = (version, records.unwrap_or_else(|| decoded.1.clone()));
        }
        self.is_complete().then(|| decoded.1.clone())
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
