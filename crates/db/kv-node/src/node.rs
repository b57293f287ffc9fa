//! The node: Raft driver, log thread, reads, membership, shutdown.
//!
//! See `docs/internals/node.md` for the threads, the loop and what is durable when.

mod abandon;
pub(crate) mod blocking_permits;
mod bounded_clock;
mod budget;
mod checkpointer;
mod clocks;
pub(crate) mod cold;
pub(crate) mod disk_watch;
mod enrol;
mod fetcher;
pub(crate) mod full_disk;
mod group;
mod groups;
pub(crate) mod grpc_queue;
pub(crate) mod handle;
pub(crate) mod hosting;
pub(crate) mod inbox;
pub(crate) mod inheritance;
mod join;
mod leaving;
mod left;
mod links_thread;
pub(crate) mod listings;
pub mod locks;
mod log_keep;
pub(crate) mod log_writer;
mod offload;
mod peer_endpoint;
mod pool;
mod promotion;
pub(crate) mod publish;
pub mod push;
pub(crate) mod read_lease;
pub(crate) mod reads;
mod reclaim;
pub(crate) mod recovery;
mod repair;
pub(crate) mod replica;
pub(crate) mod reports;
mod resync;
mod roster;
pub(crate) mod runner;
pub(crate) mod shared;
mod show;
mod staged_throttle;
pub(crate) mod staleness;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod summary;
mod sweeper;
mod telemetry;
pub(crate) mod timekeeping;
mod upgrade;
mod views;
pub(crate) mod voters;
mod waiters;
pub mod watches;
mod worker;
pub(crate) mod working_memory;
pub(crate) mod zones;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

pub use crate::api::Handle;
use crate::config::{Config, Valid};
pub use crate::error::{AdminError, ExecuteError, ReadError, StartError};
pub use crate::features::level::{Feature, FeatureLevels};
pub use crate::ids::HOME_GROUP;
pub use bounded_clock::{BoundedClock, KernelClock};
pub use group_core::Freshness;
pub use handle::ReadGuard;
pub use inheritance::{InheritedGuard, Scope};
pub use kv_core::timekeeper::ASTRAY_MS;
pub use locks::LockError;
pub use status::{
    DataStatus, DiskStatus, LineStatus, MemberStatus, NodeStatus, Role, Saved, lease_policy_name,
};
pub use timekeeping::describe_error;

/// A running node.
///
/// Dropping it without [`Admin::shutdown`](crate::api::Admin::shutdown) acts as a crash: its
/// threads stop immediately.
#[derive(Debug)]
pub struct Node {
    handle: Handle,
    listen_address: Option<SocketAddr>,
    grpc: Option<mpsc::Receiver<TcpStream>>,
    runner: Arc<runner::Runner>,
}

impl Node {
    /// Locks and recovers the data directory, listens, and starts the node's threads.
    ///
    /// # Errors
    ///
    /// See [`StartError`]: each message says what to do.
    pub async fn start(config: Valid<Config>) -> Result<Self, StartError> {
        start::start(config).await
    }

    /// A handle for frontends.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// The address for gRPC clients and peers; `None` for an embedded node.
    #[must_use]
    pub const fn listen_address(&self) -> Option<SocketAddr> {
        self.listen_address
    }

    /// Takes the incoming gRPC connections, for the node's gRPC server. It succeeds once,
    /// and an embedded node has no connections.
    pub const fn grpc_incoming(&mut self) -> Option<mpsc::Receiver<TcpStream>> {
        self.grpc.take()
    }

    /// Becomes `Some` with the reason when the node fails.
    #[must_use]
    pub fn failed(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.handle.home().node().failed.subscribe()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runner.halt();
    }
}
