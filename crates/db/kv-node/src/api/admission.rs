//! Client admission, common to all frontends: TLS, quotas, users and the connection registry.

use core::sync::atomic::Ordering;
use std::net::SocketAddr;
use std::sync::Arc;

use listen::{Alpn, ClientQuotas, ListenerPolicy, Reach, Stream, Tls};
use parking_lot::MutexGuard;
use tokio::sync::mpsc;

use crate::accounts::permissions::Permissions;
use crate::activity::Activity;
use crate::api::clients::Clients;
use crate::replica::status::LineStatus;
use crate::shards::handle::NodeHandle;
use crate::shards::topology::client_host;
use crate::visitors::Connections;

/// The connection and authentication API of a node.
#[derive(Clone, Debug)]
pub struct Admission {
    pub(crate) clients: Arc<Clients>,
    pub(super) node: NodeHandle,
}

impl Admission {
    /// The admission settings for one of this node's listeners.
    #[must_use]
    pub fn entrance(&self, speech: Alpn, refusal: &'static str) -> ListenerPolicy {
        ListenerPolicy {
            reach: self.node.config().reach,
            tls: self.node.config().tls.clone(),
            speech,
            refusal,
            guests: self.clients.quotas.clone(),
        }
    }

    /// The addresses that may connect without TLS or authentication.
    #[must_use]
    pub fn reach(&self) -> Reach {
        self.node.config().reach
    }

    /// The node's TLS configuration, if any.
    #[must_use]
    pub fn tls(&self) -> Option<&Tls> {
        self.node.config().tls.as_ref()
    }

    /// The per-client quotas, if any are configured.
    #[must_use]
    pub fn quotas(&self) -> Option<&ClientQuotas> {
        self.clients.quotas.as_ref()
    }

    /// The users and their permissions.
    #[inline]
    #[must_use]
    pub fn permissions(&self) -> &Permissions {
        &self.node.permissions
    }

    /// Whether this node's view of the users is at most a second old, without asking a peer.
    #[must_use]
    pub fn users_are_fresh_now(&self) -> bool {
        self.node.users_are_fresh_now()
    }

    /// As [`Self::users_are_fresh_now`], but asks the leader if necessary.
    pub async fn users_are_fresh(&self) -> bool {
        self.node.users_are_fresh().await
    }

    /// The registry of client connections on all frontends.
    #[must_use]
    pub fn connections(&self) -> &Connections {
        &self.clients.connections
    }

    /// The traffic, clients and slow commands of all frontends.
    #[must_use]
    pub fn activity(&self) -> &Activity {
        &self.clients.activity
    }

    /// The line protocol's counters, which the node's status includes.
    pub fn line_counters(&self) -> MutexGuard<'_, LineStatus> {
        self.clients.line.lock()
    }

    /// Records the RESP address that cluster clients are given. Only the first call counts.
    pub fn announce_resp(&self, address: SocketAddr) {
        self.node.resp_address.get_or_init(|| address);
        let host = client_host(&self.node, address.ip());
        let announced = &self.node.transport().routes().resp_address;
        announced.get_or_init(|| format!("{host}:{}", address.port()).into());
    }

    /// Records the port of the listener for Sentinel clients. Only the first call counts.
    pub fn announce_sentinel(&self, port: u16) {
        self.node.transport().routes().sentinel_port.get_or_init(|| port);
    }

    /// Gives clients this `host:port` instead of the listener's address, which a port mapping
    /// hides. Call it before the frontend starts.
    pub fn advertise_resp(&self, address: &str) {
        let routes = self.node.transport().routes();
        routes.resp_address.get_or_init(|| address.into());
        routes.is_resp_mapped.store(true, Ordering::Relaxed);
    }

    /// The encrypted or metered gRPC connections that arrive on the peer port. `Some` only once.
    #[must_use]
    pub fn take_grpc_streams(&self) -> Option<mpsc::Receiver<Stream>> {
        self.clients.other_grpc.take()
    }
}
