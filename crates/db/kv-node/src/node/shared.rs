//! The state that all groups, threads and connections of a node share.

use core::sync::atomic::{AtomicBool, AtomicU64};
use core::time::Duration;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use group_core::transfer_time;
use kv_core::Batch;
use listen::ClientQuotas;
use stdx::Instant;
use tokio::sync::watch;

use crate::accounts::Permissions;
use crate::activity::Activity;
use crate::archive::state::ArchiveState;
use crate::config::{Config, Valid};
use crate::diagnosis::state::Recorder;
use crate::features::Features;
use crate::node::disk_watch::DiskCalls;
use crate::node::full_disk::FullDisk;
use crate::node::grpc_queue::OtherGrpc;
use crate::node::inbox::Inbox;
use crate::node::pool::Pool;
use crate::node::replica::Replicas;
use crate::node::reports::Reports;
use crate::node::roster::Roster;
use crate::node::status::{DiskStatus, LineStatus};
use crate::node::telemetry::Metrics;
use crate::node::working_memory::LargeOperations;
use crate::push::hub::Hub;
use crate::shards::metadata_copy::MetadataCopy;
use crate::shards::state::Shards;
use crate::trace::Trace;
use crate::transport::Identity;
use crate::transport::enrolment::Enrolment;
use crate::visitors::Connections;

/// The node-wide state, shared by all threads, connections and handles.
pub(crate) struct Shared {
    pub(crate) config: Valid<Config>,
    pub(crate) identity: Identity,
    pub(crate) enrolment: Enrolment,
    pub(crate) features: Features,
    pub(crate) inbox: Arc<Inbox>,
    pub(super) apply_pool: Arc<Pool>,
    pub(super) io_pool: Arc<Pool>,
    /// The end of the last turn that a group has reserved for a sweep.
    pub(super) sweeps_until: parking_lot::Mutex<Instant>,
    /// All local replicas, until the node stops.
    pub(crate) replicas: Replicas,
    /// See [`crate::node::handle::ReplicaHandle::membership_turn`].
    pub(super) membership_turn: tokio::sync::Mutex<()>,
    /// Group 0's copy of the users and the code.
    pub(crate) metadata: MetadataCopy,
    /// The shard configuration.
    pub(crate) shards: Shards,
    /// The zones whose nodes hold read leases.
    pub(super) roster: Roster,
    /// Subscribers and blocked clients.
    pub(crate) push: Arc<Hub>,
    /// The users and their permissions.
    pub(crate) permissions: Permissions,
    pub(crate) other_grpc: OtherGrpc,
    /// The address of the RESP listener, if there is one.
    pub(crate) resp_address: OnceLock<SocketAddr>,
    /// The open client connections.
    pub(crate) connections: Connections,
    pub(crate) activity: Activity,
    pub(crate) recorder: Recorder,
    pub(crate) reports: Reports,
    pub(crate) archive: ArchiveState,
    pub(crate) large_operations: LargeOperations,
    /// The per-client quotas, if any are configured.
    pub(crate) quotas: Option<ClientQuotas>,
    /// Whether writes are refused for lack of disk space.
    pub(crate) full_disk: FullDisk,
    /// See [`crate::api::monitor::Monitor::applied_bytes`].
    pub(crate) applied_bytes: AtomicU64,
    /// See [`crate::api::monitor::Monitor::check_caught_up`].
    pub(crate) has_caught_up: AtomicBool,
    pub(crate) shutting_down: AtomicBool,
    /// Everything must stop immediately.
    pub(crate) halted: AtomicBool,
    /// The node is stopping because its data is unreadable.
    pub(crate) damaged: AtomicBool,
    pub(crate) metrics: Metrics,
    pub(crate) disk: parking_lot::Mutex<DiskStatus>,
    /// Counted by the line frontend, and kept here for the status.
    pub(crate) line: parking_lot::Mutex<LineStatus>,
    pub(crate) disk_calls: DiskCalls,
    pub(crate) trace: Option<Trace>,
    pub(crate) started: Instant,
    pub(crate) failed: watch::Sender<Option<Arc<str>>>,
    /// Requests a graceful shutdown from the node's owner task, which closes the channel when done.
    pub(crate) stop: watch::Sender<Option<ShutdownMode>>,
    pub(crate) stopped: watch::Sender<bool>,
    /// Closes once everything else, files included, is dropped. Last, because fields drop in order.
    pub(crate) alive: watch::Sender<()>,
}

impl Shared {
    /// How long to wait for the outcome of a forwarded batch, which crosses the network twice.
    pub(crate) fn forward_timeout(&self, batch: &Batch) -> Duration {
        self.config.execute_timeout + transfer_time(batch.bytes().len()) * 2
    }
}

impl core::fmt::Debug for Shared {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Shared").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// The kind of graceful shutdown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ShutdownMode {
    /// The other nodes keep running, so leadership is transferred first.
    TransferLeadership,
    /// All nodes are stopping, so leadership is not transferred.
    Together,
}
