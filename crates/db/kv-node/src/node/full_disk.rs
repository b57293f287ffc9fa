//! Tracks which threads found the disk full. While any does, writes are refused; reads continue,
//! and leadership moves to a member with free space.

use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use kv_core::Batch;

/// The source of a full-disk report.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(crate) enum Finder {
    /// Less free space than the configured reserve.
    Reserve = 1,
    /// The log can't be written.
    Log = 2,
    /// A checkpoint can't be written.
    Checkpoint = 4,
}

/// How long a leader refuses writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Refusal {
    UntilAnotherLeads,
    UntilThereIsSpace,
}

/// The state of the disk.
#[derive(Debug, Default)]
pub(crate) struct FullDisk {
    found: AtomicU8,
    is_alone: AtomicBool,
}

impl FullDisk {
    /// Whether any thread finds the disk full.
    pub(crate) fn is_full(&self) -> bool {
        self.found.load(Ordering::Acquire) != 0
    }

    /// Whether this source reports a full disk.
    pub(crate) fn is_found_by(&self, finder: Finder) -> bool {
        self.found.load(Ordering::Acquire) & finder as u8 != 0
    }

    /// Whether this node leads with a full disk because no peer has a better one, so writes are
    /// refused. Until that is known, writes wait for the next leader.
    pub(crate) fn is_alone(&self) -> bool {
        self.is_alone.load(Ordering::Acquire)
    }

    pub(crate) fn set_alone(&self, is_alone: bool) {
        self.is_alone.store(is_alone, Ordering::Release);
    }

    /// Whether a leader with this disk refuses a batch: `None` if it accepts it, otherwise for how
    /// long.
    ///
    /// If no other node can lead, deletions are accepted, so that users can free space.
    pub(crate) fn refusal(&self, batch: &Batch) -> Option<Refusal> {
        if !self.is_full() {
            None
        } else if !self.is_alone() {
            Some(Refusal::UntilAnotherLeads)
        } else if !self.is_found_by(Finder::Log) && batch.adds_nothing() {
            None
        } else {
            Some(Refusal::UntilThereIsSpace)
        }
    }

    /// Records a thread's finding. Returns true if it changed.
    pub(crate) fn state(&self, finder: Finder, is_full: bool) -> bool {
        let bit = finder as u8;
        let before = if is_full {
            self.found.fetch_or(bit, Ordering::AcqRel)
        } else {
            self.found.fetch_and(!bit, Ordering::AcqRel)
        };
        (before & bit != 0) != is_full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_is_full_as_long_as_any_component_reports_it() {
        let disk = FullDisk::default();
        assert!(!disk.is_full());
        assert!(!disk.state(Finder::Log, false));
        assert!(disk.state(Finder::Log, true));
        assert!(!disk.state(Finder::Log, true));
        assert!(disk.state(Finder::Reserve, true));
        assert!(disk.state(Finder::Log, false));
        assert!(disk.is_full());
        assert!(disk.state(Finder::Reserve, false));
        assert!(!disk.is_full());
    }
}
