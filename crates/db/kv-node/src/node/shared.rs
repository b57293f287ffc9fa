//! The state that all groups, threads and connections of a node share.

use core::sync::atomic::{AtomicBool, AtomicU64};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use listen::Guests;
use stdx::Instant;
use tokio::sync::watch;

use crate::accounts::Permissions;
use crate::activity::Activity;
use crate::config::{Config, Valid};
use crate::features::Features;
use crate::node::disk_watch::DiskCalls;
use crate::node::entrance::OtherGrpc;
use crate::node::full_disk::FullDisk;
use crate::node::inbox::Inbox;
use crate::node::replica::Replicas;
use crate::node::reports::Reports;
use crate::node::roster::Roster;
use crate::node::status::{DiskStatus, LineStatus};
use crate::node::telemetry::Metrics;
use crate::push::hub::Hub;
use crate::shards::state::Shards;
use crate::trace::Trace;
use crate::transport::Identity;
use crate::visitors::Connections;

/// What is shared between a node's threads, its connections and its handles, whatever the group.
pub(crate) struct Shared {
    pub(crate) config: Valid<Config>,
    pub(crate) identity: Identity,
    pub(crate) features: Features,
    pub(crate) inbox: Arc<Inbox>,
    /// All groups that are here, until the node ends.
    pub(crate) replicas: Replicas,
    /// Which group has which slots.
    pub(crate) shards: Shards,
    /// The zones whose nodes hold read leases.
    pub(super) roster: Roster,
    /// Subscribers and blocked clients.
    pub(crate) push: Arc<Hub>,
    /// Who may do what.
    pub(crate) permissions: Permissions,
    pub(crate) other_grpc: OtherGrpc,
    /// Where Redis clients connect, if they can.
    pub(crate) resp_address: OnceLock<SocketAddr>,
    /// Who is connected.
    pub(crate) connections: Connections,
    pub(crate) activity: Activity,
    pub(crate) reports: Reports,
    /// What each client takes up, where there is a limit.
    pub(crate) guests: Option<Guests>,
    /// Whether no write is taken at the moment for want of space.
    pub(crate) full_disk: FullDisk,
    /// See [`crate::api::monitor::Monitor::applied_bytes`].
    pub(crate) applied_bytes: AtomicU64,
    pub(crate) shutting_down: AtomicBool,
    /// Everything stops where it is.
    pub(crate) halted: AtomicBool,
    /// The node ends because it can't read its data.
    pub(crate) damaged: AtomicBool,
    pub(crate) metrics: Metrics,
    pub(crate) disk: parking_lot::Mutex<DiskStatus>,
    /// Counted by the line frontend, and kept here for the status.
    pub(crate) line: parking_lot::Mutex<LineStatus>,
    pub(crate) disk_calls: DiskCalls,
    pub(crate) trace: Option<Trace>,
    pub(crate) started: Instant,
    pub(crate) failed: watch::Sender<Option<Arc<str>>>,
    /// Asks the node's owner task for an orderly end; answered by closing the channel.
    pub(crate) stop: watch::Sender<Option<ShutdownMode>>,
    pub(crate) stopped: watch::Sender<bool>,
    /// Closes when all of this is gone, files included. Last, because fields end in order.
    pub(crate) alive: watch::Sender<()>,
}

impl core::fmt::Debug for Shared {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Shared")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// How a node ends in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ShutdownMode {
    /// The others go on: one of them takes the leadership over first.
    TransferLeadership,
    /// All nodes are stopping, so leadership is not transferred.
    Together,
}
