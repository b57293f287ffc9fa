//! TLS on a region's ports, and the authentication of other regions.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use actors::remote::{Connect, Sign};
use listen::grpc::{Connector, Peer};
use listen::{
    Alpn, ClientQuotas, Demand, HTTP_REFUSAL, Identity, ListenerPolicy, NODES_FILE, Reach, Tls,
    is_here,
};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::owner::{self, Owner};

/// The limit on distinct warnings about misconfigured peers.
const WARNINGS_MAX: usize = 256;

/// The access control settings.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    pub(crate) reach: Reach,
    pub(crate) tls: Option<Tls>,
    pub(crate) quotas: Option<ClientQuotas>,
    /// Set if being on this machine is not enough to be trusted.
    pub(crate) owner: Option<Owner>,
}

/// Rejects calls on the replication port that do not come from a region.
#[derive(Clone, Debug)]
pub(crate) struct RegionsOnly(pub(crate) Security);

impl Security {
    pub(crate) fn entrance(&self, speech: Alpn) -> ListenerPolicy {
        ListenerPolicy {
            reach: self.reach,
            tls: self.tls.clone(),
            speech,
            refusal: HTTP_REFUSAL,
            ..ListenerPolicy::default()
        }
    }

    /// The same with the per-client quotas.
    pub(crate) fn client_entrance(&self, speech: Alpn) -> ListenerPolicy {
        ListenerPolicy { guests: self.quotas.clone(), ..self.entrance(speech) }
    }

    /// Regions need a node certificate, except during a migration to TLS.
    fn admits_region(&self, peer: &Peer) -> bool {
        let is_required = self.tls.as_ref().is_some_and(|tls| tls.demand() == Demand::Always);
        match peer.identity.as_deref() {
            Some(identity) => *identity == Identity::Node,
            None => !is_required && self.is_trusted(peer),
        }
    }

    /// Refuses a local client without a certificate, unless it shows that it is the region's owner.
    pub(crate) fn check_owner(&self, peer: &Peer, pass: Option<&[u8]>) -> Result<(), Status> {
        let is_needed =
            self.reach != Reach::Anybody && peer.identity.is_none() && self.is_trusted(peer);
        let Some(owner) = self.owner.as_ref().filter(|_| is_needed) else {
            return Ok(());
        };
        if pass.zip(peer.local).is_some_and(|(pass, local)| owner.admits(local.port(), pass)) {
            return Ok(());
        }
        Err(Status::permission_denied(
            "this port serves only the system user who runs the region: connect as that user, with \
             the same HOME and XDG_STATE_HOME",
        ))
    }

    /// Whether a peer is on this machine, or the operator has declared the network trusted.
    pub(crate) fn is_trusted(&self, peer: &Peer) -> bool {
        self.reach == Reach::Anybody || peer.address.is_some_and(|it| is_here(it, peer.local))
    }
}

impl Interceptor for RegionsOnly {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let peer = request.extensions().get::<Peer>();
        if let Some(peer) = peer.filter(|peer| self.0.admits_region(peer)) {
            let pass = request.metadata().get(owner::HEADER).map(MetadataValue::as_bytes);
            self.0.check_owner(peer, pass).inspect_err(|_| {
                warn_once("refused a local region of another system user: use TLS".to_owned());
            })?;
            return Ok(request);
        }
        let address = peer.and_then(|peer| peer.address).map(|it| it.ip());
        if let Some(address) = address {
            warn_once(format!(
                "refused a region at {address}: it has no node certificate. With your own CA, list \
                 the certificate's name in {NODES_FILE}"
            ));
        }
        let text = "this port is for other regions, and requires a node certificate";
        Err(Status::unauthenticated(text))
    }
}

/// Logs a failed TLS handshake. A peer that is merely down is reported by the region's status.
fn warn_of_handshake(address: &str, error: &(dyn Error + 'static)) {
    let mut causes =
        stdx::error::chain(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
    if let Some(cause) = causes.find(|it| it.kind() == io::ErrorKind::InvalidData) {
        warn_once(format!("TLS with the region at {address} failed: {cause}"));
    }
}

/// Logs each text once, because peers retry for as long as they are misconfigured.
fn warn_once(text: String) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if logged.len() < WARNINGS_MAX && !logged.contains(&text) {
        tracing::warn!("{text}");
        logged.insert(text);
    }
}

/// Connects to other regions with mTLS. During a migration it falls back to plaintext.
pub(crate) fn connect(tls: Tls) -> Connect {
    Arc::new(move |endpoint, address| {
        let may_fall_back = tls.demand() == Demand::WherePossible;
        let connector = Connector::new(tls.clone(), address);
        Box::pin(async move {
            match listen::grpc::connect(&endpoint, Some(connector)).await {
                Err(_) if may_fall_back => listen::grpc::connect_plaintext(&endpoint).await,
                Err(error) => {
                    warn_of_handshake(&endpoint.uri().to_string(), &error);
                    Err(error)
                }
                connected => connected,
            }
        })
    })
}

/// Presents the user's pass to other regions. A peer that needs it may create the secret later.
pub(crate) fn sign(own: Option<Owner>) -> Sign {
    Arc::new(move |address| {
        let secret = own.as_ref().map(|it| it.secret.clone()).or_else(owner::find_secret);
        let mut metadata = MetadataMap::new();
        if let Some(pass) = secret.and_then(|it| owner::pass_for(&it, address)) {
            metadata.insert(owner::HEADER, pass);
        }
        metadata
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
        let security = Security { reach: Reach::Known, tls: None, quotas: None, owner: None };
        let client = Identity::Client(b"ann"[..].into());
        for (peer, expected) in [
            (peer("192.0.2.2:1", None), false),
            (peer("192.0.2.2:1", Some(client)), false),
            (peer("192.0.2.2:1", Some(Identity::Node)), true),
            (peer("127.0.0.1:1", None), true),
        ] {
            assert_eq!(security.admits_region(&peer), expected, "{peer:?}");
        }
    }
}
