//! Assembles a node from the layers below, starts its threads and tasks, and stops them.

mod abandon;
mod enrol;
mod heartbeats;
mod links_thread;
mod peer_endpoint;
mod promotion;
mod repair;
pub(crate) mod runner;
mod start;
mod states;
mod tasks;
mod upgrade;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

pub use crate::api::Handle;
pub use crate::api::locks::LockError;
pub use crate::clock::bounded::{BoundedClock, KernelClock};
use crate::config::{Config, Valid};
pub use crate::error::{AdminError, ExecuteError, ReadError, StartError};
pub use crate::ids::HOME_GROUP;
pub use crate::levels::{Feature, FeatureLevels};
pub use crate::replica::handle::ReadGuard;
pub use crate::replica::inheritance::Scope;
pub use crate::replica::status::{
    DataStatus, DiskStatus, LineStatus, MemberStatus, NodeStatus, Role, Saved, lease_policy_name,
};
pub use crate::replica::timekeeping::describe_error;
pub use group_core::Freshness;
pub use kv_core::timekeeper::ASTRAY_MS;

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
        self.handle.node().shared().failed.subscribe()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runner.halt();
    }
}
