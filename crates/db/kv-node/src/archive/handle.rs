//! The handle with which a node archives, or serves the archiver.

use std::sync::Arc;

use crate::archive::state::ArchiveState;
use crate::shards::handle::NodeHandle;

/// This node's part in the archive.
#[derive(Clone, Debug)]
pub(crate) struct ArchiveHandle {
    pub(crate) state: Arc<ArchiveState>,
    pub(crate) node: NodeHandle,
}
