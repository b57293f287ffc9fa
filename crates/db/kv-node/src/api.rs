//! The node's API, which is all that a frontend may use.
//!
//! A [`Handle`] gives access to its four parts: [`Database`] for data, [`Admin`] for changes to
//! the cluster, [`Monitor`] for status, and [`Admission`] for accepting and authenticating clients.

pub(crate) mod admin;
pub(crate) mod admission;
mod backup;
pub(crate) mod database;
mod leased_reads;
mod local_reads;
pub(crate) mod monitor;
mod pipeline;
mod reserve;
mod resources;

use std::sync::Arc;

use crate::node::handle::ReplicaHandle;
pub use crate::shards::supply::SupplyError;
pub use admin::Admin;
pub use admission::Admission;
pub use backup::BackupSource;
pub use database::{ANSWER_KEPT, Database};
pub use leased_reads::LeasedReads;
pub use local_reads::LocalReads;
pub use monitor::{GroupStatus, Monitor, NodeReport};

/// A cloneable handle to a running node.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    database: Database,
    admin: Admin,
    monitor: Monitor,
    admission: Admission,
}

impl Handle {
    pub(crate) fn new(home: ReplicaHandle) -> Self {
        Self(Arc::new(Parts {
            database: Database { home: home.clone() },
            admin: Admin { home: home.clone() },
            monitor: Monitor { home: home.clone() },
            admission: Admission { home },
        }))
    }

    pub(crate) fn home(&self) -> &ReplicaHandle {
        &self.0.database.home
    }

    /// Reads, writes, locks and watches.
    #[inline]
    #[must_use]
    pub fn database(&self) -> &Database {
        &self.0.database
    }

    /// Membership, shard and zone changes, backup, restore and shutdown.
    #[must_use]
    pub fn admin(&self) -> &Admin {
        &self.0.admin
    }

    /// The status of the node and its cluster.
    #[must_use]
    pub fn monitor(&self) -> &Monitor {
        &self.0.monitor
    }

    /// TLS, quotas, users and the connection registry.
    #[inline]
    #[must_use]
    pub fn admission(&self) -> &Admission {
        &self.0.admission
    }

    /// Drops this handle to a stopped node and waits until all others are dropped too. The data
    /// directory may then be opened again.
    pub async fn released(self) {
        let mut alive = self.home().node().alive.subscribe();
        drop(self);
        // Nothing is ever sent: this returns only when the sender is dropped.
        drop(alive.changed().await);
    }
}
