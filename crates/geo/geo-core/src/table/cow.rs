//! Copy-on-write partitions, so that tables can share deltas as well as segments.

use core::ops::Deref;
use std::sync::Arc;

use crate::table::partition::Partition;

/// A partition that a table owns, or shares until it next changes it.
///
/// `Arc::make_mut` would do, but its atomic operation stalls on the stores of the previous write.
#[derive(Clone, Debug)]
pub(super) struct CowPartition {
    storage: Storage,
    /// Ticks since the last change.
    pub(super) idle_ticks: u32,
}

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would add a dependent load to every lookup")]
enum Storage {
    Own(Partition),
    Shared(Arc<Partition>),
}

impl CowPartition {
    /// The partition, unless it is shared.
    pub(super) const fn own(&self) -> Option<&Partition> {
        match &self.storage {
            Storage::Own(partition) => Some(partition),
            Storage::Shared(_) => None,
        }
    }

    /// Lets clones share the partition instead of copying its delta.
    pub(super) fn share(&mut self) {
        if let Storage::Own(partition) = &mut self.storage {
            let placeholder = Partition::new(Arc::clone(&partition.segment), &[]);
            self.storage = Storage::Shared(Arc::new(core::mem::replace(partition, placeholder)));
        }
    }

    /// The partition, for a change. A shared one is copied first.
    #[inline]
    pub(super) fn to_mut(&mut self) -> &mut Partition {
        self.idle_ticks = 0;
        if self.own().is_none() {
            self.copy();
        }
        match &mut self.storage {
            Storage::Own(partition) => partition,
            Storage::Shared(_) => unreachable!("it was copied"),
        }
    }

    #[cold]
    fn copy(&mut self) {
        self.storage = Storage::Own(Partition::clone(self));
    }
}

impl From<Partition> for CowPartition {
    fn from(partition: Partition) -> Self {
        Self { storage: Storage::Own(partition), idle_ticks: 0 }
    }
}

impl Deref for CowPartition {
    type Target = Partition;

    #[inline]
    fn deref(&self) -> &Partition {
        match &self.storage {
            Storage::Own(partition) => partition,
            Storage::Shared(partition) => partition,
        }
    }
}
