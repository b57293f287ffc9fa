//! The cluster's members: who votes, in which zones, and under which lease policy.
//!
//! The home group (group 1) stores all of this, and its leader changes it.

pub(crate) mod join;
mod leases;
pub(crate) mod voters;
pub(crate) mod zones;

use std::sync::Arc;

use tokio::sync::Mutex;

use crate::replica::handle::ReplicaHandle;

/// Reads and changes the cluster's membership.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    /// See [`Self::membership_turn`].
    turn: Arc<Mutex<()>>,
    home: ReplicaHandle,
}

impl Members {
    pub(crate) fn new(home: ReplicaHandle) -> Self {
        Self { turn: Arc::default(), home }
    }
}
