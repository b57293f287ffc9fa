//! The data that a backup is made from.

mod settled;

use core::fmt;
use std::io;

use engine::{EngineError, SnapshotSource, Union};
use kv_core::SLOT_COUNT;
use tokio::runtime::Handle;

use crate::shards::handle::NodeHandle;
use crate::shards::router::Router;
use crate::shards::supply::Supply;

/// The data of a cluster, ready to be read as one snapshot.
pub struct BackupSource(pub(super) Data);

pub(super) enum Data {
    /// The home group had all slots when the backup began.
    Home(NodeHandle, Handle),
    Groups(Vec<Supply>),
}

impl fmt::Debug for BackupSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupSource").finish_non_exhaustive()
    }
}

impl BackupSource {
    /// The approximate size of the keys and values.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        match &self.0 {
            Data::Home(node, _) => node.home.replica.engine.stats().data_bytes,
            Data::Groups(supplies) => supplies.iter().map(|it| it.data_bytes).sum(),
        }
    }

    /// Opens the snapshot. Blocks on disk and network.
    ///
    /// # Errors
    ///
    /// When a group's snapshot cannot be written or read.
    pub fn snapshot(self) -> Result<Box<dyn SnapshotSource>, EngineError> {
        let supplies = match self.0 {
            Data::Groups(supplies) => supplies,
            Data::Home(node, runtime) => {
                if let Some(snapshot) = whole_snapshot(&node, &runtime)? {
                    return Ok(snapshot);
                }
                let supplies = runtime.block_on(Router::new(&node).supplies());
                supplies.map_err(|error| EngineError::SnapshotRead(io::Error::other(error)))?
            }
        };
        Ok(Box::new(Union::open(supplies)?))
    }
}

/// The home group's snapshot, unless slots have left the group while it waited for a checkpoint.
fn whole_snapshot(
    node: &NodeHandle,
    runtime: &Handle,
) -> Result<Option<Box<dyn SnapshotSource>>, EngineError> {
    let snapshot = settled::snapshot(node, runtime)?;
    let has_all =
        node.home.replica.summary().slot_count.map(|count| count == usize::from(SLOT_COUNT));
    Ok(match has_all {
        Some(false) => None,
        None if !node.was_sharded() => Some(snapshot),
        // This verifies the snapshot's own slots, and omits the sharding records.
        _ => Some(Box::new(Union::open([snapshot])?)),
    })
}
