//! Tracks which threads found the disk full. While any does, writes are refused; reads continue,
//! and leadership moves to a member with free space. They are also refused while a majority needs
//! a peer with a full disk, which must keep room in its log for deletions.

use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::collections::BTreeSet;

use kv_core::Batch;
use stdx::NodeId;

use crate::replica::handle::ReplicaHandle;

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
    has_full_peer: AtomicBool,
}

impl FullDisk {
    /// Whether any thread finds the disk full.
    pub(crate) fn is_full(&self) -> bool {
        self.found.load(Ordering::Acquire) != 0
    }

    /// Whether this node's disk is full, or a peer has recently said so of its own.
    pub(crate) fn is_any_full(&self) -> bool {
        self.is_full() || self.has_full_peer.load(Ordering::Acquire)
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

/// Marks the groups that cannot commit without a peer whose disk is full. Runs once per heartbeat.
pub(crate) fn watch_peers(handle: &ReplicaHandle, full: &BTreeSet<NodeId>) {
    let node = handle.node();
    let live = handle.transport.live_nodes();
    node.full_disk.has_full_peer.store(!full.is_empty(), Ordering::Release);
    for replica in node.replicas.all() {
        let is_needed = !full.is_empty()
            && needs_full_peer(&replica.published.snapshot().membership.voters, &live, full);
        let was_needed = replica.needs_full_peer.swap(is_needed, Ordering::AcqRel);
        if is_needed == was_needed || !replica.published.is_leading() {
            continue;
        }
        if is_needed {
            tracing::error!(
                "{} has no majority with free disk space: it accepts only deletions until there \
                 is space again; `kontiki status` names the full disks",
                replica.group
            );
        } else {
            tracing::info!("{} has a majority with free disk space again", replica.group);
        }
    }
}

fn needs_full_peer(
    voters: &BTreeSet<NodeId>,
    live: &BTreeSet<NodeId>,
    full: &BTreeSet<NodeId>,
) -> bool {
    let with_space = voters.intersection(live).filter(|it| !full.contains(it));
    !voters.is_disjoint(full) && with_space.count() <= voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_peer_is_needed_unless_a_live_majority_has_space() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect();
        let is_needed =
            |live, full| needs_full_peer(&nodes(&[1, 2, 3]), &nodes(live), &nodes(full));
        assert!(!is_needed(&[1, 2, 3], &[2]));
        assert!(is_needed(&[1, 2, 3], &[2, 3]));
        assert!(is_needed(&[1, 2], &[2]));
        assert!(!is_needed(&[1, 4], &[4]), "that is an ordinary outage");
    }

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
