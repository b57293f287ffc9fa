//! The data that a backup is made from.

use core::fmt;
use std::sync::Arc;

use engine::{Engine, EngineError, SnapshotSource, Union};

use crate::shards::supply::Supply;

/// The data of a cluster, ready to be read as one snapshot.
pub struct BackupSource(pub(super) Data);

pub(super) enum Data {
    Group(Arc<dyn Engine>),
    /// One group that owns all slots again. Its sharding records are omitted from the backup.
    United(Arc<dyn Engine>),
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
            Data::Group(engine) | Data::United(engine) => engine.stats().data_bytes,
            Data::Groups(supplies) => supplies.iter().map(|it| it.data_bytes).sum(),
        }
    }

    /// Opens the snapshot. Blocks on disk and network.
    ///
    /// # Errors
    ///
    /// When a group's snapshot cannot be written or read.
    pub fn snapshot(self) -> Result<Box<dyn SnapshotSource>, EngineError> {
        Ok(match self.0 {
            Data::Group(engine) => engine.snapshot()?,
            Data::United(engine) => Box::new(Union::open([engine.snapshot()?])?),
            Data::Groups(supplies) => Box::new(Union::open(supplies)?),
        })
    }
}
