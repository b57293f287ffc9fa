//! The node's API, which is all that a frontend may use.
//!
//! A [`Handle`] gives access to its four parts: [`Database`] for data, [`Admin`] for changes to
//! the cluster, [`Monitor`] for status, and [`Admission`] for accepting and authenticating clients.

pub(crate) mod admin;
pub(crate) mod admission;
mod backup;
mod conditions;
pub(crate) mod database;
mod leased_reads;
mod local_reads;
pub(crate) mod monitor;
mod pinned_replies;
mod pipeline;
mod problems;
mod reads;
mod reply_stream;
mod reserve;
mod resources;
mod slot_stats;
mod staging;
mod tokens;

use std::sync::Arc;

pub use crate::archive::{
    ArchiveError, ArchiveSource, ArchivedBackup, Cut, GroupSnapshot, GroupState, Upload,
    UploadTask, Uploaded, Uploader,
};
use crate::node::handle::ReplicaHandle;
pub use crate::node::working_memory::WorkingMemory;
pub use crate::shards::supply::SupplyError;
pub use crate::transport::reply::{ReplyBatch, ReplySender};
pub use crate::verify::Comparison;
pub use admin::Admin;
pub use admission::Admission;
pub use backup::BackupSource;
pub use database::{ANSWER_KEPT, Database};
pub use group_core::{Freshness, ReadSet};
pub use leased_reads::LeasedReads;
pub use local_reads::LocalReads;
pub use monitor::{GroupStatus, Monitor, NodeReport};
pub use pinned_replies::PinnedReplies;
pub use pipeline::Pipeline;
pub use reads::{Fallback, PipelineGuard, QueryError, Reads};
pub use reply_stream::ReplyStream;
pub use staging::{ScriptLocks, Staging};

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
            database: Database::from(&home),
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

// What else the frontends use. Each item is documented where it is defined.

pub use crate::condition::{Condition, ConditionKind};
pub use crate::node::watches::{Watch, WatchError, is_watched};
pub use crate::node::{
    ASTRAY_MS, AdminError, ExecuteError, Feature, HOME_GROUP, LineStatus, LockError, MemberStatus,
    NodeStatus, ReadError, Role, Scope, describe_error, locks,
};

/// Users and their permissions.
pub mod accounts {
    pub use crate::accounts::{
        AGE_MAX, Applicant, Bounds, Busy, Caller, DEFAULT_USER, Denied, Forbidden, Known,
        Permissions, Place, Scope, UNAUTHENTICATED_REQUEST_BYTES_MAX, UserError, random_hex, users,
    };

    pub use super::tokens::scope_tokens;
}

/// What the frontends report about their clients.
pub mod activity {
    pub use crate::activity::{ClientDetails, Reporter, SlowCommand, Traffic};
}

/// Checks of settings.
pub mod config {
    pub use crate::config::is_address;
}

/// Slow commands, hot keys and other findings.
pub mod diagnosis {
    pub use crate::diagnosis::report::{
        Diagnosis, ErrorCount, Event, Flush, HotKey, LargeKey, NodeLoad, SlowCommand,
    };
    pub use crate::diagnosis::state::Recorder;
    pub use crate::diagnosis::survey::Viewer;
}

/// Metrics in Prometheus's text format.
pub mod exposition {
    pub use crate::exposition::{Collector, Exposition};
}

/// A cluster's problems, as derived from the status of its nodes.
pub mod health {
    pub use crate::health::{
        Facts, GroupFacts, NodeFacts, Presence, Problem, Replication, Severity, problems,
    };
}

/// The memory and CPU time of this process.
pub mod process {
    pub use crate::process::{CpuTime, Memory};
}

/// Messages, invalidations and wake-ups for waiting clients.
pub mod push {
    pub use crate::eviction::state::{Eviction, OverLimit};
    pub use crate::node::push::{PushLimits, PushQueue};
    pub use crate::push::{
        Awaited, Cluster, Invitation, Kind, Mailbox, Message, Notice, Outages, Round, Waiting,
    };
}

/// The slot configuration, and changes to it.
pub mod shards {
    pub use shard_core::is_shareable;

    pub use crate::shards::follow::{FollowError, Following, Places};
    pub use crate::shards::topology::{Place, Topology};
    pub use crate::shards::{
        Configuration, DegradedGroup, Departure, Health, Order, Progress, ShardError,
    };
}

/// The connections of all frontends.
pub mod visitors {
    pub use crate::visitors::{
        CLIENTS_MAX, ConnectionCounts, Connections, CountedStream, CountsByFrontend, Entry,
        Frontend, Registration,
    };
}
