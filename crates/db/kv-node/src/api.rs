//! The node's API, which is all that a frontend may use.
//!
//! A [`Handle`] gives access to its four parts: [`Database`] for data, [`Admin`] for changes to
//! the cluster, [`Monitor`] for status, and [`Admission`] for accepting and authenticating clients.

pub mod accounts;
pub(crate) mod admin;
pub(crate) mod admission;
mod archive;
mod backup;
mod clients;
mod conditions;
pub(crate) mod database;
mod group_health;
pub(crate) mod grpc_queue;
mod large_keys;
mod leased_reads;
mod local_reads;
pub mod locks;
pub(crate) mod monitor;
mod node_reports;
mod pinned_replies;
mod pipeline;
mod problems;
pub mod push;
mod reads;
mod recovery;
mod reply_stream;
mod reserve;
mod resources;
mod rounds;
mod slot_stats;
mod staging;
mod survey;
mod topology;
mod unconfirmed_reads;
mod verification;

use std::sync::{Arc, Weak};

use crate::api::clients::Clients;
use crate::archive::handle::ArchiveHandle;
pub use crate::archive::{
    ArchiveError, ArchiveSource, ArchivedBackup, Cut, GroupSnapshot, GroupState, Upload,
    UploadTask, Uploaded, Uploader,
};
use crate::clock;
use crate::diagnosis::state::Recorder;
use crate::push::handle::Bus;
pub use crate::replica::working_memory::WorkingMemory;
pub use crate::reports::{GroupStatus, NodeReport};
use crate::shards::handle::NodeHandle;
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
pub use monitor::Monitor;
pub use pinned_replies::PinnedReplies;
pub use pipeline::Pipeline;
pub use reads::{Fallback, PipelineGuard, QueryError, Reads};
pub use reply_stream::ReplyStream;
pub use staging::{ScriptLocks, Staging};
pub use unconfirmed_reads::{Confirmation, KeyViews, UnconfirmedReads};

/// A cloneable handle to a running node.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Parts>);

/// A [`Handle`] that does not keep the node's data directory open.
#[derive(Debug)]
pub(crate) struct WeakHandle(Weak<Parts>);

impl WeakHandle {
    pub(crate) fn upgrade(&self) -> Option<Handle> {
        self.0.upgrade().map(Handle)
    }
}

#[derive(Debug)]
struct Parts {
    database: Database,
    admin: Admin,
    monitor: Monitor,
    admission: Admission,
}

impl Handle {
    pub(crate) fn new(bus: Bus, archive: ArchiveHandle, recorder: Arc<Recorder>) -> Self {
        let (node, database) = (bus.node.clone(), Database::new(bus));
        let clients = Arc::new(Clients::new(&node));
        let monitor = Monitor {
            reports: Arc::default(),
            large_keys: Arc::default(),
            has_caught_up: Arc::default(),
            started: clock::now(),
            recorder: Arc::clone(&recorder),
            archive: Arc::clone(&archive.state),
            clients: Arc::clone(&clients),
            database: database.clone(),
            node: node.clone(),
        };
        let admin = Admin { recorder, archive, database: database.clone(), node: node.clone() };
        Self(Arc::new(Parts { database, admin, monitor, admission: Admission { clients, node } }))
    }

    pub(crate) fn node(&self) -> &NodeHandle {
        &self.0.database.node
    }

    pub(crate) fn downgrade(&self) -> WeakHandle {
        WeakHandle(Arc::downgrade(&self.0))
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
        let mut alive = self.node().shared().alive.subscribe();
        drop(self);
        // Nothing is ever sent: this returns only when the sender is dropped.
        drop(alive.changed().await);
    }
}

// What else the frontends use. Each item is documented where it is defined.

pub use crate::condition::{Condition, ConditionKind};
pub use crate::error::{AdminError, ExecuteError, ReadError};
pub use crate::ids::HOME_GROUP;
pub use crate::levels::Feature;
pub use crate::replica::inheritance::Scope;
pub use crate::replica::status::{LineStatus, MemberStatus, NodeStatus, Role};
pub use crate::replica::timekeeping::describe_error;
pub use crate::replica::watches::{Watch, WatchError, is_watched};
pub use kv_core::timekeeper::ASTRAY_MS;
pub use locks::LockError;

/// What the frontends report about their clients.
pub mod activity {
    pub use crate::activity::{Activity, ClientDetails, Reporter, SlowCommand, Traffic};
}

/// Checks of settings.
pub mod config {
    pub use crate::config::is_address;
}

/// Slow commands, hot keys and other findings.
pub mod diagnosis {
    pub use crate::api::survey::Viewer;
    pub use crate::diagnosis::report::{
        Diagnosis, ErrorCount, Event, Flush, HotKey, LargeKey, NodeLoad, SlowCommand,
    };
    pub use crate::diagnosis::state::Recorder;
}

/// Metrics in Prometheus's text format.
pub mod exposition {
    pub use ::exposition::{Collector, Exposition};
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

/// The slot configuration, and changes to it.
pub mod shards {
    pub use shard_core::is_shareable;

    pub use crate::api::group_health::{DegradedGroup, Health};
    pub use crate::api::recovery::LostGroup;
    pub use crate::shards::follow::{FollowError, Following, Places};
    pub use crate::shards::recovery::RecoveryMode;
    pub use crate::shards::topology::{Place, Topology};
    pub use crate::shards::{
        CONTROLLER, ChangeError, Configuration, Departure, Order, Progress, ShardError, Sizing,
    };
}

/// The connections of all frontends.
pub mod visitors {
    pub use crate::visitors::{
        CLIENTS_MAX, ConnectionCounts, Connections, CountedStream, CountsByFrontend, Entry,
        Frontend, Registration,
    };
}
