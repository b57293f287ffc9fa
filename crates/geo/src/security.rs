//! Authentication on a region's ports, and TLS for connections to other regions.

use std::sync::Arc;

use actors::remote::Connect;
use listen::grpc::{Connector, Peer};
use listen::{Demand, Entrance, HTTP_REFUSAL, Identity, Reach, Speech, Tls, is_here};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The settings that decide who may connect.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    pub(crate) reach: Reach,
    pub(crate) tls: Option<Tls>,
}

/// Rejects gRPC calls from peers that may not use a port.
#[derive(Clone, Debug)]
pub(crate) struct Guard {
    pub(crate) security: Security,
    /// The port is the one for other regions.
    pub(crate) is_replication: bool,
}

impl Security {
    pub(crate) fn entrance(&self, speech: Speech) -> Entrance {
        Entrance {
            reach: self.reach,
            tls: self.tls.clone(),
            speech,
            refusal: HTTP_REFUSAL,
            ..Entrance::default()
        }
    }

    /// Clients on other machines need a certificate, unless the network is trusted.
    pub(crate) fn admits_client(&self, peer: &Peer) -> bool {
        peer.identity.is_some() || self.is_trusted(peer)
    }

    /// Regions need a node certificate, except during a migration to TLS.
    fn admits_region(&self, peer: &Peer) -> bool {
        let is_required = (self.tls.as_ref()).is_some_and(|tls| tls.demand() == Demand::Always);
        match peer.identity.as_deref() {
            Some(identity) => *identity == Identity::Node,
            None => !is_required && self.is_trusted(peer),
        }
    }

    fn is_trusted(&self, peer: &Peer) -> bool {
        self.reach == Reach::Anybody || peer.address.is_some_and(|it| is_here(it, peer.local))
    }
}

impl Interceptor for Guard {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let peer = request.extensions().get::<Peer>();
        let (is_admitted, refusal) = if self.is_replication {
            let is_admitted = peer.is_some_and(|peer| self.security.admits_region(peer));
            (
                is_admitted,
                "this port is for other regions, and requires a node certificate",
            )
        } else {
            let is_admitted = peer.is_some_and(|peer| self.security.admits_client(peer));
            (
                is_admitted,
                "a client certificate is required: see `kontiki cert client`",
            )
        };
        if is_admitted {
            Ok(request)
        } else {
            Err(Status::unauthenticated(refusal))
        }
    }
}

/// Connects to other regions with mTLS. During a migration it falls back to plaintext.
pub(crate) fn connect(tls: Tls) -> Connect {
    Arc::new(move |endpoint, address| {
        let may_fall_back = tls.demand() == Demand::WherePossible;
        let connector = Connector::new(tls.clone(), address);
        Box::pin(async move {
            match endpoint.connect_with_connector(connector).await {
                Err(_) if may_fall_back => endpoint.connect().await,
                connected => connected,
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_peers_need_the_right_certificate() {
        let peer = |address: &str, identity: Option<Identity>| Peer {
            address: address.parse().ok(),
            local: "192.0.2.1:6000".parse().ok(),
            identity: identity.map(Arc::new),
        };
        let security = Security {
            reach: Reach::Known,
            tls: None,
        };
        let client = Identity::Client(b"ann"[..].into());
        for (peer, expected) in [
            (peer("192.0.2.2:1", None), (false, false)),
            (peer("192.0.2.2:1", Some(client)), (true, false)),
            (peer("192.0.2.2:1", Some(Identity::Node)), (true, true)),
            (peer("127.0.0.1:1", None), (true, true)),
        ] {
            let admitted = (security.admits_client(&peer), security.admits_region(&peer));
            assert_eq!(admitted, expected, "{peer:?}");
        }
    }
}
